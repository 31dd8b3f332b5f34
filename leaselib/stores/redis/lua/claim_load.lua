-- Claim, step 1 of 3: read a snapshot of the job.

-- Name the values of a claim. They are sent as an array, which is faster to parse than an object.
local function parse_claim(values)
  return {
    job = values[1],
    field = values[2],
    slot = tonumber(values[2]),
    token = values[3],
    runner = values[4],
    lease = values[5],
    max_attempts = values[6],
    overlap = values[7],
    max_late = values[8],
    keep = values[9],
    history_size = values[10],
    reason = values[11],
    takeover_of = values[12],
    local_time = values[13],
    schedule = values[14],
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

-- Return the oldest ended slots beyond the history size that no late claim can ask for.
local function load_trimmable(slots_key, snapshot, request)
  local trimmable = {}
  local running_count = #snapshot.running_fields
  local limit = math.min(TRIM_BATCH, snapshot.count - running_count - request.history_size)
  if limit <= 0 then return trimmable end
  local cutoff = now - request.keep - LATE_TOLERANCE_MS - TRIM_MARGIN_MS
  local is_running = to_set(snapshot.running_fields)
  for _, field in ipairs(call('ZRANGEBYSCORE', slots_key, '-inf', cutoff - 1, 'LIMIT', '0', limit + running_count)) do
    if not is_running[field] and #trimmable < limit then trimmable[#trimmable + 1] = field end
  end
  return trimmable
end

local horizon_text = tostring(horizon)

local function load_claim(runs_key, slots_key, request)
  local version, fence, watermark, count, running, epoch, metadata_text, run_text = unpack(
    call('HMGET', runs_key, 'version', 'fence', 'floor', 'count', 'running', 'epoch', 'notes', request.field)
  )
  check_layout(version)
  local metadata = decode_metadata(metadata_text)
  local running_fields = split_running(running, request.field)
  local run = run_text and decode_run(run_text, request.field)
  local snapshot = {
    is_new_job = not version,
    fence = tonumber(fence or 0),
    count = tonumber(count or 0),
    epoch = epoch,
    metadata = metadata,
    ranges = trimmed_ranges(metadata, tonumber(watermark)),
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
    snapshot.trimmable = load_trimmable(slots_key, snapshot, request)
  end
  return snapshot
end
