-- Execute the batch. An error in one operation does not affect the others.

local epoch = sharded and '' or load_epoch(epoch_key)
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
