"""Serve a dashboard and open it in Chromium. Set LEASELIB_TEST_CHROMIUM if the browser is not on PATH."""

import os
import shutil
import threading
from contextlib import closing, contextmanager
from socketserver import ThreadingMixIn
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer, make_server

from tests.support.operators.dashboards import dashboard
from tests.support.programs import skip_missing
from tests.support.servers.ports import free_port

DESKTOP = {"width": 1200, "height": 800}
PHONE = {"width": 390, "height": 800}


class _ThreadingServer(ThreadingMixIn, WSGIServer):
    daemon_threads = True


class _SilentHandler(WSGIRequestHandler):
    def log_message(self, *_):
        pass


@contextmanager
def serve_dashboard(store, authorize=None, **options):
    """Serve a dashboard on a loopback port and yield its URL."""
    app = dashboard(store, authorize=authorize, **options)
    with make_server("127.0.0.1", free_port(), app, _ThreadingServer, _SilentHandler) as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05})
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/"
        finally:
            server.shutdown()
            thread.join()


@contextmanager
def launch_browser():
    from playwright.sync_api import sync_playwright

    names = [os.environ.get("LEASELIB_TEST_CHROMIUM"), "chromium", "chromium-browser", "google-chrome"]
    paths = [path for name in names if name and (path := shutil.which(name))]
    if not paths:
        skip_missing("chromium")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=paths[0], args=["--disable-quic", "--disable-gpu"])
        with closing(browser):
            yield browser


@contextmanager
def open_page(browser, **options):
    """Yield a new page. Fail on script errors, dialogs and violations of the content security policy."""
    problems = []
    console = []
    with closing(browser.new_context(viewport=DESKTOP, **options)) as context:
        page = context.new_page()
        page.on("pageerror", lambda error: problems.append(str(error)))
        page.on("dialog", lambda dialog: problems.append(dialog.message))
        page.on("console", lambda message: console.append(message.text))
        yield page
    problems += [text for text in console if "Content Security Policy" in text]
    assert not problems, problems


def expect(locator):
    """Call Playwright's `expect`. The late import lets pytest collect browser tests without Playwright."""
    from playwright import sync_api

    return sync_api.expect(locator)
