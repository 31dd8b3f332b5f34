-- Carries out many calls, each judged by itself, on one clock: the rules of _rules.py, which says why.
-- KEYS: the namespace's epoch and its set of jobs (in a cluster they live elsewhere), then two for each call, mostly
--   <job>:runs and <job>:slots.
-- ARGV[1] JSON: how many of KEYS are the namespace's; random text for a new epoch, or empty if none may begin; whether
--   the trip writes; the calls, each with its name and its arguments.
-- Answer, JSON: now, the epoch, then for each call its answer, or an object with the error.
--
-- A job is two keys, which share a hash slot:
--   <job>:runs   a hash. For each run up to three fields:
--                  <slot>             the record, JSON
--                  <slot>:checkpoint  JSON text, if there is one
--                  <slot>:past        ended attempts, one JSON array a line: [number, runner, started, ended, outcome]
--                and of the job itself:
--                  version  of this layout: 1
--                  fence    the last one handed out
--                  floor    the highest slot ever trimmed or purged
--                  count    how many runs are kept
--                  running  the slots whose status is running, separated by blanks
--                  notes    what else there is to remember: `Notes` in leaselib/_model.py, JSON
--                  epoch    in a cluster: the job's own
--   <job>:slots  a sorted set of the slots of all kept runs, so that a claim's cost doesn't grow with history
--
-- And of the namespace, but not in a cluster:
--   leases         a sorted set of the runs that others were told of, by their lease ends; see `look`
--   <kind>         also in a cluster: a hash of notices, each [when, text]; under '' stands when the last one came
--
-- It calls no command that the ACL line in stores/README.md doesn't grant: users keep that line when they upgrade.
-- Nothing is rolled back here: each call reads all that it needs before it writes, so that records that can't be
-- understood end it first. Instants and durations are whole milliseconds, which Lua writes exactly up to the year 5138.

local LATE_TOLERANCE, EARLY, TRIM_MARGIN, TRIM_BATCH, LOG_ENTRIES = 10000, 1000, 60000, 16, 20
local MOST_RUNNING, LEAST_GAP, LOWEST, YOUNG = 1000, 60000, -62135596800000, 120000
local call, quoted, null = redis.call, cjson.encode, cjson.null
local time = call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local shared, fresh, writes, asked = unpack(cjson.decode(ARGV[1]))
local leases = shared > 0 and string.gsub(KEYS[1], 'epoch$', 'leases')
local ops = {}

local function decode(record, slot)
  local run = cjson.decode(record)
  return run.slot == slot and run or error('the record of slot ' .. slot .. ' names another', 0)
end

-- As `decode`. A lease end further away than the run's lease: the server's clock was set back.
local function known(record, slot)
  local run = decode(record, slot)
  if run.status == 'running' and not run.released and run.lease_end > now + run.lease then
    run.lease_end, run.changed = now + run.lease, true
  end
  return run
end

local function check(version)
  return not version or version == '1' or error('they have layout version ' .. version .. ', not 1', 0)
end

local function live(run)
  return run.status == 'running' and not run.released and run.lease_end > now
end

