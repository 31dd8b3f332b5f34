-- Claim, step 3 of 3: write the decision and build the response.

-- Return the job's new `running` field. Runs that were not loaded go first, so the next claim sees them.
local function join_running(snapshot, request, decision)
  local fields = {}
  for i = #snapshot.running + 1, #snapshot.running_fields do fields[#fields + 1] = snapshot.running_fields[i] end
  for i, run in ipairs(snapshot.running) do
    if run.status == 'running' then fields[#fields + 1] = snapshot.running_fields[i] end
  end
  local claimed = decision.writes[request.field] or snapshot.run
  if claimed and claimed.status == 'running' then fields[#fields + 1] = request.field end
  return table.concat(fields, ' ')
end

local function write_hash(key, fields)
  local arguments = {}
  for name, value in pairs(fields) do
    arguments[#arguments + 1] = name
    arguments[#arguments + 1] = value
  end
  call('HSET', key, unpack(arguments))
end

local function delete_run(runs_key, slots_key, field)
  call('HDEL', runs_key, field, field .. ':checkpoint', field .. ':past')
  call('ZREM', slots_key, field)
end

-- Additions precede deletions, because a full server only rejects a script that has not written yet.
local function apply_claim(runs_key, slots_key, snapshot, request, decision)
  local fields = decision.fields
  if not next(decision.writes) and not next(fields) then return end

  for field, run in pairs(decision.writes) do
    fields[field] = encode(run)
    if run.status == 'running' then index_run(runs_key, field, run) end
  end
  if snapshot.is_new_job then
    fields.version = LAYOUT_VERSION
    if job_set_key then call('SADD', job_set_key, request.job) end
  end
  if decision.is_new_run then call('ZADD', slots_key, request.field, request.field) end
  fields.running = join_running(snapshot, request, decision)
  write_hash(runs_key, fields)

  for field, run in pairs(decision.writes) do
    if run.status ~= 'running' then
      call('HDEL', runs_key, field .. ':checkpoint')
      unindex_run(runs_key, field)
    end
  end
  if decision.is_new_run then
    for _, field in ipairs(snapshot.trimmable) do delete_run(runs_key, slots_key, field) end
  end
end

-- Return [outcome, job epoch, interrupted slots, row or null]. For an ordinary first attempt, return only
-- the fence, because the client can derive the rest from its request.
function operations.claim(runs_key, slots_key, values)
  local request = parse_claim(values)
  local snapshot = load_claim(runs_key, slots_key, request)
  local decision = decide_claim(snapshot, request)
  apply_claim(runs_key, slots_key, snapshot, request, decision)

  local run = decision.run
  if decision.is_new_run and #decision.interrupted == 0 and not sharded then return run.fence end
  local row = null
  if run then
    local field = run == snapshot.run and request.field or tostring(run.slot)
    if decision.outcome ~= 'won' and is_live(run) then repair_index(runs_key, field, run) end
    row = load_row(runs_key, field)
  end
  local job_epoch = snapshot.epoch or decision.fields.epoch or ''
  return encode({ decision.outcome, job_epoch, decision.interrupted, row })
end
