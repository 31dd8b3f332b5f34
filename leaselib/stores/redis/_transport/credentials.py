"""Obtain the credentials for a new connection from a redis-py `CredentialProvider`."""

import redis
from redis.credentials import UsernamePasswordCredentialProvider

from leaselib.stores._bounded_call import BoundedCall, describe_failure
from leaselib.stores._connection import Deadline
from leaselib.stores.redis._config import CredentialProvider
from leaselib.stores.redis._errors import PROVIDER_FAILURE


class Credentials:
    """Calls a provider within a deadline. redis-py would call it without one, and let its exceptions escape."""

    def __init__(self, provider: CredentialProvider) -> None:
        self._call = BoundedCall("credentials", provider.get_credentials)

    def fetch(self, deadline: Deadline) -> UsernamePasswordCredentialProvider:
        """Return the current credentials as a static provider, or raise redis.ConnectionError."""
        call = self._call.run(deadline)
        if call is None:
            raise provider_error(f"it did not return within {deadline.seconds:.3g} s")
        if (error := call.error) is not None:
            raise provider_error(f"it raised {describe_failure(error)}") from error
        match call.result:  # Bind no name to the password, because error reports show variables.
            case [str() | bytes()]:
                return UsernamePasswordCredentialProvider(None, call.result[0])
            case [str() | bytes() | None, str() | bytes()]:
                return UsernamePasswordCredentialProvider(*call.result)
        raise provider_error("get_credentials() must return (username, password) or (password,)")


def provider_error(cause: str) -> redis.ConnectionError:
    """Build the error for missing or rejected credentials. It is transient, because the next ones may work."""
    return redis.ConnectionError(f"{PROVIDER_FAILURE}: {cause}")
