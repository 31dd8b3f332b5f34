import os
from pathlib import Path

import dj_database_url

BASE_DIR = Path(__file__).resolve().parent.parent
DEBUG = "SECRET_KEY" not in os.environ
SECRET_KEY = os.environ.get("SECRET_KEY", "only for development")
ALLOWED_HOSTS = os.environ.get("ALLOWED_HOSTS", "127.0.0.1,localhost").split(",")
INSTALLED_APPS = ["django.contrib.staticfiles", "leaselib.integrations.django", "reminders"]
ROOT_URLCONF = "website.urls"
STATIC_URL = "static/"
STATIC_ROOT = BASE_DIR / "static"
TIME_ZONE = "UTC"
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"console": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["console"], "level": "INFO"},
}

DATABASES = {"default": dj_database_url.config(default=f"sqlite:///{BASE_DIR}/db.sqlite3")}
if "sqlite" in DATABASES["default"].get("ENGINE", ""):
    DATABASES["default"]["OPTIONS"] = {"transaction_mode": "IMMEDIATE"}  # leaselib also writes to this file.

# cache.clear() empties a whole Redis database, so the cache and the store need different database numbers.
if cache_url := os.environ.get("CACHE_URL"):
    CACHES = {"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": cache_url}}

MAIL_TO = DEFAULT_FROM_EMAIL = os.environ.get("MAIL_TO", "admin@example.com")
EMAIL_HOST = os.environ.get("SMTP_HOST", "")
EMAIL_PORT = int(os.environ.get("SMTP_PORT", "25"))
EMAIL_TIMEOUT = 10
if not EMAIL_HOST:
    EMAIL_BACKEND = "django.core.mail.backends.console.EmailBackend"

LEASELIB = {"TIME_ZONE": TIME_ZONE, "START": os.environ.get("LEASELIB_START", "true")}
if store_url := os.environ.get("LEASELIB_URL"):
    LEASELIB["URL"] = store_url
else:
    LEASELIB["DATABASE"] = "default"
