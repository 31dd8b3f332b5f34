-- Record the outcomes of runs and the due time in a job's metadata, as leaselib._leases.rules.jobs does.

-- Return the slot that a run repeats, or nil if it is not a rerun.
local function rerun_of(runs_key, field)
  local input = call('HGET', runs_key, field .. ':input') or ''
  return tonumber(string.match(input, '^' .. RERUN_INPUT_PREFIX .. '(%-?%d+)') or '')
end

-- Return whether a run is a rerun, and the work of a later slot than the repeated one has failed. For example, if 02:00
-- and 03:00 have failed, a successful rerun of 02:00 must not clear the job's `failed`.
local function has_later_failure(runs_key, metadata, run)
  local original = rerun_of(runs_key, format_integer(run.slot))
  if not original then return false end
  for _, slot in ipairs(metadata.failures or {}) do
    local field = format_integer(slot)
    if slot > original and call('HGET', runs_key, field) and (rerun_of(runs_key, field) or slot) > original then
      return true
    end
  end
  return false
end

-- Record the outcome of a run that just ended. Return whether the metadata changed. Only a success needs `runs_key`.
local function record_end(metadata, run, runs_key)
  if run.status == 'success' then
    if metadata.failed == nil or has_later_failure(runs_key, metadata, run) then return false end
    metadata.failed = nil
    return true
  end
  local failures = metadata.failures or {}
  failures[#failures + 1] = run.slot
  table.sort(failures)
  metadata.failures = { unpack(failures, math.max(1, #failures - MAX_KEPT_FAILURES + 1)) }
  metadata.failed = true
  return true
end

-- Return the slots of the most recent unsuccessful runs, which are exempt from trimming.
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
