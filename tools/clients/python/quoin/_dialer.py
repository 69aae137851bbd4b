"""Chooses a member, and opens connections that have negotiated and logged in."""

import errno
import ipaddress
import math
import ssl
import weakref
from collections.abc import Coroutine
from contextlib import suppress
from functools import partial
from random import SystemRandom
from time import monotonic
from typing import Any

from . import _errors as errors
from . import _frames as frames
from . import _requests as requests
from ._call import Call
from ._connection import Connection
from ._endpoints import Endpoint
from ._errors import AuthError, Closed, Error, Mismatch, SessionLost, Unavailable
from ._process import Process, current_process
from ._race import Race
from ._runtime import Runtime, Signal

# A caller that repeats a wrong password costs the server one check in this many seconds.
_WRONG_PASSWORD_PAUSE = 1.0
# For this many seconds, which cover an election, the client prefers others to a silent member.
_SILENT_MEMBER_PAUSE = 3.0
# OpenSSL's codes for a certificate of another host name, and of another IP address.
_WRONG_HOST = (62, 64)

# The global generator may be seeded by the application.
RANDOM = SystemRandom()


class SingleFlight:
    """Lets callers wait for work that another has begun. Unlike a lock, it is free after a fork."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._running: dict[Process, Signal] = {}

    async def begin(self, until: float) -> bool:
        """Returns true if the caller must do the work and call `end`; otherwise it has waited."""
        own = self._runtime.signal()
        running = self._running.setdefault(current_process(), own)
        if running is not own:
            await running.wait(until)
        return running is own

    def end(self) -> None:
        """Wakes the other callers."""
        self._running.pop(current_process()).set()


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
        self.silence_timeout = silence_timeout
        self._user, self._password, self._token = user, password, token
        self._password_check = SingleFlight(runtime)
        self._refusal = 0.0, "", 0
        # A WeakSet cannot be copied while other threads add to it.
        self._connections: set[weakref.ref[Connection]] = set()
        # An event loop keeps only weak references to its tasks.
        self._background: set[Any] = set()
        self._left: Endpoint | None = None
        self._silent_until: dict[Endpoint, float] = {}
        self._failed_at: dict[tuple[Endpoint, str], float] = {}

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Runs work in the background, at most until `close`."""
        self.runtime.spawn(work, self._background)

    def race(self) -> Race:
        """Returns a place for attempts to connect, which run at most until `close`."""
        return Race(self.runtime, self._background)

    def own_limit(self, deadline: float) -> float:
        """Returns the end of a login or a session request, which a short deadline does not move."""
        return max(deadline, monotonic() + self.silence_timeout)

    async def close(self) -> None:
        """Closes all connections, and refuses to open more."""
        self.is_closed = True
        for reference in self._connections.copy():
            if connection := reference():
                connection.shut()
        await self.runtime.stop(self._background)

    def check_open(self) -> None:
        """Raises `Closed` after `close`."""
        if self.is_closed:
            raise Closed("the client is closed; create another one")

    def summarize(self, error: Error) -> Unavailable:
        """Returns the error for a call that no member has served."""
        heading = "no member is available: "
        text = "\n".join(map(str, [error, *self.failures.copy().values()]))
        causes = dict.fromkeys(text.removeprefix(heading).splitlines())
        return Unavailable(heading + "\n".join(causes), error.code)

    def alternatives(self) -> list[Endpoint]:
        """Returns the endpoints after the current one, except those that were silent just now."""
        now = monotonic()
        return [it for it in self._following() if self._silent_until.get(it, now) <= now]

    def avoid(self, connection: Connection) -> None:
        """Prefers other addresses and members to those of a connection."""
        self._record_failure(connection)
        self._left = connection.endpoint
        self._leave(connection.endpoint)

    def discard(self, connection: Connection) -> None:
        """Closes a connection after its last user, and avoids its member if that is at fault."""
        if isinstance(connection.retired, Unavailable):
            self.avoid(connection)
        if not connection.users:
            connection.shut()

    def forget_token(self, token: bytes) -> None:
        """Makes the next login use the password, unless another caller has replaced the token."""
        if self._token == token:
            self._token = b""

    @property
    def head_start(self) -> float:
        """The seconds after which a dial tries the next member as well."""
        return self.silence_timeout / 12

    def may_repeat(self, error: Error) -> bool:
        """Returns whether a request has had no effect, and another attempt may succeed."""
        if isinstance(error, SessionLost):
            return False
        needs_login = error.code in errors.NEEDS_LOGIN and bool(self._user)
        return needs_login or isinstance(error, Unavailable)

    def prepare_retry(self, connection: Connection, error: Error) -> bool:
        """Acts on an error reply; returns whether the error is a transient one."""
        if error.code in errors.NEEDS_OTHER_MEMBER:
            connection.retire(errors.without_advice(error))
            return True
        if error.code in errors.NEEDS_LOGIN and self._user:
            self.forget_token(connection.token)
            connection.needs_login = True
        return self.may_repeat(error)

    async def dial(self, deadline: float) -> Connection:
        """Makes one attempt to connect and to log in, which may outlast the caller's deadline."""
        endpoint, connection = self.current, None
        try:
            connection = await self._open_first(endpoint)
            if self.current is endpoint:
                self.current = connection.endpoint
            endpoint = connection.endpoint
            if self._user or self._token:
                await self.log_in(connection, self.own_limit(deadline))
            self.check_open()
        except BaseException as error:
            if connection:
                connection.shut()
                if isinstance(error, Unavailable):
                    self.failures[endpoint] = error
            if not isinstance(error, AuthError):
                self._leave(endpoint)
            raise
        self.failures.pop(endpoint, None)
        return connection

    async def _open_first(self, first: Endpoint) -> Connection:
        """Connects to a member. It may be frozen or just slow, so then others are tried as well."""
        # The member that the client has left may be the quickest, and still have no leader.
        others = [it for it in self.alternatives() if it not in (first, self._left)]
        if not others:
            return await self._open_member(first)
        race, outcome = self.race(), None
        try:
            for endpoint in (first, *others):
                await race.start(partial(self._open_member, endpoint))
                if outcome := await race.wait(monotonic() + self.head_start):
                    break
            while not outcome:
                outcome = await race.wait(monotonic() + self.silence_timeout)
        finally:
            race.close()
        if isinstance(outcome, Error):
            raise outcome
        return outcome

    async def _open_member(self, endpoint: Endpoint) -> Connection:
        try:
            return await self.open(endpoint, monotonic() + self.silence_timeout)
        except Unavailable as error:
            self.failures[endpoint] = error
            raise

    async def open(self, endpoint: Endpoint, until: float) -> Connection:
        """Connects to the first address of an endpoint that answers, and negotiates."""
        addresses = await self._resolve(endpoint, until)
        addresses.sort(key=lambda it: self._failed_at.get((endpoint, it), -math.inf))
        failures = []
        for n, address in enumerate(addresses):
            try:
                end = _share(until, has_more=n + 1 < len(addresses))
                return await self._open_address(endpoint, address, end)
            except Mismatch:
                raise
            except Unavailable as error:
                failures.append(error)
                if monotonic() >= until:
                    break
        raise Unavailable("\n".join(dict.fromkeys(map(str, failures))), failures[-1].code)

    def _following(self) -> list[Endpoint]:
        at = self.endpoints.index(self.current)
        return self.endpoints[at + 1 :] + self.endpoints[:at]

    def _leave(self, endpoint: Endpoint) -> None:
        # Another caller may have left this member already.
        if endpoint is self.current:
            self.current = (self.alternatives() or self._following() or [endpoint])[0]

    def _record_failure(self, connection: Connection) -> None:
        self._failed_at[connection.endpoint, connection.address] = monotonic()
        if connection.is_silent:
            self._silent_until[connection.endpoint] = monotonic() + _SILENT_MEMBER_PAUSE

    async def _resolve(self, endpoint: Endpoint, until: float) -> list[str]:
        with suppress(ValueError):
            return [str(ipaddress.ip_address(endpoint.host))]
        try:
            return await self.runtime.resolve(endpoint, until)
        except OSError as error:
            raise Unavailable(f"{endpoint.name}: cannot resolve the name ({error})") from error

    async def _open_address(self, endpoint: Endpoint, address: str, until: float) -> Connection:
        self.check_open()
        connection = self.runtime.connection(endpoint, address, self.silence_timeout)
        self._connections.add(weakref.ref(connection, self._connections.discard))
        try:
            await _open_socket(connection, until)
            began = monotonic()
            await _negotiate(connection, until)
            connection.round_trip = monotonic() - began
        except BaseException:
            connection.shut()
            connection.is_silent = monotonic() >= until
            self._record_failure(connection)
            raise
        self._failed_at.pop((endpoint, address), None)
        return connection

    async def log_in(self, connection: Connection, deadline: float) -> None:
        """Logs in with the client's token, or else with its password.

        After a timeout or a cancellation, the next call of this method continues the same login.
        """
        while monotonic() < deadline:
            if connection.login or self._token:
                if await self._try_login(connection, deadline):
                    return
            elif await self._password_check.begin(deadline):
                try:
                    if await self._try_login(connection, deadline):
                        return
                finally:
                    self._password_check.end()
        raise connection.unavailable("the login has not ended in time")

    async def log_in_again(self, connection: Connection, deadline: float) -> None:
        """Replaces the token of a connection that is in use; retires it if the login fails."""
        try:
            await self.log_in(connection, deadline)
        except Error as error:
            if monotonic() < deadline or connection.retired:
                connection.retire(error)
                self.discard(connection)
            raise
        connection.needs_login, connection.ready_at = False, monotonic()

    async def _try_login(self, connection: Connection, deadline: float) -> bool:
        """Sends a login unless one is on its way, and waits; returns whether the login is done."""
        call, token = connection.login or self._send_login(connection, deadline)
        if not call.done:
            await connection.wait(call, min(deadline, call.deadline))
        if not call.done:
            if monotonic() < call.deadline:
                return False
            connection.retire(connection.unavailable("there is no answer to the login"))
        connection.login = None
        if not call.error:
            connection.token = token or call.result
            if not token:
                self._token = connection.token
            return True
        error = connection.retired or call.error
        if not isinstance(error, AuthError):
            raise error
        if not token:
            self._check_password_refusal(error)
            return True
        if not self._user or error.code not in errors.NEEDS_LOGIN:
            raise error
        self.forget_token(token)
        return False

    def _send_login(
        self, connection: Connection, deadline: float
    ) -> tuple[Call[Connection], bytes]:
        if token := self._token:
            request = requests.login(b"", token)
        else:
            paused_until, message, code = self._refusal
            if monotonic() < paused_until:
                raise AuthError(message, code)
            request = requests.login(self._user, self._password)
        limit = self.own_limit(_share(deadline, bool(self.alternatives())))
        call: Call[Connection] = Call(request, monotonic(), limit)
        connection.login = call, token
        connection.submit(call)
        return call, token

    def _check_password_refusal(self, error: AuthError) -> None:
        """Raises an error, unless the client needs no login."""
        # Users have changed during the check.
        if error.code in errors.NEEDS_LOGIN:
            raise Unavailable(str(error), error.code) from error
        if error.code != errors.AUTH_DISABLED:
            self._refusal = monotonic() + _WRONG_PASSWORD_PAUSE, str(error), error.code
            raise error


