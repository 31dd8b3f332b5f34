-- The operations with which clients maintain the indexes of a sharded store. _indexes/upkeep.py explains the protocol.
--
-- `marks` is a sorted set of "<token> <job>" for the jobs whose entries may be outdated, scored by the time after which
-- a reader may remove the mark. The token is empty unless the mark announces a write.
-- A job's *stamp* is a random text that changes with each write of its entries, so a client can detect another's write.

-- Mark a job that has changed. The new stamp rejects entries that were computed before the change.
local function mark_changed(name, stamp)
  local entries = load_indexed(name)
  entries.stamp = stamp
  call('ZADD', index_keys.marks, 'NX', now, ' ' .. name)
  save_indexed(name, entries)
end

-- `is_started` means that a job in code has started a run. The job may be new, so it is added to the job set.
function operations.mark_changed(_, _, name, stamp, is_started)
  mark_changed(name, stamp)
  if is_started then call('SADD', job_set_key, name) end
  return 1
end

-- Mark a job that is about to be written, and return its stamp.
function operations.announce_write(_, _, name, token, duration)
  call('ZADD', index_keys.marks, now + duration, token .. ' ' .. name)
  return encode(load_indexed(name).stamp or '')
end

-- Store entries that were computed after `expected_stamp` was read, and remove the marks with these tokens.
-- Return 0 if the stamp has changed since. The job then stays marked, or is marked if `mark_on_conflict`.
function operations.store_entries(_, _, name, expected_stamp, stamp, entries, tokens, mark_on_conflict)
  local old = load_indexed(name)
  local is_current = (old.stamp or '') == expected_stamp
  if is_current then
    if next(entries) then entries.stamp = stamp end
    write_entries(name, old, entries, true)
    call('ZREM', index_keys.marks, ' ' .. name)
  elseif mark_on_conflict then
    mark_changed(name, stamp)
  else
    return 0
  end
  for _, token in ipairs(tokens) do call('ZREM', index_keys.marks, token .. ' ' .. name) end
  return is_current and 1 or 0
end
