"""Certificates and TLS endpoints for the Redis tests."""

import contextlib
import select
import socket
import ssl
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

from tests.support.programs import require_program
from tests.support.servers.ports import free_port
from tests.support.servers.redis_servers import RedisServer, programs


class TlsProxy:
    """Terminates TLS in front of a plain server. Usable as a context manager.

    One thread forwards both directions of a connection, because TLS sockets are not thread-safe.
    """

    def __init__(self, target: int, context: ssl.SSLContext) -> None:
        self._target = target
        self._context = context
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = int(self._listener.getsockname()[1])
        self._closing = threading.Event()
        self._threads = [threading.Thread(target=self._accept, name="tls-accept", daemon=True)]
        self._threads[0].start()

    def __enter__(self) -> TlsProxy:
        return self

    def __exit__(self, *_: object) -> None:
        self._closing.set()
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        for thread in self._threads:
            thread.join(5)

    def _accept(self) -> None:
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:
                return
            thread = threading.Thread(target=self._forward, args=(client,), name="tls-pass", daemon=True)
            self._threads.append(thread)
            thread.start()

    def _forward(self, plain: socket.socket) -> None:
        plain.settimeout(5)
        with (
            contextlib.suppress(OSError),
            socket.create_connection(("127.0.0.1", self._target)) as server,
            self._context.wrap_socket(plain, server_side=True) as client,
        ):
            while not self._closing.is_set():
                ready = [client] if client.pending() else select.select([client, server], [], [], 0.2)[0]
                for source in ready:
                    data = source.recv(65536)
                    if not data:
                        return
                    (server if source is client else client).sendall(data)


class Certificates:
    """A temporary certificate authority, created with openssl."""

    def __init__(self, folder: Path, extension: str = "keyUsage=critical,keyCertSign,cRLSign") -> None:
        self.folder = folder
        self.authority = folder / "ca.pem"
        self._openssl("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2",
                      "-subj", "/CN=leaselib test authority", "-addext", extension,
                      "-keyout", "ca.key", "-out", "ca.pem")  # fmt: skip

    def issue(self, name: str, subject: str, *, days: int = 2) -> tuple[Path, Path]:
        """Return the certificate and key files for a subject such as `IP:127.0.0.1`."""
        (self.folder / f"{name}.ext").write_text(
            f"subjectAltName={subject}\nauthorityKeyIdentifier=keyid\nsubjectKeyIdentifier=hash\n"
        )
        self._openssl("req", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", f"/CN={name}",
                      "-keyout", f"{name}.key", "-out", f"{name}.csr")  # fmt: skip
        self._openssl("x509", "-req", "-in", f"{name}.csr", "-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial",
                      "-days", str(days), "-extfile", f"{name}.ext", "-out", f"{name}.pem")  # fmt: skip
        return self.folder / f"{name}.pem", self.folder / f"{name}.key"

    def _openssl(self, *arguments: str) -> None:
        openssl = require_program("openssl")
        result = subprocess.run([openssl, *arguments], cwd=self.folder, capture_output=True, text=True, check=False)
        assert result.returncode == 0, result.stderr[-1500:]


@contextlib.contextmanager
def tls_server(certificate: Path, key: Path, authority: Path) -> Iterator[tuple[RedisServer, int]]:
    """Yield a server and its TLS port. Use a TlsProxy if no installed server supports TLS."""
    options = {"tls-cert-file": str(certificate), "tls-key-file": str(key), "tls-ca-cert-file": str(authority)}
    with contextlib.ExitStack() as started:
        for found in programs():
            port = free_port()
            settings = {**options, "tls-port": str(port), "tls-auth-clients": "no"}
            try:
                server = started.enter_context(RedisServer(settings, program=found))
            except AssertionError:  # This executable was built without TLS.
                continue
            break
        else:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate, key)
            server = started.enter_context(RedisServer())
            port = started.enter_context(TlsProxy(server.port, context)).port
        yield server, port