class Retry:
    """The pauses between the attempts of one request."""

    def __init__(self, dialer: Dialer) -> None:
        self._dialer = dialer
        self._failures = self._mismatches = 0

    def next_attempt(self, error: Error) -> float:
        """Returns the time of the next attempt, or raises the final error if none can succeed."""
        dialer = self._dialer
        dialer.check_open()
        self._failures += 1
        self._mismatches = self._mismatches + 1 if isinstance(error, Mismatch) else 0
        if self._mismatches >= len(dialer.endpoints):
            raise dialer.summarize(error) from None
        rounds = min(self._failures // len(dialer.endpoints), 7)
        pause: float = 0.004 * 2**rounds * RANDOM.uniform(0.5, 1)
        return monotonic() + pause

    async def pause(self, error: Error, deadline: float) -> None:
        """Waits before the next attempt, or raises the final error."""
        await self._dialer.runtime.signal().wait(min(deadline, self.next_attempt(error)))
        if monotonic() < deadline:
            return
        if not isinstance(error, Unavailable):
            raise error
        raise self._dialer.summarize(error) from None


def _share(deadline: float, has_more: bool) -> float:
    """Returns the end of an attempt, so that a silent address leaves time for any further ones."""
    return (monotonic() + deadline) / 2 if has_more else deadline


async def _open_socket(connection: Connection, until: float) -> None:
    """Opens the socket, or raises an error that names the likely cause."""
    try:
        await connection.open(until)
    except ssl.SSLCertVerificationError as error:
        setting = "the host name" if error.verify_code in _WRONG_HOST else "tls_context(ca=...)"
        raise Mismatch(
            f"{connection.endpoint.name}: the server's certificate is not accepted "
            f"({error.verify_message}); check the certificate, and {setting}"
        ) from error
    except OSError as error:
        advice = "; check that quoin runs there"
        if isinstance(error, (ssl.SSLError, ConnectionResetError)):
            advice = connection.advice()
        elif error.errno in (errno.EMFILE, errno.ENFILE):
            advice = "; close files of this process, or raise its limit (ulimit -n)"
        cause = str(error) or type(error).__name__
        raise connection.unavailable(f"cannot connect ({cause}){advice}") from error


async def _negotiate(connection: Connection, until: float) -> None:
    """Enables the client's features, or raises `Mismatch` if the server lacks a required one."""
    request = requests.negotiate(frames.FEATURES | frames.ATOMIC_OPS)
    call: Call[Connection] = Call(request, monotonic(), until)
    connection.submit(call)
    if not call.done:
        await connection.wait(call, until)
    if not call.done:
        call.finish(connection.unavailable("there is no answer" + connection.advice()))
    error = call.error and (connection.retired or call.error)
    if error and error.code not in (errors.NOT_IMPLEMENTED, errors.UNKNOWN_KIND):
        raise error
    if error or call.result & frames.FEATURES != frames.FEATURES:
        name = connection.endpoint.name
        raise Mismatch(f"{name}: the server is older than quoin 0.10.0; upgrade it")
    connection.has_atomic_ops = bool(call.result & frames.ATOMIC_OPS)
