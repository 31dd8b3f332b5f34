-- The entry table. Each kind of entry, such as presence reports or alerts, is a hash from name to JSON [time, text].
--
-- The audit log keeps all recent entries, so it can be large. It therefore has a second key, a sorted set of its names
-- by time, so that adding an entry need not read all the others. Every operation receives two keys, and for the other
-- kinds both are the hash.

-- This field holds the time of the last write, which makes polling an unchanged hash cheap.
local LAST_WRITE_FIELD = ''
-- That time has this suffix while the sorted set is complete. The suffix does not change the number. The data of
-- early releases lacks both, so a missing suffix shows that the set must be rebuilt.
local SORTED_SUFFIX = '.0'

local function is_sorted(last_write)
  return last_write and string.sub(last_write, -#SORTED_SUFFIX) == SORTED_SUFFIX
end

local function all_names(key)
  local names = {}
  for _, name in ipairs(call('HKEYS', key)) do
    if name ~= LAST_WRITE_FIELD then names[#names + 1] = name end
  end
  return names
end

local function load_entries(key, names)
  local entries = {}
  for _, name in ipairs(names) do
    local stored = call('HGET', key, name)
    if stored then
      local written_at, text = unpack(decode(stored))
      entries[#entries + 1] = { name = name, written_at = written_at, text = text }
    end
  end
  return entries
end

-- Rebuild the sorted set if it may be incomplete. A malformed entry counts as the oldest.
local function sort_entries(key, times_key)
  local last_write = call('HGET', key, LAST_WRITE_FIELD)
  if is_sorted(last_write) then return end
  call('DEL', times_key)
  for _, name in ipairs(all_names(key)) do
    local entries = try(load_entries, key, { name })
    call('ZADD', times_key, entries and tonumber(entries[1].written_at) or 0, name)
  end
  if last_write then call('HSET', key, LAST_WRITE_FIELD, last_write .. SORTED_SUFFIX) end
end

local function delete_entry(key, times_key, name)
  call('HDEL', key, name)
  if times_key then call('ZREM', times_key, name) end
end

local function newest_first(a, b)
  if a.written_at ~= b.written_at then return a.written_at > b.written_at end
  return a.text > b.text
end

-- Keep the newest of the named entries, and all that are so recent that an instance may not have read them.
local function trim_entries(key, times_key, names, keep)
  if #names <= keep then return end
  local entries = load_entries(key, names)
  table.sort(entries, newest_first)
  for i = keep + 1, #entries do
    if entries[i].written_at < now - MIN_ENTRY_AGE_MS then delete_entry(key, times_key, entries[i].name) end
  end
end

-- Do what `trim_entries` does, but from the times in the sorted set. `last_place` is the time of the oldest of the
-- `keep` newest entries. `trim_entries` reads entries only if a tie at that time leaves more than `keep` of them.
local function trim_sorted_entries(key, times_key, keep)
  local last_place = call('ZREVRANGEBYSCORE', times_key, '+inf', '-inf', 'WITHSCORES', 'LIMIT', keep - 1, 1)[2]
  if not last_place then return end
  local cutoff = math.min(tonumber(last_place), now - MIN_ENTRY_AGE_MS)
  for _, name in ipairs(call('ZRANGEBYSCORE', times_key, '-inf', cutoff - 1)) do delete_entry(key, times_key, name) end
  if cutoff < now - MIN_ENTRY_AGE_MS then
    trim_entries(key, times_key, call('ZRANGEBYSCORE', times_key, cutoff, '+inf'), keep)
  end
end

-- Write an entry. Null text only updates its time, and empty text deletes it. Return 1 if it existed.
function operations.put_entry(key, second_key, name, text, keep)
  local times_key = second_key ~= key and second_key
  if times_key then sort_entries(key, times_key) end
  local previous = call('HGET', key, name)
  if text == null and previous then text = decode(previous)[2] end
  if text == '' then
    delete_entry(key, times_key, name)
  elseif text ~= null then
    if times_key then call('ZADD', times_key, now, name) end
    call('HSET', key, name, encode({ now, text }), LAST_WRITE_FIELD, times_key and now .. SORTED_SUFFIX or now)
  end
  if keep > 0 and times_key then
    trim_sorted_entries(key, times_key, keep)
  elseif keep > 0 then
    trim_entries(key, nil, all_names(key), keep)
  end
  return previous and 1 or 0
end

-- Return [name, time, text] for each entry written at or after `since`.
function operations.list_entries(key, times_key, since)
  local rows = {}
  local last_write = call('HGET', key, LAST_WRITE_FIELD)
  if last_write and tonumber(last_write) >= since then
    local can_seek = since > 0 and is_sorted(last_write)
    local names = can_seek and call('ZREVRANGEBYSCORE', times_key, '+inf', since) or all_names(key)
    for _, entry in ipairs(load_entries(key, names)) do
      if entry.written_at >= since then rows[#rows + 1] = { entry.name, entry.written_at, entry.text } end
    end
  end
  return encode(rows)
end
