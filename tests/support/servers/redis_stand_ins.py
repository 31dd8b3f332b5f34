"""Imitate Redis-compatible services by rewriting the commands sent to a local server."""

import hashlib
import socket
import socketserver
import threading
from contextlib import contextmanager, suppress
from unittest import mock

import redis

from leaselib.stores.redis import _script

REQUIRE_DECLARED_KEYS = """
local real, declared = redis, {}
for _, key in ipairs(KEYS) do declared[key] = true end
local redis = { call = function(...)
  local _, key = ...
  if key and not declared[key] then
    real.call('SADD', 'undeclared', key)
    error('script tried accessing undeclared key', 0)
  end
  return real.call(...)
end }
"""

_REPLACE_JSON = """
local json, null, type = cjson, cjson.null, type
local function map(value, convert)
  if type(value) ~= 'table' then return value end
  local copy = {}
  for key, item in pairs(value) do copy[key] = map(item, convert) end
  return convert(copy, value)
end
"""
NULL_MEMBERS_ARE_DROPPED = f"""{_REPLACE_JSON}
local function drop(copy)
  for key, item in pairs(copy) do
    if item == json.null and type(key) == 'string' then copy[key] = nil end
  end
  return copy
end
local cjson = {{ null = json.null }}
function cjson.decode(text) return map(json.decode(text), drop) end
function cjson.encode(value) return json.encode(map(value, drop)) end
"""
"""Objects lose their null members, but `cjson.null` exists."""
NULL_IS_NIL = f"""{_REPLACE_JSON}
local function to_holes(value)
  if type(value) ~= 'table' then return value end
  if #value > 0 then setmetatable(value, {{ length = #value }}) end
  for key, item in pairs(value) do
    if item == null then value[key] = nil elseif type(item) == 'table' then to_holes(item) end
  end
  return value
end
local function fill_holes(copy, original)
  local decoded = getmetatable(original)
  for i = 1, math.max(decoded and decoded.length or 0, table.maxn(original)) do
    if copy[i] == nil then copy[i] = json.null end
  end
  return copy
end
local cjson = {{}}
function cjson.decode(text) return to_holes(json.decode(text)) end
function cjson.encode(value) return json.encode(map(value, fill_holes)) end
"""
"""There is no `cjson.null`. Objects lose their null members, and arrays have holes until they are encoded again."""
ARRAYS_LOSE_NULLS = f"""{_REPLACE_JSON}
local function compact(copy)
  for i = #copy, 1, -1 do
    if copy[i] == json.null then table.remove(copy, i) end
  end
  return copy
end
local cjson = {{ encode = json.encode }}
function cjson.decode(text) return map(json.decode(text), compact) end
"""


def replace_in_scripts(name, lua="error('This Redis command is not allowed from script', 0)"):
    """Return a rewrite function after which scripts execute a Lua statement in place of one command."""
    return prepend_lua(f"""
    local real = redis
    local redis = {{ call = function(name, ...)
      if name == '{name}' then {lua} end
      return real.call(name, ...)
    end }}
    """)


def prepend_lua(prefix):
    """Return a rewrite function that adds Lua code to the start of every script."""

    def rewrite(command):
        if command[0] != b"EVAL":
            return command
        return [b"EVAL", prefix.encode() + command[1], *command[2:]]

    return rewrite


def script_prefix(prefix):
    """Return a context manager that does what `prepend_lua` does, for this process and without the cost of a proxy."""
    text = prefix.encode() + _script.text_and_digest()[0]
    digest = hashlib.sha1(text, usedforsecurity=False).hexdigest().encode()
    return mock.patch.object(_script, "text_and_digest", return_value=(text, digest))


def refuse_command(name, message):
    """Return a rewrite function that makes one command fail."""

    def rewrite(command):
        if command[0] != name.encode():
            return command
        return [b"EVAL", b"return redis.error_reply(ARGV[1])", b"0", message.encode()]

    return rewrite


@contextmanager
def command_filter(server, rewrite):
    """Yield the address of a proxy that passes each command through `rewrite`."""

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            with socket.create_connection(("127.0.0.1", server.port)) as upstream:
                replies = threading.Thread(target=_copy, args=(upstream, self.request), daemon=True)
                replies.start()
                for connection in (upstream, self.request):
                    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                pack = redis.Connection().pack_command
                with suppress(OSError):
                    while command := _read_command(self.rfile):
                        upstream.sendall(b"".join(pack(*rewrite(command))))
                    upstream.shutdown(socket.SHUT_RDWR)
                replies.join()

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as proxy:
        proxy.daemon_threads = True
        threading.Thread(target=proxy.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield f"127.0.0.1:{proxy.server_address[1]}"
        finally:
            proxy.shutdown()


def _read_command(stream):
    header = stream.readline()
    command = []
    for _ in range(int(header[1:] or 0)):
        length = int(stream.readline()[1:])
        command.append(stream.read(length))
        stream.readline()
    return command


def _copy(source, destination):
    with suppress(OSError):
        while data := source.recv(65536):
            destination.sendall(data)
