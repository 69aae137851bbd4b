"""Chooses a member, and opens connections that have negotiated and logged in.

A connection logs in only once. When its token is refused, another connection replaces it.
"""

import os
import ssl
import weakref
from time import monotonic
from typing import TypeVar, cast

from . import _errors as errors
from . import _frames as frames
from . import _requests as requests
from ._connection import Connection
from ._endpoints import Endpoint
from ._errors import AuthError, Closed, Error, Mismatch, Refused, Unavailable
from ._runtime import Runtime, Signal

T = TypeVar("T")

# A caller that repeats a wrong password costs the server one check in this many seconds.
_WRONG_PASSWORD_PAUSE = 1.0


class SingleFlight:
    """Lets callers wait for work that another has begun. Unlike a lock, it is free after a fork."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._running: dict[int, Signal] = {}

    async def begin(self, until: float) -> bool:
        """Returns true if the caller must do the work and call `end`; otherwise it has waited."""
        own = self._runtime.signal()
        running = self._running.setdefault(os.getpid(), own)
        if running is not own:
            await running.wait(until)
        return running is own

    def end(self) -> None:
        """Wakes the other callers."""
        self._running.pop(os.getpid()).set()


class Dialer:
    """The endpoints and the credentials of a client."""

    def __init__(
        self,
        runtime: Runtime,
        endpoints: list[Endpoint],
        silence_timeout: float,
        user: bytes,
        password: bytes,
        token: bytes,
    ) -> None:
        self.runtime = runtime
        self.endpoints = list(dict.fromkeys(endpoints))
        self.current = endpoints[0]
        self.is_closed = False
        # Why the last attempt to connect has failed, for each endpoint where it has.
        self.failures: dict[Endpoint, Error] = {}
        self._silence_timeout = silence_timeout
        self._user, self._password, self._token = user, password, token
        self._password_check = SingleFlight(runtime)
        self._refusal = 0.0, "", 0
        # A WeakSet cannot be copied while other threads add to it.
        self._connections: set[weakref.ref[Connection]] = set()

    def close(self) -> None:
        """Closes all connections, and refuses to open more."""
        self.is_closed = True
        for reference in self._connections.copy():
            if connection := reference():
                connection.shut()

    def check_open(self) -> None:
        """Raises `Closed` after `close`."""
        if self.is_closed:
            raise Closed("the client is closed; create another one")

    def avoid(self, endpoint: Endpoint) -> None:
        """Changes to the next member, unless another caller has already left this one."""
        if endpoint is self.current:
            following = self.endpoints.index(endpoint) + 1
            self.current = self.endpoints[following % len(self.endpoints)]

    def discard(self, connection: Connection) -> None:
        """Closes a connection after its last user, and avoids its member if that is at fault."""
        if isinstance(connection.retired, Unavailable):
            self.avoid(connection.endpoint)
        if not connection.users:
            connection.shut()

    def prepare_retry(self, connection: Connection, error: Error) -> bool:
        """Retires the connection if an error calls for it; returns whether to repeat the request."""
        if error.code in errors.NEEDS_LOGIN and self._user:
            if self._token == connection.token:
                self._token = b""
            connection.retire(error)
            return True
        if error.code in errors.NEEDS_OTHER_MEMBER:
            # The advice for this request does not apply to the others.
            connection.retire(Unavailable(str(error).partition(";")[0]))
        return isinstance(error, Unavailable)

    async def dial(self, deadline: float, negotiates: bool = True) -> Connection:
        """Makes one attempt to connect to the current member."""
        self.check_open()
        endpoint = self.current
        connection = self.runtime.connection(endpoint, self._silence_timeout)
        self._connections.add(weakref.ref(connection, self._connections.discard))
        try:
            await self._greet(connection, deadline, negotiates)
            if connection.features & frames.HAS_LOGIN and (self._user or self._token):
                await self._log_in(connection, deadline)
            self.check_open()
        except BaseException as error:
            connection.shut()
            if isinstance(error, Unavailable):
                if negotiates and error.code == errors.UNKNOWN_KIND:
                    return await self.dial(deadline, negotiates=False)
                # An attempt that the deadline has cut short says less than the one before it.
                if monotonic() < deadline or endpoint not in self.failures:
                    self.failures[endpoint] = error
            # Also after a cancellation, or an impatient caller would never leave a silent member.
            if not isinstance(error, AuthError):
                self.avoid(endpoint)
            raise
        self.failures.pop(endpoint, None)
        return connection

    async def _greet(self, connection: Connection, deadline: float, negotiates: bool) -> None:
        until = min(deadline, monotonic() + self._silence_timeout)
        try:
            await connection.open(until)
        except ssl.SSLCertVerificationError as error:
            raise Mismatch(
                f"{connection.endpoint.name}: the server's certificate is not accepted "
                f"({error.verify_message}); check the host name, and tls_context(ca=...)"
            ) from error
        except OSError as error:
            is_handshake = isinstance(error, (ssl.SSLError, ConnectionResetError))
            advice = connection.advice() if is_handshake else "; check that quoin runs there"
            cause = str(error) or type(error).__name__
            raise connection.unavailable(f"cannot connect ({cause}){advice}") from error
        if not negotiates:
            await _ask(connection, requests.Request(frames.PING), until)
            return
        try:
            connection.features = await _ask(connection, requests.negotiate(frames.FEATURES), until)
        except Refused as error:
            if error.code != errors.NOT_IMPLEMENTED:
                raise
            connection.features = frames.FEATURES_WITHOUT_NEGOTIATION

    async def _log_in(self, connection: Connection, deadline: float) -> None:
        while monotonic() < deadline:
            if token := self._token:
                try:
                    await _ask(connection, requests.login(b"", token), deadline)
                    connection.token = token
                    return
                except AuthError as error:
                    if not self._user or error.code not in errors.NEEDS_LOGIN:
                        raise
                    if self._token == token:
                        self._token = b""
            elif await self._password_check.begin(deadline):
                try:
                    return await self._send_password(connection, deadline)
                finally:
                    self._password_check.end()
        raise connection.unavailable("the login has not ended in time")

    async def _send_password(self, connection: Connection, deadline: float) -> None:
        paused_until, message, code = self._refusal
        if monotonic() < paused_until:
            raise AuthError(message, code)
        try:
            login = requests.login(self._user, self._password)
            connection.token = self._token = await _ask(connection, login, deadline)
        except AuthError as error:
            # Users have changed during the check.
            if error.code in errors.NEEDS_LOGIN:
                raise Unavailable(str(error), error.code) from error
            if error.code != errors.AUTH_DISABLED:
                self._refusal = monotonic() + _WRONG_PASSWORD_PAUSE, str(error), error.code
                raise


async def _ask(connection: Connection, request: requests.Request[T], until: float) -> T:
    """Returns the result of a request on a connection that nobody else uses yet."""
    call = connection.submit(request, until)
    if not call.done:
        await connection.wait(call, until)
    if not call.done:
        raise connection.unavailable("there is no answer" + connection.advice())
    if call.error:
        raise connection.retired or call.error
    return cast(T, call.result)
