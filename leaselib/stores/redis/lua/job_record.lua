-- A job's own record: its outcome, due time and deletion rules.

-- Read the job's own fields. Also return the text of one run, if `field` names one.
local function load_job(runs_key, field)
  local version, fence, watermark, count, running, epoch, metadata_text, indexed_fence, swept, run_text = unpack(call(
    'HMGET', runs_key, 'version', 'fence', 'floor', 'count', 'running', 'epoch', 'notes', 'indexed', 'swept', field or ''
  ))
  check_layout(version)
  local job = {
    has_layout = version,
    exists = fence or metadata_text, -- On a shard, a ping or a refused claim creates the hash but not the job.
    fence = fence and assert(tonumber(fence), 'the fence is not a number') or 0,
    watermark = tonumber(watermark),
    count = tonumber(count or 0),
    running = running,
    epoch = epoch,
    metadata = decode_metadata(metadata_text),
    indexed_fence = tonumber(indexed_fence),
    has_inputs = swept,
  }
  return job, run_text
end

-- Record the outcome of a run that has just ended. Return whether the metadata changed.
local function record_end(metadata, run)
  if run.status == 'success' then
    local had_failed = metadata.failed ~= nil
    metadata.failed = nil
    return had_failed
  end
  local failures = metadata.failures or {}
  failures[#failures + 1] = run.slot
  table.sort(failures)
  metadata.failures = { unpack(failures, math.max(1, #failures - MAX_KEPT_FAILURES + 1)) }
  metadata.failed = true
  return true
end

-- Return the slots of the unsuccessful runs that are not trimmed.
local function kept_failures(request, metadata)
  local failures = metadata.failures
  if not failures then return {} end
  return { unpack(failures, math.max(1, #failures - request.history_size + 1)) }
end

-- Move the due time past the claimed slot. A stored job expires after its last slot.
local function record_due(metadata, request)
  metadata.due = request.next_slot
  if request.is_one_off and metadata.retention then metadata.expires = now + metadata.retention end
end

local function is_listed(job)
  if job.metadata.removed then return false end
  return job.count > 0 or not forgettable(job.fence, job.watermark, job.metadata)
end

-- Return whether the job and its runs can be deleted without letting a late claim repeat one of them.
local function has_expired(runs_key, job)
  local metadata = job.metadata
  if not metadata.expires or now < metadata.expires then return false end
  local unfinished = split_running(job.running)
  if metadata.version then return #unfinished == 0 end
  for _, field in ipairs(unfinished) do
    if is_live(load_run(runs_key, field)) then return false end
  end
  return forgettable(job.fence, job.watermark, metadata)
end
