-- Operations that read runs and jobs.

local function load_rows(runs_key, fields)
  local rows = {}
  for i, field in ipairs(fields) do rows[i] = load_row(runs_key, field) end
  return rows
end

local function newest_fields(slots_key, limit)
  return call('ZREVRANGEBYSCORE', slots_key, '+inf', '-inf', 'LIMIT', '0', limit)
end

-- Count runs by status. A plain text search is much faster than decoding each run.
local function count_statuses(runs_key, fields)
  local counts = {}
  if #fields == 0 then return counts end
  for _, text in ipairs(call('HMGET', runs_key, unpack(fields))) do
    local _, position = string.find(text or '', '"status":"', 1, true)
    local status = position and string.match(text, '^%l+', position + 1) or ''
    counts[status] = (counts[status] or 0) + 1
  end
  return counts
end

function operations.get_run(runs_key, _, field)
  check_layout(call('HGET', runs_key, 'version'))
  return encode({ load_row(runs_key, field) })
end

function operations.list_runs(runs_key, slots_key, limit)
  check_layout(call('HGET', runs_key, 'version'))
  return encode(load_rows(runs_key, newest_fields(slots_key, limit)))
end

-- Return [rows of the running runs, metadata, status counts, a list with the newest run's row].
function operations.job_state(runs_key, slots_key, counted)
  local version, running, metadata_text = unpack(call('HMGET', runs_key, 'version', 'running', 'notes'))
  check_layout(version)
  local running_rows = load_rows(runs_key, split_running(running))
  local recent = counted == '0' and {} or newest_fields(slots_key, counted)
  local newest_rows = load_rows(runs_key, { recent[1] })
  return encode({ running_rows, metadata_text or '{}', count_statuses(runs_key, recent), newest_rows })
end

function operations.is_listed(runs_key)
  return encode(is_listed(load_job(runs_key)))
end

-- Return the number under a key of a flat JSON object, or nil. This takes a fraction of the time of decoding it.
local function find_number(text, quoted_key)
  local _, position = string.find(text, quoted_key, 1, true)
  return position and tonumber(string.match(text, '^[^,}]*', position + 1))
end

-- Return the refusal that a first claim for this slot would get, or null if the claim might change something.
function operations.preview_claim(runs_key, _, field)
  local text, version, metadata_text = unpack(call('HMGET', runs_key, field, 'version', 'notes'))
  if not text then return 'null' end
  check_layout(version)
  local due = metadata_text and find_number(metadata_text, '"due":')
  if due and due <= tonumber(field) then return 'null' end -- The claim might move the job's due time.
  if string.find(text, '"status":"success"', 1, true) then return '"finished"' end -- The usual case.

  local run = decode_run(text, field)
  if run.status ~= 'running' then return '"finished"' end
  -- After the clock was set back, a lease can end more than one lease from now. A real claim would shorten it.
  local needs_clamping = run.lease_end > now + run.lease
  return is_live(run) and not needs_clamping and '"running"' or 'null'
end

-- The expired-lease scan, step 1. See _scan.py for the client's part.
-- Return the number of indexed runs, and the entries whose lease ended at or after `since`.
function operations.scan_index(index_key, _, since)
  local total = call('ZCOUNT', index_key, '-inf', '+inf')
  return encode({ total, call('ZRANGEBYSCORE', index_key, since, now) })
end

-- Step 2. Return the rows of the candidate runs that expired or were released at or after `since`.
function operations.scan_job(runs_key, _, since, candidates)
  local rows = {}
  for _, field in ipairs(candidates) do
    local run = load_run(runs_key, field)
    if run and run.status == 'running' then
      if is_live(run) then
        -- A heartbeat during a migration has not updated the index. Later scans would miss an entry from before `since`.
        try(index_run, runs_key, field, run)
      elseif run.lease_end >= since then
        rows[#rows + 1] = load_row(runs_key, field)
      end
    end
  end
  return encode(rows)
end
