-- Writing the indexes. Each is a sorted set of job names, scored by time.
--
-- `due` is the exception. A script cannot declare the key of a handler that it has yet to read, so all handlers share
-- one set. Its scores are 0, and its members sort by handler, time and job.
--
-- The hash `entries` holds each job's current entries, so that a write touches only the ones that change.

local DUE_TIME_FORMAT = '%015.0f'

local function due_prefix(handler, time)
  return encode(handler) .. string.format(DUE_TIME_FORMAT, time - MIN_TIME_MS)
end

local function job_name(runs_key)
  local encoded = string.match(runs_key, ':([^:]*)}:runs$')
  return (string.gsub(encoded, '%%(%x%x)', function(hex) return string.char(tonumber(hex, 16)) end))
end

-- Malformed entries count as missing, so that the next write replaces them.
local function load_indexed(name)
  local text = call('HGET', index_keys.entries, name)
  local entries = text and try(decode, text)
  return type(entries) == 'table' and entries or {}
end

local function add_entry(index, name, entries)
  if index == 'due' then
    call('ZADD', index_keys.due, '0', due_prefix(entries.handler, entries.due) .. name)
    return
  end
  if index == 'listed' then call('SADD', job_set_key, name) end
  call('ZADD', index_keys[index], entries[index], name)
end

local function remove_entry(index, name, entries)
  call('ZREM', index_keys[index], index == 'due' and due_prefix(entries.handler, entries.due) .. name or name)
end

-- Replace a job's entries. With `rewrite`, also restore those that should be there already.
local function write_entries(name, old, new, rewrite)
  local due_moved = old.due ~= new.due or old.handler ~= new.handler
  local changed = rewrite
  for index, time in pairs(new) do
    if index_keys[index] and (rewrite or time ~= old[index] or (index == 'due' and due_moved)) then
      add_entry(index, name, new)
      changed = true
    end
  end
  local outdated = {}
  for index in pairs(old) do
    if index_keys[index] and (not new[index] or (index == 'due' and due_moved)) then outdated[#outdated + 1] = index end
  end
  if not changed and #outdated == 0 then return end

  if next(new) then
    call('HSET', index_keys.entries, name, encode(new))
  else
    call('HDEL', index_keys.entries, name)
  end
  for _, index in ipairs(outdated) do remove_entry(index, name, old) end
  if not new.listed and (rewrite or old.listed or not old.all) then
    try(call, 'SREM', job_set_key, name) -- Older ACLs do not grant SREM.
  end
end

-- Index a job that is about to be written. A shard cannot reach the indexes, so its client updates them instead.
local function update_indexes(runs_key, job, unsaved, rewrite)
  if sharded then return end
  local name = job_name(runs_key)
  write_entries(name, load_indexed(name), job_entries(runs_key, job, unsaved), rewrite)
end

local function reindex_job(runs_key, rewrite)
  update_indexes(runs_key, load_job(runs_key), {}, rewrite)
  return 1
end

function operations.reindex_job(runs_key)
  return reindex_job(runs_key, true)
end