-- The slots in the field `running`, without one: as a list, and as a set.
local function without(running, slot)
  local others, is_running = {}, {}
  for other in string.gmatch(running or '', '%S+') do
    if other ~= slot then others[#others + 1], is_running[other] = other, true end
  end
  return others, is_running
end

-- The run of a slot, if the attempt with this token is its latest; and the job's field `running`.
local function held(runs, slot, token)
  local got = call('HMGET', runs, 'version', 'running', slot)
  check(got[1])
  local run = got[3] and decode(got[3], slot)
  return run and run.token == token and run, got[2]
end

-- Has others find the run once nobody renews it. A full server may refuse that: each slot's claim says it again.
local function tell_others(runs, run)
  if leases then pcall(call, 'ZADD', leases, run.lease_end, run.slot .. ' ' .. runs) end
end

local function save(runs, run, checkpoint)
  call('HSET', runs, run.slot, quoted(run))
  if checkpoint ~= null then call('HSET', runs, run.slot .. ':checkpoint', checkpoint) end
  return 1
end

-- Rule 2.
function ops.heartbeat(runs, _, slot, token, lease, checkpoint)
  local run = held(runs, slot, token)
  if not run or run.status ~= 'running' or run.released then return 0 end
  run.lease, run.lease_end = lease, now + lease
  save(runs, run, checkpoint)
  return run.error ~= null and quoted(run.error) or 1
end

-- Rule 4. What was accepted before is written once more, so that WAIT on this connection covers it.
function ops.finish(runs, _, slot, token, status, failure, words)
  local run, running = held(runs, slot, token)
  if not run or run.status ~= status and (run.status ~= 'running' or run.released) then return 0 end
  local ends = run.status == 'running'
  if ends then run.status, run.ended, run.error = status, now, failure end
  call('HSET', runs, slot, quoted(run), 'running', table.concat(without(running, tostring(slot)), ' '))
  if ends then call('HDEL', runs, slot .. ':checkpoint') end
  if ends and words ~= null then call('HSET', runs, slot .. ':checkpoint', words) end
  if ends and leases then call('ZREM', leases, slot .. ' ' .. runs) end
  return 1
end

-- Ends a run that nobody is at work on any more: one that was cancelled has failed.
local function lay_down(run, why)
  local cancelled = run.error ~= null
  run.status, run.ended, run.error = cancelled and 'failed' or 'interrupted', now, cancelled and run.error or why
  run.changed = true
end

-- The same, where nothing else is to be written of it.
local function fail(runs, run)
  lay_down(run)
  run.changed = nil
  local others = without(call('HGET', runs, 'running'), tostring(run.slot))
  call('HSET', runs, run.slot, quoted(run), 'running', table.concat(others, ' '))
  call('HDEL', runs, run.slot .. ':checkpoint')
  return 1
end

function ops.cancel(runs, _, slot, why)
  check(call('HGET', runs, 'version'))
  local record = call('HGET', runs, slot)
  local run = record and decode(record, slot)
  if not run or run.status ~= 'running' then return 0 end
  run.error = why
  return live(run) and save(runs, run, null) or fail(runs, run)
end

-- Notes of a job that people change: a null forgets one.
function ops.steer(runs, _, changes, job)
  local got = call('HMGET', runs, 'version', 'notes')
  check(got[1])
  local notes = got[2] and cjson.decode(got[2]) or {}
  for name, value in pairs(cjson.decode(changes)) do notes[name] = value ~= null and value or nil end
  call('HSET', runs, 'version', '1', 'notes', quoted(notes))
  if shared > 0 and not got[1] then call('SADD', KEYS[2], job) end
  return 1
end

-- Rule 4 for a hand-over.
function ops.release(runs, _, slot, token, checkpoint)
  local run = held(runs, slot, token)
  if not run or run.released or run.status ~= 'running' then
    return run and run.released and 1 or 0 -- 1: sent again; a newer run may have ended this one since
  elseif run.error ~= null then
    return fail(runs, run)
  end
  run.released, run.lease_end, run.handovers = true, now, run.handovers + 1
  tell_others(runs, run)
  return save(runs, run, checkpoint)
end

-- The newest of these runs, or of those that have a live lease (rule 5). Of too many, one stands for those not seen.
local function newest(others, alive)
  local found = alive and others[MOST_RUNNING + 1]
  for _, other in ipairs(others) do
    if (live(other) or not alive) and (not found or other.slot > found.slot) then found = other end
  end
  return found
end

-- What _rules.py calls `_ran`, `_may_have_run` and `_note_gone`: the ranges in which all trimmed and purged slots lie.
local function ranges(notes, floor)
  local ran = notes.ran or {}
  if floor and floor > (ran[#ran] or LOWEST) then
    ran[math.max(#ran, 2)], ran[1] = floor, ran[1] or LOWEST
  end
  return ran
end

local function may_have_run(ran, slot)
  local last = ran[#ran]
  return last and slot <= last
    and (last <= now + EARLY or (slot >= ran[1] and slot <= ran[2]) or slot >= (ran[3] or ran[1]))
end

local function note_gone(ran, slot)
  local n = #ran
  if n > 0 and slot > ran[n] and slot <= ran[n] + LEAST_GAP then
    ran[n] = slot
    return
  end
  ran[n + 1], ran[n + 2] = slot, slot
  table.sort(ran)
  if n == 4 then
    local gap = 2 * ran[3] - ran[2] <= 2 * ran[5] - ran[4] and 2 or 4
    table.remove(ran, gap)
    table.remove(ran, gap)
  end
end

-- Whether a job without runs is listed no more.
local function forgettable(fence, floor, notes)
  local paused, changed = notes.paused or { 0 }, notes.schedule or { null, 0 }
  return paused[1] ~= null and changed[1] == null
    and now - math.max(fence or 0, floor or 0, paused[1], changed[2]) > (notes.keep or 0) + LATE_TOLERANCE + TRIM_MARGIN
end

-- Whether the job has run for that local time, at another slot.
local function repeats(last, slot, at)
  if at == null or not last then return false end
  local time, zone = string.match(at, '^(%S*) (.*)$')
  local time_before, zone_before = string.match(last[2], '^(%S*) (.*)$')
  local in_order = (slot > last[1]) == (time > time_before) and time ~= time_before
  return zone == zone_before and not in_order and slot ~= last[1]
end

-- Rule 3: whether a newer run, not in the server's future, has started; it may be trimmed by now.
local function newer_started(slots, slot, ran)
  for _, edge in ipairs(ran) do
    if slot < edge and edge <= now + EARLY then return true end
  end
  return #call('ZREVRANGEBYSCORE', slots, now + EARLY, '(' .. slot, 'LIMIT', 0, 1) > 0
end

-- How people hold up a new run, other than one by hand.
local function held_up(notes, slot, schedule)
  local paused, changed = notes.paused, notes.schedule
  local resumed = paused and paused[1] == paused[2] and paused[2] > now + EARLY
  if paused and not resumed and (paused[1] == null or slot < paused[1]) then return 'paused' end
  local later = changed and slot < changed[2] and changed[2] <= now + EARLY
  if changed and (later or changed[1] ~= null and changed[1] ~= schedule) then return 'rescheduled' end
end

-- What becomes of a claim, and the run that this is about; none if an attempt starts. `refusal`: how a new run is
-- refused whose slot, or local time, was dealt with.
local function decide(run, others, slots, slot, token, skip, max_attempts, max_late, ran, seen, refusal, held)
  local other = skip and newest(others, true)
  if not run then
    if seen ~= null then
      return 'gone'
    elseif slot > now + EARLY then
      return 'early'
    elseif held then
      return held
    elseif may_have_run(ran, slot) then
      return skip and 'superseded' or 'late'
    elseif now - slot > max_late + LATE_TOLERANCE then -- rule 6
      return 'late'
    elseif other then
      return 'overlap', other
    elseif refusal then
      return refusal, newest(others)
    elseif skip and newer_started(slots, slot, ran) then
      return 'superseded'
    end
    return 'won' -- rule 1
  elseif run.status ~= 'running' then
    return 'finished', run
  elseif run.token == token then
    if run.released then -- sent again after the release: nobody listens, and rule 2 forbids a renewal
      return 'running', run
    end
    run.lease_end, run.changed = now + run.lease, true -- the answer to an earlier send was lost
    return 'won', run
  elseif live(run) then
    return 'running', run
  elseif run.error ~= null then -- it was cancelled
    lay_down(run)
    return 'interrupted', run
  elseif seen ~= null and seen ~= run.attempt then
    return 'gone', run
  elseif newer_started(slots, slot, ran) then
    lay_down(run, 'superseded')
    return 'interrupted', run
  elseif not run.released and run.attempt - run.handovers >= max_attempts then
    lay_down(run, 'max_attempts')
    return 'interrupted', run
  elseif seen == null and run.attempt > 1 then
    return 'running', run
  elseif other then
    return 'overlap', other
  end
  return 'won' -- rule 3: the next attempt
end

-- Which ended runs a new one displaces: the oldest beyond the history, none that a claim could still ask for.
local function trimmed(slots, running, is_running, limit, keep)
  local found, before = {}, now - keep - LATE_TOLERANCE - TRIM_MARGIN
  for _, old in ipairs(call('ZRANGEBYSCORE', slots, '-inf', '(' .. before, 'LIMIT', 0, limit + #running)) do
    if not is_running[old] and #found < limit then found[#found + 1] = old end
  end
  return found
end

-- The log of a run's past attempts with its latest one.
local function logged(past, run)
  local lines = {}
  for line in string.gmatch(past or '', '[^\n]+') do lines[#lines + 1] = line end
  lines[#lines + 1] = quoted({
    run.attempt, run.runner, run.started, run.lease_end, run.released and 'handed-over' or 'expired',
  })
  return table.concat(lines, '\n', math.max(1, #lines - LOG_ENTRIES + 1))
end

-- Rules 1, 3, 5 and 6. Answer: the fence of a first attempt, if there is no more to tell; else the outcome, the job's
-- epoch in a cluster, the slots that were marked interrupted, and the record, checkpoint and past attempts of a run.
function ops.claim(runs, slots, slot, token, job, seen,
                   runner, lease, max_attempts, overlap, max_late, keep, history, reason, at, schedule)
  local skip, field = overlap == 'skip', tostring(slot)
  local got = call('HMGET', runs, 'version', 'fence', 'floor', 'count', 'running', field, 'epoch', 'notes')
  check(got[1])
  local notes = got[8] and cjson.decode(got[8]) or {}
  local last, ran = notes.skipped, ranges(notes, tonumber(got[3] or nil))
  if last and last[1] > now + EARLY then last, notes.skipped = nil, nil end -- the clock ran ahead, and was set back
  local refusal = reason == 'catch-up' and last and last[2] == 'overlap' and slot <= last[1] and 'overlap'
    or repeats(notes['local'], slot, at) and 'repeated'
  local count = tonumber(got[4] or 0)
  local run, others, running, is_running = got[6] and known(got[6], slot), {}, without(got[5], field)
  local seen_most = math.min(#running, MOST_RUNNING + 1)
  for i, record in ipairs(seen_most > 0 and call('HMGET', runs, unpack(running, 1, seen_most)) or {}) do
    others[i] = known(record, tonumber(running[i]))
  end

  local held = reason ~= 'manual' and held_up(notes, slot, schedule)
  local outcome, shown = decide(run, others, slots, slot, token, skip, max_attempts, max_late, ran, seen, refusal, held)
  local write, dropped, interrupted = {}, {}, {}
  if outcome == 'won' and not shown then
    shown = {
      slot = slot, status = 'running', attempt = 1, handovers = 0, token = token, runner = runner,
      fence = math.max((got[2] or 0) + 1, now), -- grows also after the server has lost the last one
      lease = lease, lease_end = now + lease, released = false, reason = reason, started = now, ended = null,
      error = null, changed = true,
    }
    if run then -- what is overwritten here never reaches `sound` in _records.py
      if math.min(run.fence, run.lease) < 0 or math.max(run.fence, run.lease) > 2 ^ 53 then
        error('the run of slot ' .. slot .. ' has fence ' .. run.fence .. ' and lease ' .. run.lease, 0)
      end
      shown.attempt, shown.handovers = run.attempt + 1, run.handovers
      shown.reason = run.released and 'hand-over' or 'takeover'
      write[field .. ':past'] = logged(call('HGET', runs, field .. ':past'), run)
    else
      local limit = math.min(TRIM_BATCH, count - #running - history)
      if limit > 0 then dropped = trimmed(slots, running, is_running, limit, keep) end
      for _, old in ipairs(dropped) do note_gone(ran, tonumber(old)) end
      if #dropped > 0 then write.floor, notes.ran = ran[#ran], ran end
      write.count = count + 1 - #dropped
      if last and last[1] == slot then notes.skipped = nil end -- another claim of this slot came earlier
      local latest = notes['local'] and notes['local'][1] or LOWEST
      if at ~= null and (latest < slot or latest > now + EARLY) then notes['local'] = { slot, at } end
      notes.keep = math.max(keep, notes.keep or 0)
      write.notes = quoted(notes)
    end
    write.fence = shown.fence
    for i, other in ipairs(others) do
      if i <= MOST_RUNNING and not live(other) and (skip or (not run and other.slot < slot)) then
        lay_down(other, 'superseded')
        interrupted[#interrupted + 1] = other.slot
      end
    end
    run = shown
  elseif not run and tonumber(got[2] or 0) > 0 and reason ~= 'manual' and (not last or slot > last[1])
    and string.find('overlap superseded late repeated paused', outcome, 1, true) then
    local started = call('ZREVRANGEBYSCORE', slots, now + EARLY, '-inf', 'LIMIT', 0, 1)[1]
    notes.skipped = { slot, outcome, 1 + (last and tonumber(started or 0) < last[1] and last[3] or 0) }
    write.notes = quoted(notes)
  end

  if #others > MOST_RUNNING and #interrupted == 0 then -- else a job that never overlaps could never start again
    for i = 1, MOST_RUNNING do
      if not live(others[i]) then
        lay_down(others[i], 'superseded')
        interrupted[#interrupted + 1] = others[i].slot
      end
    end
  end

  local still, ended = {}, {}
  for i = seen_most + 1, #running do still[#still + 1] = running[i] end -- `unpack` fails at 8,000
  others[#others + 1] = run or nil
  for _, other in ipairs(others) do
    if other.status == 'running' then
      still[#still + 1] = other.slot
    elseif other.changed then
      ended[#ended + 1] = other.slot .. ':checkpoint'
    end
    if other.changed then
      other.changed = nil
      write[other.slot] = quoted(other)
    end
  end
  if shared == 0 and not got[7] then
    got[7] = now .. '-' .. fresh
    write.epoch = got[7]
  end
  if next(write) then -- everything is known. First comes what a full server refuses
    write.running = table.concat(still, ' ')
    if not got[1] then
      write.version = '1'
      if shared > 0 then call('SADD', KEYS[2], job) end
    end
    if outcome == 'won' and not got[6] then call('ZADD', slots, field, field) end
    local flat = {}
    for name, value in pairs(write) do flat[#flat + 1], flat[#flat + 2] = name, value end
    call('HSET', runs, unpack(flat))
    if #ended > 0 then call('HDEL', runs, unpack(ended)) end
    for _, old in ipairs(dropped) do
      call('HDEL', runs, old, old .. ':checkpoint', old .. ':past')
      call('ZREM', slots, old)
    end
  end
  local others_know = shown and (shown.token ~= token or reason == 'manual') -- its slot is theirs too, or they can't
  if others_know and live(shown) then tell_others(runs, shown) end
  if outcome == 'won' and not got[6] and #interrupted == 0 and shared > 0 then return shown.fence end
  local told = { outcome, got[7] or '', interrupted }
  if shown then
    told[4] = quoted(shown)
    told[5], told[6] = unpack(call('HMGET', runs, shown.slot .. ':checkpoint', shown.slot .. ':past'))
  end
  return quoted(told)
end

-- What is read of a run: its record, checkpoint and past attempts.
local function row(runs, slot)
  return call('HMGET', runs, slot, slot .. ':checkpoint', slot .. ':past')
end

local function rows(runs, found)
  check(call('HGET', runs, 'version'))
  local told = {}
  for i, slot in ipairs(found) do told[i] = row(runs, slot) end
  return quoted(told)
end

function ops.get(runs, _, slot)
  return rows(runs, { slot })
end

-- A job at a glance: the rows of its unfinished runs, its notes, how many of the newest have each status, the newest run.
function ops.state(runs, slots, counted)
  local got = call('HMGET', runs, 'running', 'notes')
  for _, slot in ipairs(leases and without(got[1]) or {}) do
    local done, run = pcall(function() return decode(call('HGET', runs, slot), tonumber(slot)) end)
    if done and live(run) then tell_others(runs, run) end
  end
  local found, counts = call('ZREVRANGEBYSCORE', slots, '+inf', '-inf', 'LIMIT', 0, counted), {}
  for _, record in ipairs(#found > 0 and call('HMGET', runs, unpack(found)) or {}) do
    local _, at = string.find(record or '', '"status":"', 1, true) -- plain text is found in half the time
    local status = at and string.match(record, '^%l+', at + 1) or ''
    counts[status] = (counts[status] or 0) + 1
  end
  return '[' .. rows(runs, (without(got[1]))) .. ',' .. quoted(got[2] or '{}') .. ',' .. quoted(counts) .. ','
    .. rows(runs, { found[1] }) .. ']'
end

-- How many runs there are that others were told of, and those that nobody has renewed since that time. What was renewed
-- is looked at again when its lease is over.
function ops.look(_, _, since)
  local found = {}
  for _, member in ipairs(call('ZRANGEBYSCORE', leases, '-inf', now, 'LIMIT', 0, 1000)) do
    local slot, runs = string.match(member, '^(%S+) (.*)$')
    local done, run = pcall(function() return decode(call('HGET', runs, slot), tonumber(slot)) end)
    if not done or run.status ~= 'running' or run.lease_end < now - 10 * TRIM_MARGIN then
      pcall(call, 'ZREM', leases, member)
    elseif live(run) then
      tell_others(runs, run)
    elseif run.lease_end >= since then
      found[#found + 1] = { runs, unpack(row(runs, slot)) }
    end
  end
  return quoted({ #call('ZRANGEBYSCORE', leases, '-inf', '+inf'), found })
end

-- In a cluster, of one job.
function ops.look_at(runs, _, since)
  local slots, found = without(call('HGET', runs, 'running')), {}
  for _, slot in ipairs(slots) do
    local run = decode(call('HGET', runs, slot), tonumber(slot))
    if not live(run) and run.lease_end >= since then found[#found + 1] = { runs, unpack(row(runs, slot)) } end
  end
  return quoted({ #slots, found })
end

function ops.runs(runs, slots, limit)
  return rows(runs, call('ZREVRANGEBYSCORE', slots, '+inf', '-inf', 'LIMIT', 0, limit))
end

-- The highest purged slot becomes the floor, so that no late claim starts a purged run again. With `force` whatever the
-- records hold goes, also a key of another type. A full server lets this through, as what it does first only removes.
-- Answer: how many runs, and whether the job is listed no more.
function ops.purge(runs, slots, force, job)
  if force and not pcall(call, 'HDEL', runs, '') then call('DEL', runs) end
  call('HDEL', runs, '')
  local got = call('HMGET', runs, 'version', 'floor', 'running', 'fence', 'notes')
  check(got[1])
  if force and not pcall(function() return ranges(cjson.decode(got[5]), now) end) then got[5] = false end
  local notes, purged, stays, is_running = got[5] and cjson.decode(got[5]) or {}, {}, without(not force and got[3])
  local ran, fence = ranges(notes, tonumber(got[2] or nil)), tonumber(got[4] or 0) or 0
  if force then call('DEL', slots) end
  for _, field in ipairs(call('HKEYS', runs)) do
    if string.find(field, '^%-?%d+$') and not is_running[field] then
      call('HDEL', runs, field, field .. ':checkpoint', field .. ':past')
      call('ZREM', slots, field)
      purged[#purged + 1] = tonumber(field)
    end
  end
  table.sort(purged)
  if #ran == 0 and #purged > 0 then ran = { LOWEST, purged[1] } end
  for _, slot in ipairs(purged) do note_gone(ran, slot) end
  local unlisted = #stays == 0 and forgettable(fence, ran[#ran], notes)
  if unlisted and notes.keep then
    call('DEL', runs, slots)
    if shared > 0 then pcall(call, 'SREM', KEYS[2], job) end -- which an older ACL line doesn't grant
  elseif #purged > 0 or (force and got[1]) then
    notes.ran = ran
    call('HSET', runs, 'version', '1', 'floor', ran[#ran] or 0, 'count', #stays, 'running', table.concat(stays, ' '),
      'fence', fence, 'notes', quoted(notes))
  end
  return quoted({ #purged, unlisted })
end

-- The namespace's epoch, which begins here if there is none: the first trip ever, or the first since the server lost its
-- data. Whatever a trip writes, it tries that first: so a replica, a full server, or one that can't save refuses the whole
-- before anything is decided, and nothing is sent to replicas if there was an epoch.
function ops.epoch(key, _, writing)
  local epoch = not writes and call('GET', key)
  if not epoch and fresh ~= '' then call('SET', key, now .. '-' .. fresh, 'NX') end
  epoch = epoch or call('GET', key) or ''
  if writing then call('SET', key, epoch) end
  return quoted(epoch)
end

function ops.post(board, _, name, text, keep)
  local before = call('HGET', board, name)
  if text == null and before then text = cjson.decode(before)[2] end
  if text == '' then
    call('HDEL', board, name)
  elseif text ~= null then
    call('HSET', board, name, quoted({ now, text }), '', now)
  end
  local names = keep > 0 and call('HKEYS', board) or {}
  if #names > keep + 1 then
    local notices = {}
    for _, other in ipairs(names) do
      if other ~= '' then notices[#notices + 1] = { cjson.decode(call('HGET', board, other)), other } end
    end
    table.sort(notices, function(a, b) return a[1][1] > b[1][1] or a[1][1] == b[1][1] and a[1][2] > b[1][2] end)
    for i = keep + 1, #notices do
      if notices[i][1][1] < now - YOUNG then call('HDEL', board, notices[i][2]) end
    end
  end
  return before and 1 or 0
end

function ops.board(board, _, since)
  local found, last = {}, call('HGET', board, '')
  for _, name in ipairs(last and tonumber(last) >= since and call('HKEYS', board) or {}) do
    local notice = name ~= '' and cjson.decode(call('HGET', board, name))
    if notice and notice[1] >= since then found[#found + 1] = { name, notice[1], notice[2] } end
  end
  return quoted(found)
end

-- In a cluster: whether the job's node is well.
function ops.ping(runs, _, writing)
  if writing then call('HSET', runs, 'version', '1') end
  return '""'
end

local function forgotten(runs)
  local got = call('HMGET', runs, 'count', 'fence', 'floor', 'notes')
  return (got[1] or '0') == '0' and forgettable(tonumber(got[2]), tonumber(got[3]), cjson.decode(got[4] or '{}'))
end

-- In a cluster all of them, as their own keys are elsewhere. One that can't be read hides no other.
function ops.jobs(jobs)
  local found, tag = {}, string.gsub(KEYS[1], '^leaselib:(.*):epoch$', 'leaselib:{%1:')
  for _, job in ipairs(call('SMEMBERS', jobs)) do
    local name = string.gsub(job, '[^%w_.~-]', function(c) return string.format('%%%02X', string.byte(c)) end)
    local runs = tag .. name .. '}:runs'
    if shared == 0 or select(2, pcall(forgotten, runs)) ~= true then found[#found + 1] = job end
  end
  return quoted(found)
end

local told = { now, shared > 0 and ops.epoch(KEYS[1]) or '""' }
for i, words in ipairs(asked) do
  local key = shared + 2 * i
  local done, answer = pcall(ops[words[1]], KEYS[key - 1], KEYS[key], unpack(words, 2))
  told[i + 2] = done and answer or quoted({ error = type(answer) == 'table' and answer.err or answer })
end
return '[' .. table.concat(told, ',') .. ']'
