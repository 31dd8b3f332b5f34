-- The namespace's metadata table. Each kind of entry is a hash from name to JSON [time, text].

-- This field holds the time of the last write, which makes polling an unchanged hash cheap.
local LAST_WRITE_FIELD = ''

local function load_entries(key)
  local entries = {}
  for _, name in ipairs(call('HKEYS', key)) do
    if name ~= LAST_WRITE_FIELD then
      local written_at, text = unpack(decode(call('HGET', key, name)))
      entries[#entries + 1] = { name = name, written_at = written_at, text = text }
    end
  end
  return entries
end

local function newest_first(a, b)
  if a.written_at ~= b.written_at then return a.written_at > b.written_at end
  return a.text > b.text
end

-- Keep the newest entries, and all that are so recent that an instance may not have read them.
local function trim_entries(key, keep)
  local count = #call('HKEYS', key) - 1 -- LAST_WRITE_FIELD is not an entry.
  if count <= keep then return end
  local entries = load_entries(key)
  table.sort(entries, newest_first)
  for i = keep + 1, #entries do
    if entries[i].written_at < now - MIN_ENTRY_AGE_MS then call('HDEL', key, entries[i].name) end
  end
end

-- Write an entry. Null text only updates its time, and empty text deletes it. Return 1 if it existed.
function operations.put_entry(key, _, name, text, keep)
  local previous = call('HGET', key, name)
  if text == null and previous then text = decode(previous)[2] end
  if text == '' then
    call('HDEL', key, name)
  elseif text ~= null then
    call('HSET', key, name, encode({ now, text }), LAST_WRITE_FIELD, now)
  end
  if keep > 0 then trim_entries(key, keep) end
  return previous and 1 or 0
end

-- Return [name, time, text] for each entry written at or after `since`.
function operations.list_entries(key, _, since)
  local rows = {}
  local last_write = call('HGET', key, LAST_WRITE_FIELD)
  if last_write and tonumber(last_write) >= since then
    for _, entry in ipairs(load_entries(key)) do
      if entry.written_at >= since then rows[#rows + 1] = { entry.name, entry.written_at, entry.text } end
    end
  end
  return encode(rows)
end
