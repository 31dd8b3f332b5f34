-- The lease index, which the expired-lease scan reads.
--
-- The index is a sorted set of "<slot> <runs key>" for every running run, scored by lease end. Sharded stores have
-- no index, because a script can reach only one hash slot.

local function index_run(runs_key, field, run)
  if lease_index_key then call('ZADD', lease_index_key, format_integer(run.lease_end), field .. ' ' .. runs_key) end
end

-- Remove a run, and ignore errors. The scan checks each candidate's record, so it never reports a run that has ended.
local function unindex_run(runs_key, field)
  if lease_index_key then try(call, 'ZREM', lease_index_key, field .. ' ' .. runs_key) end
end
