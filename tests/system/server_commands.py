"""Templates for the commands and configuration that start application servers."""

from pathlib import Path

GUNICORN = "gunicorn --bind 127.0.0.1:{PORT} --no-control-socket"
UWSGI = "uwsgi --http-socket 127.0.0.1:{PORT} --master --die-on-term --binary-path {python} --module web:app"

APACHE_MODULES = Path("/usr/lib/apache2/modules")
APACHE_CONFIG = """
ServerRoot {folder}
ServerName localhost
Listen 127.0.0.1:{port}
PidFile pid
ErrorLog log
User www-data
Group www-data
LoadModule mpm_event_module {modules}/mod_mpm_event.so
LoadModule authz_core_module {modules}/mod_authz_core.so
LoadModule wsgi_module {modules}/mod_wsgi.so
WSGISocketPrefix {folder}/socket
WSGIDaemonProcess shop home={folder} python-path={folder}
WSGIImportScript {folder}/shop.wsgi process-group=shop application-group=%{{GLOBAL}}
"""
