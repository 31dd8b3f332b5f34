-- What runs and skipped slots leave in a job's metadata.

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

-- Return the last skip. A skip in the future was recorded by a wrong clock and is ignored.
local function current_skip(metadata)
  if not metadata.skipped then return nil end
  local slot, reason, streak = unpack(metadata.skipped)
  if slot > horizon then return nil end
  return { slot = slot, reason = reason, streak = streak }
end
