"""Receives the events of many watches on one connection, in the background."""

import math
import threading
from collections import deque
from time import monotonic
from typing import Any, Protocol

from . import _errors as errors
from . import _frames as frames
from ._connection import Connection
from ._dialer import Dialer, Retry
from ._errors import Compacted, Error, Refused, Unavailable
from ._requests import Get
from ._subscription import Subscription

# Each watch has a stream, so that a lagging one does not hold back the progress of the others.
# A server allows up to 4096 on a connection.
_WATCHES_MAX = 2000
# For this many seconds, a new connection waits for a watch to replace those that have timed out.
_UNUSED_TIME_MAX = 60.0


class FeedPool(Protocol):
    """The part of a client's pool that its feeds use."""

    dialer: Dialer
    timeout: float
    feeds: set[Feed]

    def deadline(self) -> float:
        """Returns the end of a call that begins now."""

    async def call(self, request: Get, timeout: float) -> object:
        """Runs a read on another connection."""


def subscribe(pool: FeedPool, subscription: Subscription) -> Feed:
    """Adds a watch to a feed of this process and event loop, and returns that feed."""
    for feed in pool.feeds.copy():
        if not feed.is_running():
            pool.feeds.discard(feed)
        elif feed.add(subscription):
            return feed
    feed = Feed(pool)
    feed.add(subscription)
    pool.feeds.add(feed)
    try:
        pool.dialer.spawn(feed.run())
    except BaseException:
        pool.feeds.discard(feed)
        raise
    return feed


