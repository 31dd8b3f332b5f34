-- Execute the batch. An error in one operation does not affect the others.

local keys = KEYS
if #ARGV > 1 then
  -- Redis Cluster refused the declared keys during a slot migration. See Router._run_on_importing_node.
  keys = { unpack(ARGV, 2) }
end

local epoch = ''
local next_key = 1
if not sharded then
  epoch = load_epoch(epoch_key)
  next_key = 4
end

local reply = { now, encode(epoch) }
for _, operation in ipairs(batch) do
  local succeeded, result = pcall(operations[operation[1]], keys[next_key], keys[next_key + 1], unpack(operation, 2))
  if not succeeded then
    local message = type(result) == 'table' and result.err or result
    result = encode({ error = message, key = active_key })
    active_key = nil
  end
  reply[#reply + 1] = result
  next_key = next_key + 2
end
return '[' .. table.concat(reply, ',') .. ']'
