-- The lease index and the expired-lease scan. See _scan.py for the client's part.
--
-- The index is a sorted set of "<slot> <runs key>" for every running run, scored by lease end. It only
-- nominates candidates: older versions win, renew and end runs without updating it, so the scan checks each
-- candidate against its record. Sharded stores have no index, because a script can reach only one hash slot.

local function index_run(runs_key, field, run)
  if lease_index_key then call('ZADD', lease_index_key, format_integer(run.lease_end), field .. ' ' .. runs_key) end
end

local function unindex_run(runs_key, field)
  if lease_index_key then try(call, 'ZREM', lease_index_key, field .. ' ' .. runs_key) end
end

-- Correct the entry of a run that an older version may have written. Errors are ignored so that reads
-- still work on replicas, on full servers and for read-only users.
local function repair_index(runs_key, field, run)
  if run and run.status == 'running' then
    try(index_run, runs_key, field, run)
  else
    unindex_run(runs_key, field)
  end
end

-- Return the number of indexed runs, and the entries whose lease ended at or after `since`.
function operations.scan_index(index_key, _, since)
  local total = #call('ZRANGEBYSCORE', index_key, '-inf', '+inf') -- The ACL does not grant ZCARD.
  return encode({ total, call('ZRANGEBYSCORE', index_key, since, now) })
end

-- Return the rows of the candidate runs that expired or were released at or after `since`.
function operations.scan_job(runs_key, _, since, candidates)
  local rows = {}
  for _, field in ipairs(candidates) do
    local run = load_run(runs_key, field)
    repair_index(runs_key, field, run)
    if run and run.status == 'running' and not is_live(run) and run.lease_end >= since then
      rows[#rows + 1] = load_row(runs_key, field)
    end
  end
  return encode(rows)
end
