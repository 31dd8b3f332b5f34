-- Reading the indexes. See _index_reader.py for the client's part.
--
-- Older ACLs grant no command that counts, so each count falls back to listing the members.

local function members(index, max, offset, limit)
  return call('ZRANGEBYSCORE', index_keys[index], '-inf', max, 'LIMIT', offset, limit)
end

local function read_due(handler, min, max, offset, limit, count_limit)
  local key = index_keys.due
  local first, last = '[' .. due_prefix(handler, min), '(' .. due_prefix(handler, max + 1)
  local time_start, time_end = #encode(handler) + 1, #first - 1
  local rows = {}
  for i, member in ipairs(call('ZRANGEBYLEX', key, first, last, 'LIMIT', offset, limit)) do
    rows[2 * i - 1] = string.sub(member, time_end + 1)
    rows[2 * i] = string.format('%.0f', string.sub(member, time_start, time_end) + MIN_TIME_MS)
  end
  if count_limit == '0' then return rows, 0 end
  return rows, try(call, 'ZLEXCOUNT', key, first, last) or #call('ZRANGEBYLEX', key, first, last, 'LIMIT', 0, count_limit)
end

local function read_by_time(key, min, max, offset, limit, count_limit)
  local rows = call('ZRANGEBYSCORE', key, min, max, 'WITHSCORES', 'LIMIT', offset, limit)
  if count_limit == '0' then return rows, 0 end
  return rows, try(call, 'ZCOUNT', key, min, max) or #call('ZRANGEBYSCORE', key, min, max, 'LIMIT', 0, count_limit)
end

-- Return [[job, time, job, time, ...], count]. The count may exceed its limit.
function operations.read_index(_, _, index, handler, min, max, offset, limit, count_limit)
  if index == 'due' then return encode({ read_due(handler, min, max, offset, limit, count_limit) }) end
  return encode({ read_by_time(index_keys[index], min, max, offset, limit, count_limit) })
end

-- Return the members of an index whose time has come. A limit of -1 means all.
function operations.read_members(_, _, index, offset, limit)
  return encode(members(index, now, offset, limit))
end

-- Return the members of `code` after a name. The fallback is slower, because servers skip an offset one by one.
function operations.read_code_jobs(_, _, after, offset, limit)
  local names = try(call, 'ZRANGEBYLEX', index_keys.code, '(' .. after, '+', 'LIMIT', 0, limit)
  return encode(names or members('code', now, offset, limit))
end

-- Return [mark, the time after which it may be removed, ...].
function operations.read_marks(_, _, offset, limit)
  return encode(call('ZRANGEBYSCORE', index_keys.marks, '-inf', '+inf', 'WITHSCORES', 'LIMIT', offset, limit))
end

function operations.read_entries(_, _, name)
  return encode(load_indexed(name))
end

-- Return the jobs that are in only one of the job set and its copy. Equal sizes are taken to mean that there are none.
function operations.compare_job_set()
  local size = try(call, 'SCARD', job_set_key)
  if size and size == try(call, 'ZCOUNT', index_keys.listed, '-inf', '+inf') then return '[]' end
  local unmatched = to_set(members('listed', '+inf', 0, -1))
  for _, name in ipairs(call('SMEMBERS', job_set_key)) do unmatched[name] = not unmatched[name] or nil end
  local names = {}
  for name in pairs(unmatched) do names[#names + 1] = name end
  return encode(names)
end

-- Return the members of the job set, followed by the stored jobs.
function operations.list_jobs()
  local names = call('SMEMBERS', job_set_key)
  local is_code = to_set(call('ZREVRANGEBYSCORE', index_keys.code, '+inf', '-inf'))
  for _, name in ipairs(call('ZREVRANGEBYSCORE', index_keys.all, '+inf', '-inf')) do
    if not is_code[name] then names[#names + 1] = name end
  end
  return encode(names)
end
