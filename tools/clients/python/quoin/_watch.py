"""A watch that resumes. It has its own connection, so unread events delay no other call."""

import os
from collections import deque
from collections.abc import Generator
from time import monotonic
from typing import TYPE_CHECKING, Any

from . import _errors as errors
from . import _frames as frames
from ._connection import Connection
from ._errors import Closed, Compacted, Error, Refused, Unavailable
from ._pool import Pool, Retry
from ._requests import integer, watch_body
from ._results import Event
from ._runtime import end_of_wait

if TYPE_CHECKING:
    from typing_extensions import Self

# The time for an attempt to reconnect even if the caller's timeout is shorter. Otherwise a caller
# that only polls would never get a connection.
_RECONNECT_MIN = 1.0


class AsyncWatch:
    """An iterator over every change of some keys, exactly once and in order.

    It begins with `async with`, `await` or the first iteration. From then on it reconnects for as
    long as necessary. It raises `Compacted` rather than skip events, and ends when it is closed.
    """

    def __init__(
        self,
        pool: Pool,
        keys: tuple[bytes, bytes],
        start_revision: int,
        previous: bool = False,
        puts: bool = True,
        deletes: bool = True,
    ) -> None:
        self._connection: Connection | None = None
        self._pool, self._dialer, self._keys = pool, pool.dialer, keys
        # The first revision that has not been received; 0 until the server has named the start.
        self._next = integer("start_revision", start_revision)
        self._options = (1 if previous else 0) | (0 if puts else 8) | (0 if deletes else 16)
        self._events: deque[Event] = deque()
        self._retry = Retry(self._dialer)
        self._cluster_id: int | None = None
        self._has_begun = self._is_closed = False
        self._reader_pid = 0

    @property
    def revision(self) -> int:
        """The revision up to which all events have been delivered. Resume at the next one."""
        return self._events[0].mod_revision - 1 if self._events else max(self._next - 1, 0)

    async def next(self, timeout: float | None = None) -> Event | None:
        """Returns the next event, or `None` after `timeout` seconds. Cancelling it loses no event.

        While the watch reconnects, the call can take up to a second longer.
        """
        until = end_of_wait(timeout)
        if not self._has_begun:
            await self.__aenter__()
        self._check_open()
        while not self._events:
            try:
                await self._advance(until)
            except Unavailable:
                # Before the time is up, this means that no endpoint fits the client's settings.
                if monotonic() < until:
                    raise
            if not self._events and monotonic() >= until:
                return None
        return self._events.popleft()

    async def close(self) -> None:
        """Ends the watch, and with it an iteration in another task or thread."""
        self._is_closed = True
        self._disconnect()

    async def __aenter__(self) -> "Self":
        deadline = self._pool.deadline()
        try:
            while not self._has_begun:
                if monotonic() >= deadline:
                    raise Unavailable("no member has confirmed the watch within the timeout")
                await self._advance(deadline)
        except BaseException:
            self._disconnect()
            raise
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    def __await__(self) -> Generator[Any, None, "AsyncWatch"]:
        return self.__aenter__().__await__()

    def __aiter__(self) -> "AsyncWatch":
        return self

    async def __anext__(self) -> Event:
        try:
            event = await self.next()
        except Closed:
            event = None
        if event is None:
            raise StopAsyncIteration
        return event

    def __del__(self) -> None:
        # After a `break` out of `async for`, the event loop would keep the connection for ever.
        self._disconnect()

    def _check_open(self) -> None:
        self._dialer.check_open()
        if self._is_closed:
            self._disconnect()
            raise Closed("the watch is closed; create another one")

    def _disconnect(self) -> None:
        connection, self._connection = self._connection, None
        if connection:
            self._dialer.discard(connection)

    async def _advance(self, until: float) -> None:
        """Connects if necessary and waits once for the server, or pauses after a failure."""
        self._check_open()
        if self._reader_pid == os.getpid():
            raise RuntimeError("another task or thread reads this watch; give each its own")
        if self._connection and self._connection.is_inherited():
            self._disconnect()
        connection = self._connection
        try:
            self._reader_pid = os.getpid()
            connection = connection or await self._connect(until)
            await self._receive(connection, until)
        except Error as error:
            self._check_open()
            may_retry = connection and self._dialer.prepare_retry(connection, error)
            self._disconnect()
            if not may_retry and not isinstance(error, Unavailable):
                raise
            await self._retry.pause(Unavailable(str(error)) if may_retry else error, until)
        finally:
            self._reader_pid = 0

    async def _connect(self, until: float) -> Connection:
        deadline = min(self._pool.deadline(), max(until, monotonic() + _RECONNECT_MIN))
        connection = self._connection = await self._dialer.dial(deadline)
        self._check_open()
        if self._cluster_id not in (None, connection.cluster_id):
            raise Refused(
                f"{connection.endpoint.name} belongs to another cluster than the watch; "
                "check the endpoints, read the keys again, and create another watch"
            )
        self._cluster_id = connection.cluster_id
        return connection

    async def _receive(self, connection: Connection, until: float) -> None:
        stream = connection.stream or connection.open_stream(
            watch_body(*self._keys, min(self._next, (1 << 63) - 1), self._options)
        )
        if not connection.messages:
            if connection.retired:
                raise connection.retired
            stream.done = False
            try:
                await connection.wait(stream, min(until, monotonic() + connection.probe_interval))
            finally:
                connection.check_member()
            # The time for a probe's answer is running, and the next call may be far away.
            if connection.output:
                connection.poll()
        while connection.messages and not self._events:
            # A message is removed only afterwards, so that a KeyboardInterrupt leaves no gap.
            self._apply(connection, *connection.messages[0])
            connection.messages.popleft()

    def _apply(self, connection: Connection, kind: int, content: Any) -> None:
        """Processes a frame of the stream; doing so twice has no further effect."""
        if kind == frames.EVENTS:
            if events := deque(event for event in content if event.mod_revision >= self._next):
                self._events, self._next = events, events[-1].mod_revision + 1
        elif kind == frames.PROGRESS:
            self._next = max(self._next, content + 1)
        elif kind == frames.CREATED and not content[0]:
            self._next = self._next or content[1] + 1
            self._has_begun, self._retry = True, Retry(self._dialer)
        elif kind == frames.CANCELLED and content[1]:
            error = Compacted(
                f"the watch needs revision {self._next}, but the history before {content[1]} has "
                "been compacted; read the keys again, and watch from there",
                errors.COMPACTED,
            )
            error.revision = content[1]
            raise error
        elif kind in (frames.CREATED, frames.CANCELLED, frames.ERROR):
            code = content[1] if kind == frames.ERROR else errors.WATCH_CODES.get(content[0], 0)
            raise errors.from_server(f"{connection.endpoint.name}: {content[0]}", code, False)
        else:
            raise connection.unavailable(f"a watch has received a frame of the kind {kind:#x}")
