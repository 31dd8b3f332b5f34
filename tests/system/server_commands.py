"""Templates for the commands and configuration that start application servers."""

import importlib.util
import sys
from pathlib import Path

from tests.support.programs import skip_missing

GUNICORN = "gunicorn --bind 127.0.0.1:{PORT} --no-control-socket"
UWSGI = "uwsgi --http-socket 127.0.0.1:{PORT} --master --die-on-term --binary-path {python} --module web:app"

_APACHE_CONFIG = """
ServerRoot {folder}
ServerName localhost
Listen 127.0.0.1:{port}
PidFile pid
ErrorLog log
User www-data
Group www-data
LoadModule mpm_event_module /usr/lib/apache2/modules/mod_mpm_event.so
LoadModule authz_core_module /usr/lib/apache2/modules/mod_authz_core.so
LoadModule wsgi_module {mod_wsgi}
WSGIPythonHome {python_home}
WSGISocketPrefix {folder}/socket
WSGIDaemonProcess shop home={folder} python-path={folder}
WSGIImportScript {folder}/shop.wsgi process-group=shop application-group=%{{GLOBAL}}
"""


def apache_config(folder, port):
    """Return Apache's configuration. Skip the test unless mod_wsgi was built for this Python."""
    package = importlib.util.find_spec("mod_wsgi")
    if package is None:
        skip_missing("mod_wsgi")
    (module,) = Path(package.origin).parent.glob("server/mod_wsgi*.so")
    return _APACHE_CONFIG.format(folder=folder, port=port, mod_wsgi=module, python_home=sys.base_prefix)
