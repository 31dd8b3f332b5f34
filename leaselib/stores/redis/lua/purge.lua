-- Deleting a job's runs, or the whole job.

-- Delete every run except the kept ones, and return the deleted slots in ascending order.
local function delete_runs_except(runs_key, slots_key, kept_fields)
  local is_kept = to_set(kept_fields)
  local slots = {}
  for _, field in ipairs(call('HKEYS', runs_key)) do
    local is_slot = string.find(field, '^%-?%d+$')
    if is_slot and not is_kept[field] then
      delete_run(runs_key, slots_key, field)
      unindex_run(runs_key, field)
      slots[#slots + 1] = tonumber(field)
    end
  end
  table.sort(slots)
  return slots
end

-- Return whether the script can use this metadata. Try the functions that depend on its types, with dummy arguments.
local function is_readable_metadata(text)
  return try(function()
    local metadata = decode_metadata(text)
    return trimmed_ranges(metadata, now) and job_entries(nil, { exists = true, count = 1, metadata = metadata })
  end) ~= nil
end

-- Delete the ended runs. With `force`, also delete running runs, malformed data and keys of the wrong type.
-- The deleted slots join the ranges of trimming.lua, so that no late claim starts them again.
-- Return the number of deleted runs.
function operations.purge(runs_key, slots_key, force)
  local must_replace_key = force and not try(call, 'HDEL', runs_key, '') -- HDEL fails on a key of the wrong type.
  if must_replace_key then call('DEL', runs_key) end
  -- A full server allows a script to write if its first write is a deletion, even one without effect.
  call('HDEL', runs_key, '')

  local version, watermark, running, fence_text, metadata_text = unpack(
    call('HMGET', runs_key, 'version', 'floor', 'running', 'fence', 'notes')
  )
  check_layout(version)
  local kept_fields = split_running(running)
  if force then
    kept_fields = {}
    if not is_readable_metadata(metadata_text) then metadata_text = nil end
    call('DEL', slots_key)
  end
  local fence = tonumber(fence_text) or 0
  local metadata = decode_metadata(metadata_text)
  local ranges = trimmed_ranges(metadata, tonumber(watermark))

  local purged = delete_runs_except(runs_key, slots_key, kept_fields)
  -- If this is the job's first deletion of runs, rule out all earlier slots too.
  if #ranges == 0 and #purged > 0 then ranges = { MIN_TIME_MS, purged[1] } end
  for _, slot in ipairs(purged) do record_trimmed(ranges, slot) end

  local unlisted = #kept_fields == 0 and forgettable(fence, ranges[#ranges], metadata)
  -- A job that nothing needs any more is deleted entirely. `metadata.keep` says how late a claim may arrive. Without
  -- that key, the job has to stay, so that its watermark refuses late claims.
  local is_deleted = unlisted and metadata.keep
  if is_deleted then
    call('DEL', runs_key, slots_key)
  elseif #purged > 0 or (force and version) then
    -- `ran` stores the ranges. The failed runs have been deleted, so the job no longer counts as failed.
    if #purged > 0 then metadata.ran, metadata.failed, metadata.failures = ranges, nil, nil end
    write_hash(runs_key, {
      version = LAYOUT_VERSION,
      floor = ranges[#ranges],
      count = #kept_fields,
      running = table.concat(kept_fields, ' '),
      fence = fence,
      notes = encode(metadata),
    })
  end
  update_indexes(runs_key, load_job(runs_key), {}, force or is_deleted)
  return #purged
end

-- Return whether the job and its runs can be deleted without letting a late claim repeat one of them.
local function has_expired(runs_key, job)
  local metadata = job.metadata
  if not metadata.expires or now < metadata.expires then return false end
  local unfinished = split_running(job.running)
  -- Only a stored job has a `metadata.version`. A late claim carries that version, and is refused after the deletion.
  if metadata.version then return #unfinished == 0 end
  for _, field in ipairs(unfinished) do
    if is_live(load_run(runs_key, field)) then return false end
  end
  return forgettable(job.fence, job.watermark, metadata)
end

-- Delete the job and all its runs if it has expired. Return 1 if it was deleted.
function operations.delete_expired_job(runs_key, slots_key)
  local job = load_job(runs_key)
  if not has_expired(runs_key, job) then return 0 end
  call('DEL', runs_key, slots_key)
  for _, field in ipairs(split_running(job.running)) do unindex_run(runs_key, field) end
  update_indexes(runs_key, { exists = false })
  return 1
end
