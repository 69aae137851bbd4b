"""The exceptions, and the meaning of the server's error codes."""

from collections.abc import Sequence
from typing import Any

REQUEST_TOO_LARGE = 8
COMPACTED = 9
NO_SPACE = 11
TOO_MANY_REQUESTS = 12
LEASE_NOT_FOUND = 13
NO_LEADER = 15
LEADER_CHANGED = 16
STOPPED = 17
TIMED_OUT = 18
NOT_IMPLEMENTED = 19
RESPONSE_TOO_LARGE = 20
# The last code that this client knows, apart from those of users and connections.
LAST_KNOWN = 33
AUTH_DISABLED = 261
UNKNOWN_KIND = 0x8006
NEEDS_LOGIN = (256, 257, 258)
LEAVES_DOUBT = (STOPPED, TIMED_OUT)
NEEDS_OTHER_MEMBER = (NO_LEADER, STOPPED, TIMED_OUT)

# The frames that refuse or cancel a watch have a message, but no code.
WATCH_CODES = {
    "etcdserver: too many requests": TOO_MANY_REQUESTS,
    "etcdserver: user name is empty": 256,
    "etcdserver: invalid auth token": 257,
    "etcdserver: revision of auth store is old": 258,
    "etcdserver: permission denied": 259,
}


class Error(Exception):
    """The base of this package's exceptions. `code` is the protocol's error code, or 0."""

    def __init__(self, message: str, code: int = 0) -> None:
        super().__init__(message)
        self.code = code


class NotExecuted(Error):
    """The request has had no effect, and never will. It is safe to repeat it."""


class Unavailable(NotExecuted):
    """No member has served the request in time."""


class Closed(NotExecuted):
    """The client, the watch, the cache or the queue has been closed."""


class Refused(NotExecuted):
    """The request was refused for a reason that waiting does not remove."""


class AuthError(Refused):
    """The login has failed, or the user lacks a permission."""


class Compacted(Refused):
    """The history has been compacted. From a watch, `revision` is the oldest possible start."""

    revision = 0


class OutOfBounds(Refused):
    """The sum of an add would pass a bound, so its whole transaction has written nothing.

    `key` still has `value`. Unless the sum would be `above_ceiling`, it would be below the floor.
    """

    key = b""
    value = 0
    above_ceiling = False


class OutcomeUnknown(Error):
    """The write may have taken place, or may still do so. Repeating it may execute it twice."""


class LeaseLost(Error):
    """A lease may have ended, so its keys may be gone, and others may hold its lock or claims."""


class Stale(Error):
    """A cache cannot confirm that it is as fresh as its bound requires."""


class Undecodable(Error):
    """The `decode` function of a cache has raised `__cause__` for a key's current value."""


class BatchError(Error):
    """Part of a batch has failed. `results` has the result or the `Error` of each operation."""

    results: Sequence[Any] = ()


class Mismatch(Unavailable):
    """The endpoint's protocol or certificate does not fit the client's settings."""


class SessionLost(Unavailable):
    """Another write was lost with the session, so sending this one could leave a gap."""


class Malformed(Error):
    """The server's bytes violate the protocol. The connection fails with this as its reason."""


def from_server(message: str, code: int, writes: bool) -> Error:
    """Returns the exception for an error reply."""
    if 256 <= code < 512:
        advice = "; check the client's user and password" if code in NEEDS_LOGIN else ""
        return AuthError(message + advice, code)
    if writes and code == RESPONSE_TOO_LARGE:
        return OutcomeUnknown(f"{message}; the write has taken place, so do not repeat it", code)
    # A code of a later release gives no guarantee.
    if code in LEAVES_DOUBT or (writes and LAST_KNOWN < code < 0x8000):
        return unanswered(message, writes, code)
    if code in (TOO_MANY_REQUESTS, NO_LEADER, LEADER_CHANGED):
        return Unavailable(message, code)
    return (Compacted if code == COMPACTED else Refused)(message, code)


def out_of_bounds(key: bytes, value: int, above_ceiling: bool) -> OutOfBounds:
    """Returns the exception for an out_of_bounds reply."""
    bound = "above the ceiling" if above_ceiling else "below the floor"
    error = OutOfBounds(f"cannot add to {key!r}: its value is {value}, so the sum would be {bound}")
    error.key, error.value, error.above_ceiling = key, value, above_ceiling
    return error


def unanswered(reason: str, may_write: bool, code: int = 0) -> Error:
    """Returns the exception for a request without a result."""
    if may_write:
        advice = "the write may have taken place, so check before you repeat it"
        return OutcomeUnknown(f"{reason}; {advice}", code)
    return Unavailable(reason, code)


def without_advice(error: Error) -> Unavailable:
    """Returns the cause of an error, without the advice that applies only to its own request."""
    return Unavailable(str(error).partition(";")[0])
