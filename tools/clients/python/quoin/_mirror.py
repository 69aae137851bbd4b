"""The only writer of a cache: a thread or task that follows a watch, and confirms the copy.

To confirm the copy, it notes the time, and reads the store's revision linearizably. Once the watch
has reached that revision, the copy contains every write that was acknowledged before that time.
Events and progress alone confirm nothing, because a member that is cut off can send them, too.
"""

import math
import sys
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from time import monotonic
from typing import Any, NamedTuple

from . import _process
from ._connection import Connection
from ._errors import Closed, Compacted, Error, Unavailable
from ._feed import Feed, subscribe
from ._pool import Pool
from ._range import AsyncRange
from ._requests import Get
from ._results import KeyValue
from ._subscription import Subscription
from ._values import MISSING, Values

# Requests for progress are repeated after pauses between these two, because the watch's member may
# lack the revision for a moment, and ignores them while the watch lags.
_PROGRESS_PAUSE_MIN, _PROGRESS_PAUSE_MAX = 0.001, 0.1
# The longest wait, because timers stop during a suspend, and a finalizer wakes nobody.
_WAIT_MAX = 1.0
# The pauses after a temporary error, and after one that an operator has to fix.
_RETRY_PAUSE, _REFUSAL_PAUSE = 0.02, 0.5


def uptime() -> float:
    """Returns the seconds of a clock that goes on during a suspend, unlike `monotonic`."""
    if sys.platform == "win32":
        return time.perf_counter()
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    return time.clock_gettime(time.CLOCK_MONOTONIC)


class DecodeFailure(NamedTuple):
    """The value of a key for which `decode` has raised an exception."""

    error: Exception


class Failure(NamedTuple):
    """The error of an attempt that began at an `uptime`."""

    error: Error
    began_at: float


class _Watch(NamedTuple):
    """A watch, and the connection on which it was running when the keys were read."""

    feed: Feed
    subscription: Subscription
    connection: Connection | None

    def has_kept_connection(self) -> bool:
        """Returns whether the cluster is surely the one from which the keys were read."""
        current = self.subscription.connection
        return current is not None and current is self.connection and not current.retired

    def end(self) -> None:
        self.subscription.end(Closed("the watch is closed"))
        self.feed.update(self.subscription)


