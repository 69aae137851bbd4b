"""Attaches a session to its channel's connection, and then sends the queued writes."""

from time import monotonic
from typing import NamedTuple

from ._call import Call
from ._connection import Connection
from ._connector import Connector
from ._dialer import Dialer, Retry, SingleFlight
from ._errors import Error, OutcomeUnknown, Unavailable, without_advice
from ._session import Session, SessionState


class _Attempt(NamedTuple):
    """A session request on its way."""

    connection: Connection
    call: Call[Connection]


class Attacher:
    """The caller of one write does the work, in short steps.

    It returns as soon as its write has ended, and the caller of another write continues.
    """

    def __init__(self, dialer: Dialer, connector: Connector, session: Session) -> None:
        self._dialer = dialer
        self._connector = connector
        self._session = session
        self._owner = dialer.runtime.owner()
        self._working = SingleFlight(dialer.runtime)
        self._attempt: _Attempt | None = None
        self._reset_retries()

    async def attach(self, write: Call[Connection]) -> None:
        """Works until a write is done or has a connection, or waits for another caller's work."""
        self._check_deadline(write)
        until = write.deadline
        if write.old_connection:
            until = self._connector.next_poll(until)
        if not await self._working.begin(until):
            return
        try:
            while not write.done and not write.connection:
                self._check_deadline(write)
                await self._step(write)
                self._connector.poll_old()
        finally:
            self._working.end()

    def _check_deadline(self, write: Call[Connection]) -> None:
        if monotonic() < write.deadline:
            return
        if self._failure and not isinstance(self._failure, Unavailable):
            raise self._failure
        raise self._dialer.summarize(self._failure or _last_failure(write))

    def _check_owner(self) -> None:
        # Unlike a thread, a greenlet continues its call in a forked child.
        if self._owner != self._dialer.runtime.owner():
            raise OutcomeUnknown("the parent process has begun this write, and completes it")

    async def _step(self, write: Call[Connection]) -> None:
        self._check_owner()
        if self._session.has_advanced:
            self._reset_retries()
        until = self._connector.next_poll(write.deadline)
        if self._attempt:
            await self._await_reply(self._attempt, until)
        elif self._has_attached:
            # The session has been detached again before any write has ended.
            self._schedule_retry(_last_failure(write))
        elif monotonic() < self._retry_at:
            await self._dialer.runtime.signal().wait(min(self._retry_at, until))
        elif connection := await self._try_connect(write.deadline, until):
            self._check_owner()
            self._begin_attempt(connection, write.deadline)

    def _reset_retries(self) -> None:
        self._session.has_advanced = False
        self._retry = Retry(self._dialer)
        self._retry_at = 0.0
        self._failure: Error | None = None
        self._has_attached = False

    def _schedule_retry(self, failure: Error) -> None:
        self._failure = failure
        self._has_attached = False
        self._retry_at = self._retry.next_attempt(failure)

    async def _try_connect(self, deadline: float, until: float) -> Connection | None:
        try:
            return self._connector.usable() or await self._connector.try_connect(deadline, until)
        except Unavailable as error:
            self._schedule_retry(error)
            return None

    def _begin_attempt(self, connection: Connection, deadline: float) -> None:
        # The request must also list the nonce of the writes that are still in the output.
        connection.insert_nonce()
        # If the write gives up, the caller of a later one reads the reply.
        request, limit = self._session.begin_attaching(), self._dialer.own_limit(deadline)
        self._attempt = _Attempt(connection, Call(request, monotonic(), limit))
        connection.submit(self._attempt.call)

    async def _await_reply(self, attempt: _Attempt, until: float) -> None:
        connection, call = attempt
        try:
            if not call.done:
                await connection.wait(call, min(until, monotonic() + connection.probe_interval))
        except GeneratorExit:
            # The event loop has been closed with this task in it.
            raise
        except BaseException:
            # Callers that always cancel early must leave a silent member, too.
            connection.check_call(call)
            raise
        if not call.done:
            connection.check_call(call)
        if call.done:
            self._end_attempt(connection, call)

    def _end_attempt(self, connection: Connection, call: Call[Connection]) -> None:
        self._attempt = None
        if connection.retired and connection is self._connector.connection:
            self._dialer.discard(connection)
        if call.error and self._dialer.may_repeat(call.error):
            self._session.detach()
            self._schedule_retry(call.error)
            return
        if call.error:
            self._session.record_unavailable(connection.endpoint.name)
        else:
            self._session.record_reply(call.result, connection.endpoint.name)
            connection.ready_at = monotonic()
        self._send_writes(connection)

    def _send_writes(self, connection: Connection) -> None:
        session = self._session
        self._has_attached = True
        if connection.retired:
            session.detach()
        if session.state is SessionState.DETACHED:
            return
        now = monotonic()
        for write in session.writes():
            if now >= write.deadline:
                late = connection.unavailable("the write was not executed within the timeout")
                write.finish(late)
                continue
            if session.state is SessionState.UNAVAILABLE:
                write.leave_session()
            connection.submit(write)
        connection.flush_soon()


def _last_failure(write: Call[Connection]) -> Unavailable:
    if write.error:
        return without_advice(write.error)
    return Unavailable("no member has answered in time")
