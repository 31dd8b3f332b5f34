-- Pings.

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
