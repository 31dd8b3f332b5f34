-- Reading the indexes. See _index_reader.py for the client's part.
--
-- Older ACLs grant no command that counts, so each count falls back to listing the members.

local HAS_NO_TIMES = { all = true, code = true, failed = true, requested = true, running = true }

local function members(index, max, offset, limit)
  return call('ZRANGEBYSCORE', index_keys[index], '-inf', max, 'LIMIT', offset, limit)
end

local function read_by_name(key, first, last, offset, limit, count_limit)
  local names = call('ZRANGEBYLEX', key, first, last, 'LIMIT', offset, limit)
  if count_limit == 0 then return names, 0 end
  return names, try(call, 'ZLEXCOUNT', key, first, last) or #call('ZRANGEBYLEX', key, first, last, 'LIMIT', 0, count_limit)
end

local function read_due(handler, min, min_name, max, ...)
  local prefix = due_prefix(handler, min)
  local found, count = read_by_name(index_keys.due, '[' .. prefix .. min_name, '(' .. due_prefix(handler, max + 1), ...)
  local time_start = #encode(handler) + 1
  local rows = {}
  for i, member in ipairs(found) do
    rows[2 * i - 1] = string.sub(member, #prefix + 1)
    rows[2 * i] = format_integer(string.sub(member, time_start, #prefix) + MIN_TIME_MS)
  end
  return { rows, count }
end

-- Read an index in which every time is 0, starting at a name.
local function read_from_name(key, min_name, ...)
  local names, count = read_by_name(key, '[' .. min_name, '+', ...)
  local rows = {}
  for i, name in ipairs(names) do rows[2 * i - 1], rows[2 * i] = name, 0 end
  return { rows, count }
end

-- Compare as a sorted set does. Lua's own operator follows the server's locale.
local function sorts_before(a, b)
  local i = 1
  while i <= #a and string.byte(a, i) == string.byte(b, i) do i = i + 1 end
  return (string.byte(a, i) or -1) < (string.byte(b, i) or -1)
end

-- Count the members that have this time and sort before the name, by a binary search.
local function count_before(key, time, name)
  local function has_at_least(count)
    local member = call('ZRANGEBYSCORE', key, time, time, 'LIMIT', count - 1, 1)[1]
    return member and sorts_before(member, name)
  end
  local low, high = 0, 1
  while has_at_least(high) do low, high = high, 2 * high end
  while high - low > 1 do
    local middle = (low + high) / 2
    if has_at_least(middle) then low = middle else high = middle end
  end
  return low
end

local function read_by_time(key, min, min_name, max, offset, limit, count_limit)
  local skipped = min_name ~= '' and min <= max and count_before(key, min, min_name) or 0
  local rows = call('ZRANGEBYSCORE', key, min, max, 'WITHSCORES', 'LIMIT', offset + skipped, limit)
  if count_limit == 0 then return { rows, 0 } end
  local total = try(call, 'ZCOUNT', key, min, max)
  return { rows, total and total - skipped or #call('ZRANGEBYSCORE', key, min, max, 'LIMIT', skipped, count_limit) }
end

-- Return [[job, time, job, time, ...], count]. The count may exceed its limit.
function operations.read_index(_, _, index, handler, min, min_name, max, ...)
  if index == 'due' then return encode(read_due(handler, min, min_name, max, ...)) end
  local key = index_keys[index]
  local can_seek = min_name ~= '' and HAS_NO_TIMES[index] and min == 0 and max >= 0
  return encode(can_seek and try(read_from_name, key, min_name, ...) or read_by_time(key, min, min_name, max, ...))
end

-- Return the members of an index whose time has come. A limit of -1 means all.
function operations.read_members(_, _, index, offset, limit)
  return encode(members(index, now, offset, limit))
end

-- Return [mark, the time after which it may be removed, ...].
function operations.read_marks(_, _, offset, limit)
  return encode(call('ZRANGEBYSCORE', index_keys.marks, '-inf', '+inf', 'WITHSCORES', 'LIMIT', offset, limit))
end

function operations.inspect_job(runs_key)
  return encode(job_entries(runs_key, load_job(runs_key), {}))
end

function operations.read_entries(_, _, name)
  return encode(load_indexed(name))
end

-- Return the members of the job set, followed by the stored jobs.
function operations.list_jobs()
  local names = call('SMEMBERS', job_set_key)
  local in_job_set = to_set(names)
  local is_code = to_set(call('ZREVRANGEBYSCORE', index_keys.code, '+inf', '-inf'))
  for _, name in ipairs(call('ZREVRANGEBYSCORE', index_keys.all, '+inf', '-inf')) do
    -- A forgotten job is listed again if the clock is set back.
    local forgotten = sharded and is_code[name] and not in_job_set[name] and load_indexed(name).forgotten
    if not is_code[name] or (forgotten and now <= forgotten) then names[#names + 1] = name end
  end
  return encode(names)
end
