"""Parse the URL parameters that redis-py defines. This module does not need redis-py."""

import math
import os
import re
from collections.abc import Callable, Mapping
from typing import Any

_FALSE = ("0", "f", "false", "n", "no", "off")


class InvalidURLError(Exception):
    """The message completes a sentence whose subject is the URL."""


def _flag(text: str) -> bool:
    return text.lower() not in _FALSE  # As in redis-py, any other value is true.


def _seconds(text: str) -> float:
    try:
        seconds = float(text)
    except ValueError:
        seconds = math.nan
    if not seconds >= 0:
        raise ValueError("Use a number of seconds")
    return seconds


def _timeout(text: str) -> float:
    if seconds := _seconds(text):
        return seconds
    raise ValueError("Use a positive number of seconds")


def _positive_int(text: str) -> int:
    if re.fullmatch("[1-9][0-9]{0,8}", text) is None:
        raise ValueError("Use a positive whole number")
    return int(text)


def _client_name(text: str) -> str:
    if re.fullmatch("[!-~]+", text) is None:
        raise ValueError("Use printable ASCII characters without spaces")
    return text


def _cert_reqs(text: str) -> str:
    level = text.lower().removeprefix("cert_")  # Celery's URLs use the names of the ssl module, such as CERT_NONE.
    if level not in ("none", "optional", "required"):
        raise ValueError("Use none, optional or required")
    return level


def _tls_version(text: str) -> Any:
    import ssl

    versions = {str(version.value): version for version in ssl.TLSVersion} | dict(ssl.TLSVersion.__members__)
    if text not in versions:
        raise ValueError("Use 771 for TLS 1.2 or 772 for TLS 1.3")
    return versions[text]


def _verify_flags(text: str) -> list[Any]:
    import ssl

    names = re.findall(r"\w+", text)
    if not names or set(names) - set(ssl.VerifyFlags.__members__):
        raise ValueError("List members of ssl.VerifyFlags, such as VERIFY_X509_STRICT")
    return [ssl.VerifyFlags[name] for name in names]


_Parsers = Mapping[str, Callable[[str], Any]]

_SOCKET_PARSERS: _Parsers = {
    "socket_timeout": _timeout,
    "socket_connect_timeout": _timeout,
    "socket_keepalive": _flag,
    "socket_read_size": _positive_int,
}
_SERVER_PARSERS: _Parsers = {"client_name": _client_name, "health_check_interval": _seconds}
_TLS_PATHS = ("ssl_ca_certs", "ssl_ca_path", "ssl_certfile", "ssl_keyfile")
_TLS_PARSERS: _Parsers = {
    **dict.fromkeys((*_TLS_PATHS, "ssl_ca_data", "ssl_password", "ssl_ciphers"), str),
    "ssl_cert_reqs": _cert_reqs,
    "ssl_check_hostname": _flag,
    "ssl_min_version": _tls_version,
    "ssl_include_verify_flags": _verify_flags,
    "ssl_exclude_verify_flags": _verify_flags,
    "ssl_validate_ocsp": _flag,
    "ssl_validate_ocsp_stapled": _flag,
}
# These configure an application's own client. They are accepted so that it can share its URL with leaselib.
_IGNORED = (
    "decode_responses",
    "encoding",
    "encoding_errors",
    "legacy_responses",
    "lib_name",
    "lib_version",
    "protocol",
    "retry_on_error",
    "retry_on_timeout",
    "timeout",
)

PARAMETERS = (*_SOCKET_PARSERS, *_SERVER_PARSERS, *_IGNORED)
TLS_PARAMETERS = tuple(_TLS_PARSERS)


def transport_options(query: Mapping[str, str], *, tls: bool) -> dict[str, Any]:
    """Return the connection arguments that apply to both data servers and sentinels."""
    options = _parse(query, _SOCKET_PARSERS)
    return options | _tls_options(query) if tls else options


def server_options(query: Mapping[str, str]) -> dict[str, Any]:
    """Return the connection arguments that apply only to data servers."""
    return _parse(query, _SERVER_PARSERS)


def _tls_options(query: Mapping[str, str]) -> dict[str, Any]:
    for name in _TLS_PATHS:
        if name in query and ("\0" in query[name] or not os.access(query[name], os.R_OK)):
            raise InvalidURLError(f"sets {name} to a file that cannot be read. Check its path and permissions.")
    options = {"ssl_cert_reqs": "required", "ssl_check_hostname": True, **_parse(query, _TLS_PARSERS)}
    if options["ssl_cert_reqs"] == "none":
        options["ssl_check_hostname"] = False
    return options


def _parse(query: Mapping[str, str], parsers: _Parsers) -> dict[str, Any]:
    options = {}
    for name, parse in parsers.items():
        if query.get(name):  # As in redis-py, an empty value selects the default.
            try:
                options[name] = parse(query[name])
            except ValueError as advice:
                raise InvalidURLError(f"has an invalid {name}. {advice}.") from None
    return options
