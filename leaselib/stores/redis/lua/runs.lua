-- Helpers for reading and ending runs.

local function decode_run(text, field)
  local run = decode(text)
  if run.slot ~= tonumber(field) then
    error('the record stored under slot ' .. field .. ' belongs to another slot', 0)
  end
  return run
end

-- Return the run, or nil if there is none.
local function load_run(runs_key, field)
  local version, text = unpack(call('HMGET', runs_key, 'version', field))
  check_layout(version)
  return text and decode_run(text, field) or nil
end

-- Return the four stored fields of a run, unparsed, for the client to decode.
local function load_row(runs_key, field)
  return call('HMGET', runs_key, field, field .. ':checkpoint', field .. ':past', field .. ':input')
end

local function to_set(list)
  local set = {}
  for _, item in ipairs(list) do set[item] = true end
  return set
end

local function is_held(run)
  return run.status == 'running' and not run.released
end

local function is_live(run)
  return is_held(run) and run.lease_end > now
end

local function append_past_attempt(past, run)
  local lines = {}
  for line in string.gmatch(past or '', '[^\n]+') do lines[#lines + 1] = line end
  local outcome = run.released and 'handed-over' or 'expired'
  lines[#lines + 1] = encode({ run.attempt, run.runner, run.started, run.lease_end, outcome })
  return table.concat(lines, '\n', math.max(1, #lines - MAX_PAST_ATTEMPTS + 1))
end

-- Record a lapse if the lease has expired. Call this before the same attempt renews or releases its lease.
-- Return the run's new `past` field, or nil if it is unchanged.
--
-- The expired lease moves to `past`, and `started` becomes the current time. Otherwise the record would suggest that
-- the run had held its lease throughout. An attempt adds only its first lapse to `past`. `run.lapsed` shows that the
-- attempt has had one, so that a claim need not read `past` to find out.
local function note_lapse(run, past)
  if is_live(run) then return nil end
  local new_past = not run.lapsed and append_past_attempt(past, run) or nil
  run.lapsed = true
  run.started = now
  return new_past
end

-- While a run is running, its `error` field holds the cancel request.
local function is_cancelled(run)
  return run.error ~= nil and run.error ~= null
end

local function end_run(run, status, message)
  run.status = status
  run.ended = now
  run.error = message
end

-- End a run that has no live runner. A cancelled run counts as failed.
local function close_dead_run(run, reason)
  if is_cancelled(run) then
    end_run(run, 'failed', run.error)
  else
    end_run(run, 'interrupted', reason)
  end
end