class Mirror:
    """Keeps the `values` of a key range current, in the process and event loop that have created it."""

    def __init__(
        self,
        pool: Pool,
        keys: tuple[bytes, bytes],
        bound: float,
        decode: Callable[[KeyValue], Any] | None,
    ) -> None:
        self._pool, self._runtime = pool, pool.dialer.runtime
        self._keys, self._bound, self._decode = keys, bound, decode
        self.owner, self.forks = self._runtime.owner(), _process.forks
        self._process = _process.current_process()
        # The mirror that replaces this one for each other owner.
        self.successors: dict[object, Mirror] = {}
        self.values = Values()
        # Both change after the values, which have every write that was acknowledged before this
        # `uptime`. So a reader that looks at it first never gets older values.
        self.revision, self.confirmed_at = 0, -math.inf
        self.failure: Failure | None = None
        # A mirror runs from its first list until it has noticed that it is stopped.
        self.is_running = self.is_stopped = self.is_confirmation_wanted = False
        # Is set and replaced after each confirmation and failure, and at the end.
        self.has_result = self._runtime.signal()
        self._has_work = self._runtime.signal()
        self._pairs: dict[bytes, KeyValue] = {}
        self._watch: _Watch | None = None
        self._must_load = True
        self._due_at = math.inf

    def wake(self) -> None:
        """Makes the mirror look at `is_stopped` and `is_confirmation_wanted`."""
        # A fork may have left the signal's lock held.
        if self._process == _process.current_process():
            self._has_work.set()

    async def run(self) -> None:
        """Keeps the values up to date until the mirror is stopped, or its client is closed."""
        try:
            with suppress(Closed):
                while True:
                    await self._attempt()
        finally:
            self.is_running, self.is_stopped = False, True
            if self._watch:
                self._watch.end()
            self._announce()

    async def _attempt(self) -> None:
        self._check_needed()
        began_at = uptime()
        try:
            if self._must_load or not self._watch:
                await self._load()
            elif self.is_confirmation_wanted or began_at >= self._due_at:
                await self._confirm(self._watch)
            else:
                span = self._due_at - began_at
                await self._follow(self._watch, span, lambda: self.is_confirmation_wanted)
        except Closed:
            raise
        except Compacted:
            self._must_load = True
        except Error as error:
            self.failure, self.is_confirmation_wanted = Failure(error, began_at), True
            self._announce()
            pause = _RETRY_PAUSE if isinstance(error, Unavailable) else _REFUSAL_PAUSE
            await self._runtime.signal().wait(monotonic() + pause)

    async def _load(self) -> None:
        """Begins a new watch, and then reads all keys."""
        watch = await self._begin_watch()
        # The watch's member has sent this revision, so a read of the same cluster has it, too.
        seen = watch.subscription.next - 1
        self.is_confirmation_wanted = False
        sent_at = uptime()
        listed = AsyncRange(self._pool, self._keys, None, 0, False, False)
        pairs = {pair.key: pair async for pair in listed}
        if listed.revision < seen:
            raise Unavailable("the endpoints belong to different clusters; check them")
        # After a restore, the same revision may have another value, so whole pairs are compared.
        changed = [(key, pair) for key, pair in pairs.items() if self._pairs.get(key) != pair]
        deleted = [(key, None) for key in self._pairs if key not in pairs]
        self._publish([*changed, *deleted], listed.revision)
        self._must_load, self.is_running = False, True
        self._record_confirmation(sent_at)

    async def _begin_watch(self) -> _Watch:
        subscription = Subscription(self._keys, 0, 0)
        subscription.wakes_at_progress = True
        # The old watch ends afterwards, so that the feed keeps its connection.
        old, feed = self._watch, subscribe(self._pool, subscription)
        self._watch = watch = _Watch(feed, subscription, None)
        if old:
            old.end()
        deadline = self._pool.deadline()
        while not subscription.has_begun:
            if monotonic() >= deadline:
                raise self._pool.dialer.summarize(subscription.obstacle)
            await self._wait(watch, deadline - monotonic(), lambda: subscription.has_begun)
        self._watch = watch._replace(connection=subscription.connection)
        return self._watch

    async def _confirm(self, watch: _Watch) -> None:
        self.is_confirmation_wanted = False
        sent_at, revision_before, key = uptime(), self.revision, self._keys[0]
        # The user may read this key. A plain get costs the server least, but a value may be long.
        revision = (await self._pool.call(Get(key, count_only=key in self._pairs))).revision
        pause, ask_at = _PROGRESS_PAUSE_MIN, 0.0
        self._apply_events(watch)
        # A cluster that was wiped keeps its id, and uses the same revisions for other writes.
        while revision >= revision_before and watch.has_kept_connection():
            if self.revision >= revision:
                return self._record_confirmation(sent_at)
            if monotonic() >= ask_at:
                watch.subscription.wants_progress = True
                watch.feed.update(watch.subscription)
                pause, ask_at = min(2 * pause, _PROGRESS_PAUSE_MAX), monotonic() + pause
            await self._follow(watch, ask_at - monotonic(), lambda: False)
        self._must_load = True

    def _record_confirmation(self, sent_at: float) -> None:
        self.confirmed_at, self.failure = sent_at, None
        # The next one may take two fifths of the bound, and at least a fifth more than this one.
        took = uptime() - sent_at
        self._due_at = sent_at + min(0.6 * self._bound, 0.8 * self._bound - took)
        self._announce()

    async def _follow(self, watch: _Watch, span: float, is_over: Callable[[], bool]) -> None:
        """Waits at most `span` seconds for events or progress, and applies them."""
        subscription, revision = watch.subscription, self.revision

        def is_ready() -> bool:
            return bool(subscription.events) or subscription.next - 1 > revision or is_over()

        await self._wait(watch, span, is_ready)
        self._apply_events(watch)

    async def _wait(self, watch: _Watch, span: float, is_ready: Callable[[], bool]) -> None:
        """Waits once, unless `is_ready`; raises the error with which the watch has ended."""
        # Whatever changes after this line sets the signal.
        signal = self._has_work = watch.subscription.reader = self._runtime.signal()
        self._check_needed()
        if is_ready():
            return
        if watch.subscription.error or not watch.feed.is_running():
            self._must_load = True
            raise watch.subscription.error or Unavailable("the watch has lost its thread or task")
        await signal.wait(monotonic() + min(span, _WAIT_MAX))

    def _apply_events(self, watch: _Watch) -> None:
        # The feed adds whole revisions, and advances `next` afterwards.
        received, unread = watch.subscription.next - 1, watch.subscription.events
        events = [unread.popleft() for _ in range(len(unread))]
        if events and watch.subscription.is_full:
            watch.feed.update(watch.subscription)
        revision = max(received, events[-1].mod_revision if events else 0)
        if revision > self.revision:
            # The watch has begun before the keys were read.
            new = (it for it in events if it.mod_revision > self.revision)
            pairs = {it.key: None if it.deleted else KeyValue(*it[:6]) for it in new}
            self._publish(pairs.items(), revision)

    def _publish(self, pairs: Iterable[tuple[bytes, KeyValue | None]], revision: int) -> None:
        """Makes the changes of keys visible at once; `None` deletes a key."""
        changes: dict[bytes, Any] = {}
        for key, pair in pairs:
            if pair:
                self._pairs[key], changes[key] = pair, self._decoded(pair)
            elif self._pairs.pop(key, None):
                changes[key] = MISSING
        self.values.update(changes)
        self.revision = revision

    def _decoded(self, pair: KeyValue) -> Any:
        try:
            return self._decode(pair) if self._decode else pair
        except Exception as error:  # noqa: BLE001 - the readers of this key get it.
            return DecodeFailure(error)

    def _announce(self) -> None:
        signal, self.has_result = self.has_result, self._runtime.signal()
        signal.set()

    def _check_needed(self) -> None:
        self._pool.dialer.check_open()
        # Unlike a thread, a greenlet also runs in a forked child.
        if self.is_stopped or self.owner != self._runtime.owner():
            raise Closed("the cache is closed")