class Feed:
    """A thread or task that serves watches until none is left. Only it uses the connection."""

    def __init__(self, pool: FeedPool) -> None:
        self._pool, self._dialer = pool, pool.dialer
        self._owner = pool.dialer.runtime.owner()
        # Keeps a watch from joining a feed that is ending. A forked child never takes it.
        self._joining = threading.Lock()
        self._has_ended = False
        self._stays_until = 0.0
        # Until this time, the feed continues even without watches.
        self.keep_until = 0.0
        self._subscriptions: set[Subscription] = set()
        # The watches whose streams may have to be opened or closed: now, and after a pause.
        self._changed: deque[Subscription] = deque()
        self._refused: list[Subscription] = []
        self._streams: dict[int, Subscription] = {}
        self._connection: Connection | None = None
        self._retry = Retry(self._dialer)

    def is_running(self) -> bool:
        """Returns whether the feed serves the caller's process and event loop."""
        return not self._has_ended and self._owner == self._dialer.runtime.owner()

    def add(self, subscription: Subscription) -> bool:
        """Begins to serve a watch, unless the feed is full or has ended."""
        with self._joining:
            if self._has_ended or len(self._subscriptions) >= _WATCHES_MAX:
                return False
            self._subscriptions.add(subscription)
        self.update(subscription)
        return True

    def update(self, subscription: Subscription) -> None:
        """Reports that a watch is new, has ended, wants progress, or has room for events again."""
        if subscription.error:
            self._subscriptions.discard(subscription)
        self._changed.append(subscription)
        if connection := self._connection:
            connection.interrupt()

    async def run(self) -> None:
        """Serves the watches on one connection after another."""
        try:
            while self._is_needed():
                try:
                    await self._use_connection()
                except Unavailable as error:
                    await self._retry.pause(error, math.inf)
        except Exception as error:
            for subscription in self._subscriptions.copy():
                subscription.end(error)
            if not isinstance(error, Error):
                raise
        finally:
            self._has_ended = True
            self._pool.feeds.discard(self)
            for subscription in self._subscriptions.copy():
                subscription.wake()

    def _is_needed(self) -> bool:
        # Unlike a thread, a greenlet also runs in a forked child.
        if not self.is_running():
            return False
        with self._joining:
            is_kept = monotonic() < max(self._stays_until, self.keep_until)
            self._has_ended = not self._subscriptions and not is_kept
        return not self._has_ended

    async def _use_connection(self) -> None:
        connection = await self._dialer.dial(self._pool.deadline())
        try:
            connection.allow_interrupts()
            self._connection, self._stays_until = connection, monotonic() + _UNUSED_TIME_MAX
            self._changed.extend(self._subscriptions.copy())
            await self._serve(connection)
        finally:
            self._connection, self._stays_until = None, 0.0
            self._dialer.discard(connection)
            connection.shut()
            while self._streams:
                subscription = self._streams.popitem()[1]
                subscription.stream = 0
                # The holder of a lock reads its key while the watch does not work.
                subscription.wake()

    async def _serve(self, connection: Connection) -> None:
        healthy_at = checked_at = monotonic()
        while self._is_needed():
            connection.expect_messages()
            while connection.messages:
                await self._apply(connection, *connection.messages.popleft())
            if connection.retired:
                raise Unavailable(str(connection.retired))
            while self._changed:
                self._adjust(connection, self._changed.popleft())
            if connection.activity.connection:
                await connection.wait(connection.activity, checked_at + connection.probe_interval)
            if monotonic() < checked_at + connection.probe_interval:
                continue
            if not (fault := connection.check_member()):
                healthy_at = monotonic()
                # Otherwise an idle watch would have to resume at a revision that is long compacted.
                for stream in self._streams:
                    connection.send_frame(frames.WATCH_PROGRESS, stream)
            elif await self._can_leave(connection, healthy_at):
                connection.retire(fault)
            checked_at = monotonic()
            self._changed.extend(self._refused)
            self._refused.clear()

    async def _can_leave(self, connection: Connection, healthy_at: float) -> bool:
        """Returns false, for a time, if a watch can only continue where it is."""
        self._dialer.avoid(connection)
        begun = [it for it in self._streams.values() if it.has_begun]
        if not begun or monotonic() >= healthy_at + self._pool.timeout:
            return True
        oldest = min(begun, key=lambda it: it.next)
        try:
            read = Get(oldest.keys[0], revision=oldest.start(), count_only=True)
            await self._pool.call(read, self._dialer.silence_timeout)
        except Error as error:
            return not isinstance(error, (Compacted, Unavailable))
        return True

    def _adjust(self, connection: Connection, subscription: Subscription) -> None:
        """Opens or closes the stream of a watch, or asks for progress, as its state requires."""
        if subscription.error:
            self._close_stream(connection, subscription)
        elif not subscription.stream and not (subscription.is_full and subscription.events):
            try:
                subscription.open(connection)
                self._streams[subscription.stream] = subscription
            except Refused as error:
                self._end(subscription, error)
        if subscription.wants_progress and subscription.stream:
            subscription.wants_progress = False
            connection.send_frame(frames.WATCH_PROGRESS, subscription.stream)

    def _close_stream(self, connection: Connection, subscription: Subscription) -> None:
        if self._streams.pop(subscription.stream, None):
            connection.send_frame(frames.WATCH_CLOSE, subscription.stream)
            subscription.stream = 0

    def _end(self, subscription: Subscription, error: Error) -> None:
        subscription.end(error)
        self.update(subscription)

    async def _apply(self, connection: Connection, stream: int, kind: int, content: Any) -> None:
        if not (subscription := self._streams.get(stream)):
            return
        if kind == frames.CLOSED and subscription.is_full:
            self._streams.pop(stream).stream = 0
            self._changed.append(subscription)
            return
        try:
            subscription.apply(connection, kind, content)
            if kind == frames.CREATED:
                self._retry, self._stays_until = Retry(self._dialer), 0.0
        except Error as error:
            self._close_stream(connection, subscription)
            if not self._dialer.may_repeat(error):
                self._end(subscription, error)
            elif error.code in errors.NEEDS_LOGIN:
                await self._log_in(connection, subscription, error)
            elif error.code == errors.TOO_MANY_REQUESTS:
                subscription.obstacle = error
                self._refused.append(subscription)
            else:
                connection.retire(error)

    async def _log_in(self, connection: Connection, refused: Subscription, cause: Error) -> None:
        """Logs in on the same connection, because the other watches outlive their token."""
        try:
            if refused.token == connection.token:
                await self._retry.pause(cause, math.inf)
                self._dialer.forget_token(connection.token)
                await self._dialer.log_in(connection, self._dialer.own_limit(self._pool.deadline()))
            self._changed.append(refused)
        except Refused as error:
            self._end(refused, error)
