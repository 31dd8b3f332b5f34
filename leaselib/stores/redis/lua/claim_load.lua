-- Claim, step 1 of 3: read a snapshot of the job, from which claim_decide.lua decides.

-- Name the values of a claim. They are sent as an array, which is faster to parse than an object.
-- `ClaimRequest` in leaselib._leases.records documents the values, and `_claim_values` in _codec.py has the same order.
local function parse_claim(values)
  return {
    field = values[1],
    slot = tonumber(values[1]),
    token = values[2],
    runner = values[3],
    lease = values[4],
    max_attempts = values[5],
    overlap = values[6],
    max_late = values[7],
    keep = values[8],
    history_size = values[9],
    reason = values[10],
    takeover_of = values[11],
    local_time = values[12],
    schedule = values[13],
    overridden = values[14],
    sets_due = values[15],
    next_slot = optional(values[16]),
    version = optional(values[17]),
    request_key = values[18] ~= null and REQUEST_KEY_PREFIX .. values[18],
    run_input = optional(values[19]),
    is_one_off = values[17] ~= null and values[15] and values[16] == null, -- The last slot of a stored job.
  }
end

-- Load at most MAX_RUNNING + 1 runs. The extra one stands for all that were not loaded.
local function load_running(runs_key, fields)
  local runs = {}
  if #fields > 0 then
    local texts = call('HMGET', runs_key, unpack(fields, 1, math.min(#fields, MAX_RUNNING + 1)))
    for i, text in ipairs(texts) do runs[i] = decode_run(text, fields[i]) end
  end
  return runs
end

-- Return how many of the oldest ended runs are candidates for trimming. The `kept` failures are among the candidates
-- but are not trimmed. They must not fill the batch, or trimming would stop.
local function trim_limit(request, job, running_count, kept)
  return math.min(TRIM_BATCH + #kept, job.count - running_count - request.history_size)
end

local function is_original_success(runs_key, field)
  local text, input = unpack(call('HMGET', runs_key, field, field .. ':input'))
  local is_rerun = input and string.find(input, RERUN_INPUT_PREFIX, 1, true) == 1
  return text and not is_rerun and string.find(text, '"status":"success"', 1, true)
end

-- Return the highest slot whose run succeeded and is not a rerun. That is usually the newest slot, so the search reads
-- pages of 1, 2, 4, ... slots.
local function find_last_success(runs_key, slots_key)
  local offset = 0
  repeat
    local fields = call('ZREVRANGEBYSCORE', slots_key, '+inf', '-inf', 'LIMIT', offset, offset + 1)
    for _, field in ipairs(fields) do
      if is_original_success(runs_key, field) then return field end
    end
    offset = offset + #fields
  until #fields == 0
end

-- Return the oldest ended slots beyond the history size that no late claim can ask for. The most recent failures and
-- the last success are omitted, so that they stay in the history.
local function load_trimmable(runs_key, slots_key, snapshot, request)
  local trimmable = {}
  local running_count = #snapshot.running_fields
  local kept = kept_failures(request, snapshot.metadata)
  local limit = trim_limit(request, snapshot.job, running_count, kept)
  if limit <= 0 then return trimmable end
  local cutoff = now - request.keep - LATE_TOLERANCE_MS - TRIM_MARGIN_MS
  local is_running, is_kept = to_set(snapshot.running_fields), to_set(kept)
  local candidates = call('ZRANGEBYSCORE', slots_key, '-inf', cutoff - 1, 'LIMIT', '0', limit + running_count)
  local last_success = candidates[1] and request.history_size > 0 and find_last_success(runs_key, slots_key)
  for _, field in ipairs(candidates) do
    if not is_running[field] and limit > 0 then
      limit = limit - 1
      if not is_kept[tonumber(field)] and field ~= last_success then trimmable[#trimmable + 1] = field end
    end
  end
  return trimmable
end

local horizon_text = tostring(horizon)

local function load_claim(runs_key, slots_key, request)
  local job, run_text = load_job(runs_key, request.field)
  local running_fields = split_running(job.running, request.field)
  local run = run_text and decode_run(run_text, request.field)
  local snapshot = {
    job = job,
    metadata = job.metadata,
    -- Whether `index_plain_start` may apply. This is evaluated here, because the decision modifies the metadata.
    has_plain_entries = has_plain_entries(job),
    ranges = trimmed_ranges(job.metadata, job.watermark),
    run = run, -- The claimed run, if it exists.
    running_fields = running_fields, -- The job's other running runs.
    running = load_running(runs_key, running_fields),
  }

  -- Most claims find a live or ended run. Only a claim that may start an attempt needs the rest.
  if run and (run.status ~= 'running' or is_live(run)) then return snapshot end
  snapshot.newest = tonumber(call('ZREVRANGEBYSCORE', slots_key, horizon_text, '-inf', 'LIMIT', '0', '1')[1])
  if run then
    snapshot.past = call('HGET', runs_key, request.field .. ':past')
  else
    snapshot.trimmable = load_trimmable(runs_key, slots_key, snapshot, request)
  end
  return snapshot
end
