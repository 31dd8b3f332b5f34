"""Say why the store is unavailable, without quoting its error.

A store's error can name hosts and users. The error of a custom store or a credential provider may even contain a
password. So the page shows only the sentences below, and the error itself goes to the log.
"""

from __future__ import annotations

import re

from leaselib.errors import StoreError

# The first match applies. The patterns are whole phrases, because errors also contain host names and general advice.
_CAUSES = {
    "credential_provider failed|the password function": "The function that provides its password has failed.",
    "rejected the username|authentication failed|no password supplied": "It rejected the user name or the password.",
    "denied permission|permission denied for|no pg_hba": "The store's user lacks a permission.",
    "certificate.verif|does not match host name": "Its TLS certificate could not be verified.",
    '(database|role) ".*" does not exist|no such database': "The database or the user in its URL does not exist.",
    "is starting up|is shutting down|administrator command|is loading the dataset": "It is starting or shutting down.",
    "too many (clients|connections)|max number of clients|connection slots": "It has too many connections.",
    "disk is full|no space left|server is full": "It is out of disk space or memory.",
    "image is malformed|is not a database": "Its file is damaged, or is not a SQLite database.",
    "unable to open|readonly database": "Its file cannot be opened or written.",
    "connection refused|actively refused": "The connection was refused, so its server is probably not running.",
    "not known|name resolution|(translate|resolve) host|getaddrinfo": "Its host name cannot be resolved.",
    "no route to|is unreachable": "Its host cannot be reached.",
    "closed by server|closed the connection|reset by peer|broken pipe": "It closed the connection.",
    "timed out|timeout ?(error|expired|reading|connecting)|no (response|reply)|not (respond|connect) within": (
        "It does not respond in time."
    ),
}


def describe_cause(error: StoreError) -> str:
    """Return the cause of an outage, if it is a common one, and where to read more."""
    if error.locked:
        return "Another transaction holds a lock on it. The server log has the details."
    for pattern, cause in _CAUSES.items():
        if re.search(pattern, str(error), re.IGNORECASE):
            return f"{cause} The server log has the details."
    return "The server log has the cause."
