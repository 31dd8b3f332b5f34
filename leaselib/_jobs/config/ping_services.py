"""The URL forms of the monitoring services that the `ping` option supports.

A *check* is one monitor at such a service. Its URL yields a template for each event that the service supports.
Sentry and Uptime Kuma can be self-hosted, so they are recognized by their path rather than their host.
"""

import hashlib
import re
import unicodedata
from urllib.parse import SplitResult

JOB = "{job}"
"""The placeholder for the job's percent-encoded name."""
SLUG = "{slug}"
"""The placeholder for the job's name as a slug."""
RUN_ID = "{run_id}"
"""The placeholder for a UUID that identifies the run."""

MAX_SLUG_LENGTH = 100
SENTRY_SLUG_LENGTH = 50

_CRONITOR_HOST = re.compile(r"(.+\.)?cronitor\.(link|io)\.?")
_CRONITOR_STATE = re.compile(r"(^|&)state=(run|complete|fail)(&|$)")
_HEALTHCHECKS_HOST = re.compile(r"hc-ping\.com\.?")
_SENTRY_PATH = re.compile(r"/api/[0-9]+/cron/[^/]+(/[^/]+)?/?$")  # /api/PROJECT/cron/SLUG/KEY/
_LONG_SENTRY_SLUG = re.compile(rf"(/api/[0-9]+/cron/[\w-]{{{SENTRY_SLUG_LENGTH}}})[\w-]+")
_UPTIME_KUMA_PATH = re.compile(r"/api/push/[^/]+/?$")  # /api/push/TOKEN


def templates_for(url: SplitResult) -> dict[str, str]:
    """Derive a template for each event from a check's URL. The default is the form of healthchecks.io."""
    if _CRONITOR_HOST.fullmatch(url.hostname or "") or _CRONITOR_STATE.search(url.query):
        states = {"start": "run", "success": "complete", "failed": "fail"}
        return {event: _with_query(url, state=state, series=RUN_ID) for event, state in states.items()}
    if _UPTIME_KUMA_PATH.search(url.path):  # It has no start signal, and treats every other status as down.
        return {"success": _with_query(url, status="up"), "failed": _with_query(url, status="down", msg="failed")}
    url = _with_slug(url)
    if _SENTRY_PATH.search(url.path):
        statuses = {"start": "in_progress", "success": "ok", "failed": "error"}
        return {event: _with_query(url, status=status, check_in_id=RUN_ID) for event, status in statuses.items()}
    path = url.path.rstrip("/")
    suffixes = {"start": "/start", "success": "", "failed": "/fail"}
    return {event: _with_query(url._replace(path=path + suffix), rid=RUN_ID) for event, suffix in suffixes.items()}


def explicit_template(url: SplitResult) -> str:
    """Return the template for a URL that was given for one event. It changes only if the service requires a slug."""
    if _HEALTHCHECKS_HOST.fullmatch(url.hostname or "") or _SENTRY_PATH.search(url.path):
        url = _with_slug(url)
    return url.geturl()


def slugify(job: str) -> str:
    """Reduce a name to lowercase ASCII letters, digits, hyphens and underscores. A valid slug is returned unchanged."""
    unaccented = "".join(char for char in unicodedata.normalize("NFKD", job) if not unicodedata.combining(char))
    slug = "-".join(re.findall("[a-z0-9_-]+", unaccented.lower()))
    loses_letters = any(char.isalnum() and not char.isascii() for char in unaccented)
    if slug and len(slug) <= MAX_SLUG_LENGTH and not loses_letters:
        return slug
    # The slug is empty, too long or lacks some letters, so append a hash to keep different names apart. The result has
    # at most 49 characters, which also fits Sentry's limit.
    digest = hashlib.sha256(job.encode(errors="surrogatepass")).hexdigest()[:8]
    return f"{slug[:40]}-{digest}".lstrip("-")


def as_service_reads(url: str) -> str:
    """Shorten a long Sentry slug in a URL to the part that Sentry reads. Return any other URL unchanged."""
    return _LONG_SENTRY_SLUG.sub(r"\1", url)


def _with_slug(url: SplitResult) -> SplitResult:
    return url._replace(path=url.path.replace(JOB, SLUG))


def _with_query(url: SplitResult, **parameters: str) -> str:
    """Set query parameters, and leave the others exactly as they were written."""
    kept = []
    for pair in url.query.split("&"):
        name = pair.partition("=")[0]
        if pair and name not in parameters:
            kept.append(pair)
    added = [f"{name}={value}" for name, value in parameters.items()]
    return url._replace(query="&".join([*kept, *added])).geturl()
