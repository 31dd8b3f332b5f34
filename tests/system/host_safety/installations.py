"""Install a site for the hosts that cannot use the tests' Python environment: mod_wsgi and PyInstaller."""

import contextlib
import importlib.util
import os
import shutil
import tempfile
from pathlib import Path

from tests.support.programs import require_program, require_shared_python
from tests.system.host_safety.site import Site
from tests.system.server_commands import apache_config


@contextlib.contextmanager
def apache_site(style, daemon_options="", **site_options):
    """Yield a site and the command that serves it. Apache has its own user, so it needs its own copies."""
    packages = "django asgiref sqlparse" if style == "django" else "flask werkzeug jinja2 markupsafe itsdangerous"
    with tempfile.TemporaryDirectory() as name:
        site = Site(Path(name), style, **site_options)
        specs = map(importlib.util.find_spec, ["tenacity", "blinker", "click", *packages.split()])
        for source in (site.checkout / "leaselib", *(Path(spec.origin).parent for spec in specs)):
            shutil.copytree(source, site.folder / source.name, ignore=shutil.ignore_patterns("docs", "*.po"))
        (site.folder / "shop.wsgi").write_text("from web import app as application")
        config = apache_config(name, site.port).replace(
            "WSGIDaemonProcess shop", f"WSGIDaemonProcess shop {daemon_options}"
        )
        config = config.replace("WSGIImportScript", "WSGIScriptAlias /")  # The manual's way to load before a request.
        (site.folder / "config").write_text(config)
        for path in (site.folder, site.folder / "facts"):
            if os.getuid() == 0:
                shutil.chown(path, "www-data")
        site.environment.update(PATH=os.defpath, PYTHONPATH=name)
        yield site, f"{require_program('apache2')} -f {name}/config -DFOREGROUND"


def bundle(site):
    """Build `dist/single/single` in the site's folder."""
    require_shared_python()
    unused = [f"--exclude-module={name}" for name in ("django", "redis", "psycopg", "sqlalchemy", "rich", "alembic")]
    site.run_without_jobs("-m", "PyInstaller", "--log-level=ERROR", f"--paths={site.checkout}", *unused, "single.py")
