-- The namespace's epoch. A new epoch shows clients that the server lost its data.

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
