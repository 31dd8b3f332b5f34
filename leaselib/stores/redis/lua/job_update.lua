-- Conditional updates of a job's metadata.

local function is_equal(stored, expected)
  if type(stored) ~= 'table' or type(expected) ~= 'table' then return stored == expected end
  for i = 1, math.max(#stored, #expected) do
    if stored[i] ~= expected[i] then return false end
  end
  return true
end

-- Return whether the metadata has these values. A null value requires its key to be absent.
local function has_expected_values(metadata, expected)
  for key, value in pairs(expected) do
    if not is_equal(metadata[key], optional(value)) then return false end
  end
  return true
end

-- Merge a JSON object into the metadata. A null value deletes its key. Return 0 if an expected value differs.
function operations.update_metadata(runs_key, _, changes, expected)
  local job = load_job(runs_key)
  if expected ~= null and not has_expected_values(job.metadata, decode(expected)) then return 0 end
  for key, value in pairs(decode(changes)) do job.metadata[key] = optional(value) end
  local fields = { version = LAYOUT_VERSION, notes = encode(job.metadata) }
  if job.fence == 0 and not job.metadata.version then fields.indexed = '0' end
  job.exists = true
  update_indexes(runs_key, job, fields)
  write_hash(runs_key, fields)
  return 1
end
