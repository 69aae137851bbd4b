"""Runs requests on a client's connections, and repeats those for which that is safe."""

from collections.abc import Awaitable, Callable, Sequence
from random import SystemRandom
from time import monotonic
from typing import Any, TypeVar

from ._connection import Call, Connection
from ._dialer import Dialer, SingleFlight
from ._errors import Error, Mismatch, NotExecuted, OutcomeUnknown, Unavailable
from ._requests import Request
from ._runtime import seconds

T = TypeVar("T")

# The number of operations of a batch that are sent together, and share one timeout.
_BATCH_STEP = 1000
# The global generator may be seeded by the application.
_RANDOM = SystemRandom()


class Retry:
    """The pauses between the attempts of one request."""

    def __init__(self, dialer: Dialer) -> None:
        self._dialer = dialer
        self._failures = self._mismatches = 0

    async def pause(self, error: Error, deadline: float) -> None:
        """Waits before the next attempt, or raises the final error."""
        dialer = self._dialer
        dialer.check_open()
        self._failures += 1
        self._mismatches = self._mismatches + 1 if isinstance(error, Mismatch) else 0
        if self._mismatches < len(dialer.endpoints):
            rounds = min(self._failures // len(dialer.endpoints), 7)
            pause = 0.004 * 2**rounds * _RANDOM.uniform(0.5, 1)
            await dialer.runtime.signal().wait(min(deadline, monotonic() + pause))
            if monotonic() < deadline:
                return
        if not isinstance(error, Unavailable):
            raise error
        causes = dict.fromkeys(map(str, [error, *dialer.failures.copy().values()]))
        raise Unavailable("no member is available: " + "\n".join(causes), error.code) from None


class Pool:
    """The connections for requests: one that all tasks share, or one for each thread in a call.

    It has no lock, which a fork could leave held. Threads share only atomic operations on a list.
    """

    def __init__(self, dialer: Dialer, timeout: float) -> None:
        self.dialer, self.timeout = dialer, timeout
        # Each revokes a lease that is being renewed.
        self.on_close: set[Callable[[], Awaitable[None]]] = set()
        self._shares = dialer.runtime.shares_connections
        self._available: list[Connection] = []
        self._dialing = SingleFlight(dialer.runtime)

    def deadline(self, timeout: float | None = None) -> float:
        """Returns the end of a call that begins now."""
        return monotonic() + (self.timeout if timeout is None else seconds("timeout", timeout))

    async def close(self) -> None:
        """Revokes the leases that are being renewed, and closes all connections."""
        deadline = self.deadline()
        try:
            for revoke in self.on_close.copy():
                # Without a reachable member, each further lease would wait for its own timeout.
                if monotonic() >= deadline:
                    self.dialer.close()
                await revoke()
        finally:
            self.dialer.close()

    async def call(self, request: Request[T], timeout: float | None = None) -> T:
        """Returns the result of a request."""
        deadline = self.deadline(timeout)
        retry = None
        while True:
            connection = self._borrow(request.writes) or await self._connect(deadline)
            try:
                call = connection.submit(request, deadline)
                await _complete(connection, call)
                if call.error is None:
                    result: T = call.result
                    return result
                if not self.dialer.prepare_retry(connection, call.error):
                    raise call.error
            except BaseException as error:
                self._record_interruption(connection, error)
                raise
            finally:
                self._give_back(connection)
            retry = retry or Retry(self.dialer)
            await retry.pause(call.error, deadline)

    async def batch(self, requests: Sequence[Request[Any]], timeout: float | None) -> list[Any]:
        """Pipelines requests so that they take effect in order; returns each result or error."""
        results: list[Any] = []
        deadline, retry = self.deadline(timeout), Retry(self.dialer)
        try:
            while step := requests[len(results) : len(results) + _BATCH_STEP]:
                final, error = await self._pipeline(step, deadline)
                results += final
                # That write could still take place after those on another connection.
                if any(isinstance(result, OutcomeUnknown) for result in final):
                    raise NotExecuted("an earlier write of the batch has an unknown outcome")
                if final:
                    deadline, retry = self.deadline(timeout), Retry(self.dialer)
                if error:
                    await retry.pause(error, deadline)
        except NotExecuted as cause:
            results += [cause] * (len(requests) - len(results))
        return results

    async def _pipeline(
        self, requests: Sequence[Request[Any]], deadline: float
    ) -> tuple[list[Any], Error | None]:
        """Returns the final outcomes of the first requests, and why the rest must be repeated."""
        connection = self._borrow(True) or await self._connect(deadline)
        calls: list[Call] = []
        try:
            calls = [connection.submit(request, deadline) for request in requests]
            for call in calls:
                await _complete(connection, call)
            # Repeating a request before an executed one would change their order.
            final = 0
            for count, call in enumerate(calls, 1):
                if not (call.error and self.dialer.prepare_retry(connection, call.error)):
                    final = count
            outcomes = [call.error or call.result for call in calls[:final]]
            return outcomes, calls[final].error if final < len(calls) else None
        except BaseException as error:
            self._record_interruption(connection, error)
            for call in calls:
                connection.abandon(call, "the batch was cancelled")
            raise
        finally:
            self._give_back(connection)

    def _record_interruption(self, connection: Connection, error: BaseException) -> None:
        # Unlike a task, a thread can be interrupted anywhere, even with a write left in `output`.
        if not self._shares and not isinstance(error, Error):
            connection.retire(NotExecuted("a call was interrupted"))

    def _borrow(self, writes: bool) -> Connection | None:
        while not self.dialer.is_closed:
            try:
                connection = self._available.pop()
            except IndexError:
                break
            if connection.is_inherited():
                connection.shut()
                continue
            if writes:
                # On a connection that has ended while idle, the outcome would be unknown.
                connection.poll()
            if connection.endpoint is not self.dialer.current:
                connection.retire(NotExecuted("the client has changed to another member"))
            if not connection.retired:
                return self._lend(connection)
            self.dialer.discard(connection)
        return None

    def _lend(self, connection: Connection) -> Connection:
        connection.users += 1
        if self._shares:
            self._available.append(connection)
        return connection

    def _give_back(self, connection: Connection) -> None:
        connection.users -= 1
        if connection.retired:
            self.dialer.discard(connection)
        elif not self._shares:
            self._available.append(connection)

    async def _connect(self, deadline: float) -> Connection:
        retry = Retry(self.dialer)
        while not (connection := self._borrow(True)):
            try:
                if not self._shares:
                    return self._lend(await self.dialer.dial(deadline))
                if await self._dialing.begin(deadline):
                    try:
                        return self._lend(await self.dialer.dial(deadline))
                    finally:
                        self._dialing.end()
                if not self._available:
                    raise Unavailable("no connection was opened in time")
            except Unavailable as error:
                await retry.pause(error, deadline)
        return connection


async def _complete(connection: Connection, call: Call) -> None:
    """Waits until a call is done, or gives it up."""
    while not call.done:
        try:
            await connection.wait(call, min(call.deadline, monotonic() + connection.probe_interval))
        except GeneratorExit:
            # The event loop has been closed with this task in it.
            raise
        except BaseException:
            connection.abandon(call, "the call was cancelled")
            # Callers that always cancel early must leave a silent member, too.
            connection.check_member()
            raise
        if call.done:
            return
        connection.check_member()
        is_late = monotonic() >= call.deadline
        if is_late:
            connection.retire(connection.unavailable("there was no reply within the timeout"))
        # A write waits as long as it may, because only this member can report its outcome.
        if is_late or (isinstance(connection.retired, Unavailable) and not call.request.writes):
            connection.abandon(call, str(connection.retired))
