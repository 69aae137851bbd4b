"""The reader's side of a watch. A feed receives its events, and resumes it."""

from collections.abc import AsyncIterator, Awaitable, Generator
from time import monotonic
from typing import Any, Self

from ._errors import Closed
from ._feed import Feed, subscribe
from ._pool import Pool
from ._process import Process, current_process
from ._requests import integer
from ._results import Event
from ._runtime import end_of_wait
from ._subscription import Subscription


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
        self._feed: Feed | None = None
        self._pool = pool
        options = (1 if previous else 0) | (0 if puts else 8) | (0 if deletes else 16)
        self._state = Subscription(keys, options, integer("start_revision", start_revision))
        self._is_closed = False
        self._reader_process: Process | None = None

    @property
    def revision(self) -> int:
        """The revision up to which all events have been delivered. Resume at the next one."""
        # The feed adds events before it advances `next`, so they are read in the opposite order.
        received = max(self._state.next - 1, 0)
        try:
            return self._state.events[0].mod_revision - 1
        except IndexError:
            return received

    async def next(self, timeout: float | None = None) -> Event | None:
        """Returns the next event, or `None` after `timeout` seconds. Cancelling it loses no event."""
        until = end_of_wait(timeout)
        if not self._state.has_begun:
            await self._begin(self._pool.at_least_one_try(until))
        self._check_open()
        while not self._state.events:
            await self._wait(until, has_begun=True)
            if not self._state.events and monotonic() >= until:
                return None
        return self._state.events.popleft()

    async def next_revision(self, timeout: float | None = None) -> list[Event] | None:
        """Like `next`, but returns all unread events of the next revision."""
        if (first := await self.next(timeout)) is None:
            return None
        # The feed adds the events of a revision in one step.
        events, unread = [first], self._state.events
        while unread and unread[0].mod_revision == first.mod_revision:
            events.append(unread.popleft())
        return events

    def revisions(self) -> AsyncIterator[list[Event]]:
        """Iterates over the events revision by revision, so that each can be applied at once."""
        return _Revisions(self)

    async def close(self) -> None:
        """Ends the watch, and with it an iteration in another task or thread."""
        self._is_closed = True
        self._unsubscribe()

    async def __aenter__(self) -> Self:
        await self._begin(self._pool.deadline())
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    def __await__(self) -> Generator[Any, None, AsyncWatch]:
        return self.__aenter__().__await__()

    def __aiter__(self) -> AsyncWatch:
        return self

    async def __anext__(self) -> Event:
        return await _until_closed(self.next())

    def __del__(self) -> None:
        # After a `break` out of `async for`, the feed would serve the watch for ever.
        self._unsubscribe()

    def _check_open(self) -> None:
        self._pool.dialer.check_open()
        if self._is_closed:
            self._unsubscribe()
            raise Closed("the watch is closed; create another one")

    def _unsubscribe(self) -> None:
        feed, self._feed = self._feed, None
        if feed:
            self._state.end(Closed("the watch is closed"))
            feed.update(self._state)

    async def _begin(self, until: float) -> None:
        """Waits until a member has confirmed the watch."""
        deadline = min(until, self._pool.deadline())
        try:
            while not self._state.has_begun:
                if monotonic() >= deadline:
                    raise self._pool.dialer.summarize(self._state.obstacle)
                await self._wait(deadline, has_begun=False)
        except BaseException:
            self._unsubscribe()
            raise

    async def _wait(self, until: float, has_begun: bool) -> None:
        """Waits once for an event, or for the beginning; raises the error that ends the watch."""
        self._check_open()
        if self._reader_process == current_process():
            raise RuntimeError("another task or thread reads this watch; give each its own")
        try:
            self._reader_process = current_process()
            feed = self._feed
            if not feed or not (feed.is_running() or self._state.error):
                self._unsubscribe()
                self._state = self._state.successor()
                feed = self._feed = subscribe(self._pool, self._state)
            state = self._state
            if state.is_full:
                feed.update(state)
            # Whatever changes after this line sets the signal.
            signal = state.reader = self._pool.dialer.runtime.signal()
            self._check_open()
            is_idle = not state.error and not state.events and state.has_begun == has_begun
            if is_idle and feed.is_running():
                await signal.wait(until)
            self._check_open()
            if state.error and not state.events and state.has_begun == has_begun:
                # A later call tries again.
                self._feed = None
                raise state.error
        finally:
            self._reader_process, self._state.reader = None, None


class _Revisions(AsyncIterator[list[Event]]):
    def __init__(self, watch: AsyncWatch) -> None:
        self._watch = watch

    async def __anext__(self) -> list[Event]:
        return await _until_closed(self._watch.next_revision())


async def _until_closed[T](step: Awaitable[T | None]) -> T:
    """Returns the next item of an iteration, which ends when the watch is closed."""
    try:
        item = await step
    except Closed:
        item = None
    if item is None:
        raise StopAsyncIteration
    return item
