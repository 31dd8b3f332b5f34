"""Imitate Redis-compatible services by rewriting the commands sent to a local server."""

import socket
import socketserver
import threading
from contextlib import contextmanager, suppress

import redis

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


def prepend_lua(prefix):
    """Return a rewrite function that adds Lua code to the start of every script."""

    def rewrite(command):
        if command[0] != b"EVAL":
            return command
        return [b"EVAL", prefix.encode() + command[1], *command[2:]]

    return rewrite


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
                with suppress(OSError):
                    while command := _read_command(self.rfile):
                        upstream.sendall(b"".join(redis.Connection().pack_command(*rewrite(command))))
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
