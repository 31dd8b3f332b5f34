-- Pings and the namespace's epoch. A new epoch shows clients that the server lost its data.

-- Return the epoch. Create it if it is missing and the client supplied a suffix.
--
-- A batch that requires a writable server always attempts the SET. A replica or a full server therefore
-- rejects the whole batch before anything is decided. If the epoch exists, nothing is replicated.
local function load_epoch(key)
  local epoch = call('GET', key)
  if epoch_suffix ~= '' and (require_writable or not epoch) then
    epoch = epoch or (now .. '-' .. epoch_suffix)
    call('SET', key, epoch, 'NX')
  end
  return epoch or ''
end

function operations.ping(key, _, write)
  local epoch = load_epoch(key)
  if write then call('SET', key, epoch) end
  return encode(epoch)
end

-- Check the shard that holds a job. The namespace's epoch is out of reach, so return an empty one.
function operations.ping_shard(runs_key, _, write)
  if write then call('HSET', runs_key, 'version', LAYOUT_VERSION) end
  return encode('')
end
