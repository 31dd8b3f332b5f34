-- A job's metadata, stored in its `notes` field. Unknown keys are preserved.
--
-- `JobMetadata` in leaselib._leases.metadata documents the keys. Those that are easy to misread in this script are:
--   ran       [first, last] or [first, last, first, last]: ranges that contain every trimmed or purged slot
--   skipped   [slot, reason, streak]: the most recently skipped slot
--   local     [slot, "<local time> <zone>"]: the most recent slot that stands for a local time
--   keep      the greatest lateness allowed for any claim of the job
--   paused    [until or null, since, actor, reason]
--   schedule  [schedule or null, since, actor, reason]: an operator's override of the schedule

local function decode_metadata(text)
  if not text then return {} end
  return decode(text)
end

-- Return until when the record of a job without runs is needed to refuse late claims. Return nil if it is needed
-- indefinitely, because the job has a definition, a schedule override or a pause without an end.
local function needed_until(fence, watermark, metadata)
  if metadata.since then return nil end -- The job has a definition.
  local paused_until = unpack(metadata.paused or { 0 })
  local override, override_since = unpack(metadata.schedule or { null, 0 }, 1, 2)
  local is_paused_forever = paused_until == null
  if is_paused_forever or override ~= null then return nil end
  -- A fence is at least the start time of its attempt, so it serves as a time here.
  local last_activity = math.max(fence or 0, watermark or 0, paused_until, override_since)
  return last_activity + (metadata.keep or 0) + LATE_TOLERANCE_MS + TRIM_MARGIN_MS
end

-- Return whether the record of a job without runs is no longer needed. Listings omit such a job, and it may be deleted.
local function forgettable(fence, watermark, metadata)
  return now > (needed_until(fence, watermark, metadata) or math.huge)
end
