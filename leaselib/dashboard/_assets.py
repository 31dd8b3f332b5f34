"""Serve the files in `static/`. Their URLs contain a content hash, so browsers may cache them indefinitely."""

import hashlib
from http import HTTPStatus
from importlib import resources

from leaselib.dashboard._http import Request, Response

CONTENT_TYPES = {
    "style.css": "text/css",
    "live.js": "text/javascript",
    "timezone.js": "text/javascript",
    "icon.svg": "image/svg+xml",
}
_CONTENTS = {name: (resources.files("leaselib.dashboard") / "static" / name).read_bytes() for name in CONTENT_TYPES}
_CONTENT_HASH = hashlib.sha256(b"".join(_CONTENTS.values())).hexdigest()[:12]


def asset_url(name: str) -> str:
    return f"{name}?{_CONTENT_HASH}"


def serve_asset(request: Request) -> Response:
    headers = {
        "Content-Type": f"{CONTENT_TYPES[request.route]}; charset=utf-8",
        "Cache-Control": "public, max-age=31536000, immutable" if _CONTENT_HASH in request.query else "no-cache",
    }
    return Response(HTTPStatus.OK, _CONTENTS[request.route], headers)
