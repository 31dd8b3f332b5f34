-- Remember which slots' runs were trimmed or purged, so that those slots never start again.
--
-- Usually the watermark suffices. But if the clock ran ahead and was set back, the watermark is in the future and would
-- block the job. Ranges that contain all deleted slots then show which slots may still start.
--
-- `ranges` is a flat, sorted list of up to two inclusive ranges: { first, last } or { first, last, first, last }.
-- Its last number is the watermark, the highest slot that was ever deleted. The metadata stores it as `ran`.

-- Return the ranges, extended to the watermark. A trim can raise the watermark without storing the ranges, and the
-- first release never stored them.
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

-- Add a slot to the ranges, in place. A slot soon after the watermark extends the last range. Any other slot becomes a
-- range of its own. If it lies inside a range, sorting splits that range into two that touch, which opens no gap.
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
    -- There are three ranges, so close the gap that expires first. A gap may come from a clock that jumped forward by
    -- the gap's width. Until that much time has passed after the gap, a corrected clock would land inside it.
    local first_gap_expiry = ranges[3] + (ranges[3] - ranges[2])
    local second_gap_expiry = ranges[5] + (ranges[5] - ranges[4])
    local closed_gap = first_gap_expiry <= second_gap_expiry and 2 or 4
    -- Removing both ends of a gap joins the ranges around it.
    table.remove(ranges, closed_gap)
    table.remove(ranges, closed_gap)
  end
end
