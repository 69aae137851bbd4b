"""Carries calls on one connection at a time, and takes their session to the next one."""

from collections.abc import Sequence
from time import monotonic
from typing import Any

from ._attacher import Attacher
from ._call import Call, CallState
from ._connection import Connection
from ._connector import Connector
from ._dialer import Dialer
from ._errors import Error, NotExecuted
from ._requests import Request
from ._session import Session


class Channel:
    """Serves one thread, or the tasks of one event loop. The callers do all the work."""

    def __init__(self, dialer: Dialer) -> None:
        self.owner = dialer.runtime.owner()
        self._dialer = dialer
        self._session = Session()
        self.connector = Connector(dialer, self._session)
        self._attacher = Attacher(dialer, self.connector, self._session)

    def close_session(self) -> None:
        """Lets the cluster free the session, unless another process or event loop owns it."""
        connection = self.connector.connection
        if connection and self.owner == self._dialer.runtime.owner():
            connection.close_session()

    def close(self) -> None:
        """Closes the connections of a channel that is not used again."""
        self.connector.close()

    def start(self, request: Request[Any], now: float, deadline: float) -> Call[Connection]:
        """Returns a new call, which must be completed or given up."""
        call: Call[Connection] = Call(request, now, deadline)
        connection = self.connector.usable()
        if request.ticketed:
            if not connection:
                self._session.stop_writes()
            if not self._session.add(call, now):
                return call
        if connection:
            connection.submit(call)
        return call

    async def complete_all(self, calls: Sequence[Call[Connection]]) -> list[bool]:
        """Completes the calls of a batch; returns for each whether it should be repeated."""
        try:
            repeats = [await self.complete(call, calls) for call in calls]
            # The applied writes come last, so that they hinder no other.
            for call in calls:
                if not call.done:
                    await _complete_applied(call)
            return repeats
        except GeneratorExit:
            raise
        except BaseException:
            for call in calls:
                call.give_up(NotExecuted("the batch was cancelled"))
            raise

    async def complete(
        self, call: Call[Connection], batch: Sequence[Call[Connection]] = ()
    ) -> bool:
        """Waits until a call is done, or applied if it is part of a batch.

        Returns whether it has failed and should be repeated.
        """
        while not call.done:
            connection = call.connection
            try:
                if not connection:
                    await self._find_connection(call)
                elif connection.retired and call.state is CallState.APPLIED:
                    if batch:
                        return False
                    await _complete_applied(call)
                else:
                    until = monotonic() + connection.probe_interval
                    await connection.wait(call, min(call.deadline, until))
                    if call.connection is connection:
                        connection.check_call(call)
            except Error as error:
                if not batch:
                    call.give_up(error)
                    return False
                _fail_batch(batch, error)
            except GeneratorExit:
                # The event loop has been closed with this task in it.
                raise
            except BaseException:
                _cancel(call)
                raise
            finally:
                if connection and connection.retired and connection is self.connector.connection:
                    self._dialer.discard(connection)
        if call.error:
            return self._dialer.may_repeat(call.error)
        if self.connector.silences:
            self.connector.reset_patience()
        return False

    async def _find_connection(self, call: Call[Connection]) -> None:
        if call.session:
            await self._attacher.attach(call)
        else:
            connection = await self.connector.connect(call.deadline)
            connection.submit(call)


async def _complete_applied(write: Call[Connection]) -> None:
    """Waits for a result that only the old connection can deliver, however silent that is."""
    while connection := write.connection:
        await connection.wait(write, write.deadline)
        if not write.done and monotonic() >= write.deadline:
            write.finish(write.error)


def _fail_batch(batch: Sequence[Call[Connection]], error: Error) -> None:
    """Ends the calls of a batch, because sending its later writes would leave a gap."""
    for call in batch:
        if call.state is not CallState.APPLIED:
            call.give_up(error)


def _cancel(call: Call[Connection]) -> None:
    """Ends a call whose caller has been cancelled or interrupted."""
    connection, cause = call.connection, NotExecuted("a call was cancelled")
    call.give_up(cause)
    if not connection:
        return
    # Callers that always cancel early must leave a silent member, too.
    if fault := connection.check_member():
        connection.retire(fault)
    elif call.request.bulky and connection.is_receiving():
        # Only the end of the connection stops a reply that has begun.
        connection.retire(cause)
