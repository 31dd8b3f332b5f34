import email
import email.policy
import socketserver
import threading
import time

import pytest

from tests.support.hosts.web import Project


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


@pytest.fixture
def load_example(tmp_path, monkeypatch):
    """A function that executes an example up to `run_forever()` in an empty directory, and returns its globals."""
    monkeypatch.chdir(tmp_path)

    def load(block, **overrides):
        namespace = {"__name__": "example", **overrides}
        exec(block.replace("scheduler.run_forever()", "pass"), namespace)
        return namespace

    return load


class SlowMailHandler(socketserver.StreamRequestHandler):
    """An SMTP server whose greeting takes longer than `stop()` waits for ordinary listeners."""

    def handle(self):
        time.sleep(3)
        self.wfile.write(b"220 ready\r\n")
        for command in self.rfile:
            if command.upper() == b"DATA\r\n":
                self.wfile.write(b"354 continue\r\n")
                data = b"".join(iter(self.rfile.readline, b".\r\n"))
                self.server.messages.append(email.message_from_bytes(data, policy=email.policy.default))
            self.wfile.write(b"221 bye\r\n" if command.upper() == b"QUIT\r\n" else b"250 ok\r\n")


@pytest.fixture
def mail_server():
    with socketserver.TCPServer(("127.0.0.1", 0), SlowMailHandler) as server:
        server.messages = []
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield server
        server.shutdown()
        thread.join()
