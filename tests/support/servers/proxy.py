"""A TCP proxy that injects network faults. Tests may change its settings while data is flowing."""

import contextlib
import functools
import socket
import struct
import threading
from collections.abc import Callable

LINGER_RESET = struct.pack("ii", 1, 0)
"""The SO_LINGER value that makes close() send a TCP reset."""


class Proxy:
    """Forwards connections from a loopback port to `target`. Usable as a context manager.

    Attributes:
        port: The listening port.
        requests: The direction from the client to the server.
        answers: The direction from the server to the client.
        accepted: The number of connections so far.
    """

    def __init__(self, target: tuple[str, int]) -> None:
        self.target = target
        self.requests = Direction()
        self.answers = Direction()
        self.accepted = 0
        self._lock = threading.Lock()
        self._refusing = False
        self._pairs: set[tuple[socket.socket, socket.socket]] = set()
        self._unanswered: set[socket.socket] = set()
        self._current = threading.local()  # `sink` is the socket to which a forwarding thread writes.
        self._threads: list[threading.Thread] = []
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = int(self._listener.getsockname()[1])
        self._start(self._accept, "accept")

    def __enter__(self) -> Proxy:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def drop_answer(self, number: int = 1) -> None:
        """Close the connection instead of forwarding the server's n-th next piece. The request still takes effect."""
        self.answers.cut_at_piece(number)

    def drop_answer_to_this_request(self) -> None:
        """Act like `drop_answer`, but on no other connection. Call this from `requests.rewrite`."""
        self._unanswered.add(self._current.sink)

    def hold(self) -> None:
        """Stop forwarding in both directions, but keep connections open."""
        self.requests.hold()
        self.answers.hold()

    def go_on(self) -> None:
        """Resume forwarding, starting with the data that was held."""
        self.requests.go_on()
        self.answers.go_on()

    def refuse(self, refusing: bool = True) -> None:
        """Reset existing connections and close new ones at once. Pass False to accept connections again."""
        self._refusing = refusing
        if refusing:
            self.reset_all()

    def reset_all(self) -> None:
        """Reset every connection on both sides."""
        with self._lock:
            pairs = list(self._pairs)
        for pair in pairs:
            for sock in pair:
                with contextlib.suppress(OSError):
                    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, LINGER_RESET)
            _shut_down(*pair)

    def close(self) -> None:
        """Close all sockets and join the threads."""
        self.refuse()
        self.requests.end()
        self.answers.end()
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        for thread in self._threads:
            thread.join(5)
            assert not thread.is_alive(), f"the proxy's thread {thread.name} did not end"

    def _start(self, work: Callable[[], None], name: str) -> None:
        thread = threading.Thread(target=work, name=f"proxy-{name}", daemon=True)
        self._threads.append(thread)
        thread.start()

    def _accept(self) -> None:
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:
                return
            try:
                if self._refusing:
                    raise ConnectionRefusedError
                server = socket.create_connection(self.target, timeout=5)
            except OSError:
                client.close()
                continue
            for sock in (client, server):
                sock.settimeout(None)
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with self._lock:
                self.accepted += 1
                self._pairs.add((client, server))
            forward = functools.partial(self._forward, (client, server))
            self._start(functools.partial(forward, client, server, self.requests), "requests")
            self._start(functools.partial(forward, server, client, self.answers), "answers")

    def _forward(
        self,
        pair: tuple[socket.socket, socket.socket],
        source: socket.socket,
        sink: socket.socket,
        direction: Direction,
    ) -> None:
        self._current.sink = sink
        with contextlib.suppress(OSError):
            while True:
                data = source.recv(65536)
                if not data or source in self._unanswered or not direction.send(data, sink):
                    break
        _shut_down(*pair)
        with self._lock:
            first_to_exit = pair in self._pairs
            self._pairs.discard(pair)
        if not first_to_exit:  # The last of the two threads closes the sockets.
            for sock in pair:
                sock.close()


class Direction:
    """The faults applied to one direction of every connection. A piece is the data of one recv() call.

    Attributes:
        delay: Seconds to wait before forwarding each piece.
        slice_size: If nonzero, forward pieces in slices of this many bytes.
        slice_pause: Seconds to wait after each slice.
        passed: The number of bytes forwarded.
        rewrite: A function that transforms each piece without changing its length.
    """

    def __init__(self) -> None:
        self.delay = 0.0
        self.slice_size = 0
        self.slice_pause = 0.0
        self.passed = 0
        self.rewrite: Callable[[bytes], bytes] | None = None
        self._open = threading.Event()
        self._open.set()
        self._ended = threading.Event()
        self._lock = threading.Lock()
        self._bytes_left: int | None = None
        self._pieces_left: int | None = None

    def hold(self) -> None:
        """Stop forwarding."""
        self._open.clear()

    def go_on(self) -> None:
        """Resume forwarding."""
        self._open.set()

    def end(self) -> None:
        """Stop forwarding permanently and wake all waiting threads."""
        self._ended.set()
        self._open.set()

    def cut_after(self, count: int) -> None:
        """Close one connection after `count` more bytes."""
        with self._lock:
            self._bytes_left = count

    def cut_at_piece(self, number: int) -> None:
        """Close one connection instead of forwarding the n-th next piece."""
        with self._lock:
            self._pieces_left = number

    def send(self, data: bytes, sink: socket.socket) -> bool:
        """Forward a piece. Return False if the connection must be closed."""
        with self._lock:
            if self._pieces_left is not None:
                self._pieces_left -= 1
                if self._pieces_left == 0:
                    self._pieces_left = None
                    return False
            allowed = len(data) if self._bytes_left is None else min(len(data), self._bytes_left)
            stays_open = self._bytes_left is None or self._bytes_left > len(data)
            if self._bytes_left is not None:
                self._bytes_left = self._bytes_left - allowed if stays_open else None
        if self.delay:
            self._ended.wait(self.delay)
        self._open.wait()
        if self._ended.is_set():
            return False
        data = data if self.rewrite is None else self.rewrite(data)
        size = self.slice_size or max(1, allowed)
        for start in range(0, allowed, size):
            piece = data[start : min(start + size, allowed)]
            self.passed += len(piece)  # Count first, because the receiver may read the counter immediately.
            sink.sendall(piece)
            if self.slice_size:
                self._ended.wait(self.slice_pause)
        return stays_open


def _shut_down(*socks: socket.socket) -> None:
    for sock in socks:
        with contextlib.suppress(OSError):
            sock.shutdown(socket.SHUT_RDWR)
