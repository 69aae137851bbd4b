"""Carries calls on one connection at a time, and takes their session to the next one."""

from collections.abc import Sequence
from time import monotonic
from typing import Any

from . import _errors as errors
from . import _frames as frames
from . import _requests as requests
from ._call import Call
from ._connection import Connection
from ._dialer import Dialer, Retry, SingleFlight
from ._errors import Error, NotExecuted, OutcomeUnknown, Unavailable
from ._requests import Request
from ._session import TICKETLESS_TRUST, Session

# How long the channel waits for writes with tickets on a connection that it leaves.
_DRAIN_TIME = 0.25
# How often the channel looks whether the writes on the connection that it leaves have ended.
_DRAIN_STEP = 0.005


class Channel:
    """Serves one thread, or the tasks of one event loop. The callers do all the work."""

    def __init__(self, dialer: Dialer) -> None:
        self.owner = dialer.runtime.owner()
        self.connection: Connection | None = None
        self._dialer = dialer
        self._session = Session(dialer.prepare_retry)
        self._dialing, self._resuming = SingleFlight(dialer.runtime), SingleFlight(dialer.runtime)
        self._retry = Retry(dialer)
        # The number of silent connections since the last result. The link may just be slow.
        self._silences = 0

    def close(self) -> None:
        """Closes the connection of a channel that is not used again."""
        if self.connection:
            self.connection.shut()

    def start(self, request: Request[Any], now: float, deadline: float) -> Call:
        """Returns a new call, which must be completed or given up."""
        call, connection = Call(request, deadline), self._usable()
        if request.ticketed:
            self._session.add(call, connection, now)
        elif connection:
            connection.submit(call)
        return call

    async def complete_all(self, calls: Sequence[Call]) -> list[bool]:
        """Completes the calls of a batch."""
        try:
            return [await self.complete(call, calls) for call in calls]
        except GeneratorExit:
            raise
        except BaseException:
            for call in calls:
                call.give_up(NotExecuted("the batch was cancelled"))
            raise

    async def complete(self, call: Call, batch: Sequence[Call] = ()) -> bool:
        """Waits until a call is done; returns whether it has failed and should be repeated."""
        while not call.done:
            connection = call.connection
            try:
                if connection:
                    until = monotonic() + connection.probe_interval
                    await connection.wait(call, min(call.deadline, until))
                    if call.connection is connection:
                        _check(connection, call)
                elif call.session:
                    await self._resume(call)
                else:
                    (await self.connect(call.deadline)).submit(call)
            except Error as error:
                # Sending the later writes of its batch would leave a gap.
                for unfinished in batch or [call]:
                    unfinished.give_up(error)
                if not batch:
                    return False
            except GeneratorExit:
                # The event loop has been closed with this task in it.
                raise
            except BaseException:
                _cancel(call)
                raise
            finally:
                if connection and connection.retired:
                    self._dialer.discard(connection)
        if call.error:
            return self._dialer.may_repeat(call.error)
        if self._silences and call.request.kind != frames.SESSION:
            self._silences = 0
            self._set_patience()
        return False

    async def connect(self, deadline: float) -> Connection:
        """Returns a connection to the current member."""
        retry = Retry(self._dialer)
        while not (connection := self._usable()):
            try:
                if await self._dialing.begin(deadline):
                    try:
                        return await self._replace_connection(deadline)
                    finally:
                        self._dialing.end()
                if not self._usable():
                    raise Unavailable("no connection was opened in time")
            except Unavailable as error:
                await retry.pause(error, deadline)
        return connection

    def _usable(self) -> Connection | None:
        connection = self.connection
        if connection and not connection.retired and connection.endpoint is self._dialer.current:
            return connection
        return None

    async def _replace_connection(self, deadline: float) -> Connection:
        if old := self.connection:
            # Without tickets, writes on different connections have no order. The others get a
            # moment, because a session does not keep long results.
            drain_until = min(deadline - _DRAIN_TIME, monotonic() + _DRAIN_TIME)
            while not old.retired and old.has_writes(with_tickets=monotonic() < drain_until):
                if monotonic() >= deadline:
                    raise old.unavailable("earlier writes have not ended in time")
                await self._dialer.runtime.signal().wait(monotonic() + _DRAIN_STEP)
            self.connection = None
            self._silences += old.is_silent
            old.retire(NotExecuted("the client has changed to another member"))
            self._dialer.discard(old)
        connection = self.connection = await self._dialer.dial(deadline)
        connection.session = self._session
        self._set_patience()
        return connection

    def _set_patience(self) -> None:
        # Leaving a member by mistake is cheap only if the writes can move, too.
        if (connection := self.connection) and connection.features & frames.HAS_SESSIONS:
            interval = self._dialer.silence_timeout / 12 * 2**self._silences
            connection.probe_interval = max(interval, connection.round_trip)

    async def _resume(self, call: Call) -> None:
        """Makes one attempt to send all held writes, or waits for another caller that does."""
        session = self._session
        cause = Unavailable(str(call.error or "no member has answered in time").partition(";")[0])
        if monotonic() >= call.deadline:
            raise self._dialer.summarize(cause)
        if not await self._resuming.begin(call.deadline):
            return
        try:
            if session.has_advanced:
                self._retry = Retry(self._dialer)
            else:
                await self._retry.pause(cause, call.deadline)
            while not call.done and (error := await self._confirm(call.deadline)):
                await self._retry.pause(error, call.deadline)
        finally:
            self._resuming.end()

    async def _confirm(self, deadline: float) -> Error | None:
        """Resumes the session on the current member, or returns why that must be repeated."""
        connection = await self.connect(deadline)
        # Unlike a thread, a greenlet continues its call in a forked child.
        if self.owner != self._dialer.runtime.owner():
            raise OutcomeUnknown("the parent process has begun this write, and completes it")
        if connection.features & frames.HAS_SESSIONS:
            call = Call(requests.session(self._session.id), deadline)
        elif monotonic() - connection.heard_at >= TICKETLESS_TRUST:
            # A machine that has lost power resets the connection only when a request arrives.
            call = Call(Request(frames.PING), deadline)
        else:
            self._session.resume(connection, 0)
            return None
        connection.submit(call)
        if await self.complete(call):
            return call.error
        self._session.resume(connection, 0 if call.error else call.result or 0)
        return None


def _check(connection: Connection, call: Call) -> None:
    """Takes a waiting call off its connection if its time is up, or if it can move."""
    if fault := connection.check_member():
        connection.retire(fault)
    if call.connection is not connection:
        return
    if monotonic() >= call.deadline:
        late = connection.unavailable("there was no reply within the timeout")
        connection.retire(late)
        call.give_up(fault or late)
    elif call.session:
        if fault:
            call.fail_attempt(errors.unanswered(str(fault), call.is_in_doubt()))
    # A write without a ticket stays, because only this member can report its outcome.
    elif not call.request.writes and (fault or isinstance(connection.retired, Unavailable)):
        call.give_up(Unavailable(str(fault or connection.retired)))


def _cancel(call: Call) -> None:
    """Ends a call whose caller has been cancelled or interrupted."""
    connection, cause = call.connection, NotExecuted("a call was cancelled")
    call.give_up(cause)
    if not connection:
        return
    # Callers that always cancel early must leave a silent member, too.
    if fault := connection.check_member():
        connection.retire(fault)
    elif call.request.kind == frames.SESSION:
        # Its reply could still bind the connection to a session that the client does not use.
        connection.retire(connection.unavailable("the session was not confirmed in time"))
    elif call.request.bulky and connection.is_receiving():
        # Only the end of the connection stops a reply that has begun.
        connection.retire(cause)
