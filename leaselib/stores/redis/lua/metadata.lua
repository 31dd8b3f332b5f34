-- A job's metadata, stored in its `notes` field. `JobMetadata` documents all keys. Unknown keys are preserved.
--   ran       [first, last] or [first, last, first, last]: ranges that contain every trimmed or purged slot
--   skipped   [slot, reason, streak]: the most recently skipped slot
--   local     [slot, "<local time> <zone>"]: the most recent slot that stands for a local time
--   keep      the greatest lateness allowed for any claim of the job
--   paused    [until or null, since, actor, reason]
--   schedule  [schedule or null, since, actor, reason]

local function decode_metadata(text)
  if not text then return {} end
  return decode(text)
end

-- Return the trimmed ranges, extended to the watermark. Older versions only raise the watermark.
local function trimmed_ranges(metadata, watermark)
  local ranges = { unpack(metadata.ran or {}) }
  if not watermark then return ranges end
  if #ranges == 0 then return { MIN_TIME_MS, watermark } end
  ranges[#ranges] = math.max(ranges[#ranges], watermark)
  return ranges
end

-- Return whether a slot without a record may have had one that was trimmed or purged.
local function may_have_run(ranges, slot)
  local watermark = ranges[#ranges]
  if not watermark or slot > watermark then return false end
  if watermark <= horizon then return true end
  -- The clock ran ahead and was set back. Slots outside the ranges may still start.
  for i = 1, #ranges, 2 do
    if ranges[i] <= slot and slot <= ranges[i + 1] then return true end
  end
  return false
end

-- Add a slot to the trimmed ranges, in place.
local function record_trimmed(ranges, slot)
  local watermark = ranges[#ranges]
  if watermark and watermark < slot and slot <= watermark + MIN_GAP_MS then
    ranges[#ranges] = slot
    return
  end
  table.insert(ranges, slot)
  table.insert(ranges, slot)
  table.sort(ranges)
  if #ranges > 4 then
    -- Only one gap is kept. A gap stays relevant after its end for as long as it is wide.
    local first_gap_expiry = ranges[3] + (ranges[3] - ranges[2])
    local second_gap_expiry = ranges[5] + (ranges[5] - ranges[4])
    local closed_gap = first_gap_expiry <= second_gap_expiry and 2 or 4
    table.remove(ranges, closed_gap)
    table.remove(ranges, closed_gap)
  end
end

-- Return the last skip. A skip in the future was recorded by a wrong clock and is ignored.
local function current_skip(metadata)
  if not metadata.skipped then return nil end
  local slot, reason, streak = unpack(metadata.skipped)
  if slot > horizon then return nil end
  return { slot = slot, reason = reason, streak = streak }
end

-- Return until when a late claim can depend on a job without runs, or nil if it has a definition or an override.
local function needed_until(fence, watermark, metadata)
  if metadata.since then return nil end
  local paused_until = unpack(metadata.paused or { 0 })
  local override, override_since = unpack(metadata.schedule or { null, 0 })
  if paused_until == null or override ~= null then return nil end
  local last_activity = math.max(fence or 0, watermark or 0, paused_until, override_since)
  return last_activity + (metadata.keep or 0) + LATE_TOLERANCE_MS + TRIM_MARGIN_MS
end

-- Return whether a job without runs can be unlisted.
local function forgettable(fence, watermark, metadata)
  return now > (needed_until(fence, watermark, metadata) or math.huge)
end
