"""The lease of a lock, which also notices that its key is deleted."""

import math
from collections.abc import Callable
from contextlib import suppress
from time import monotonic

from ._errors import Closed, Error, Refused
from ._feed import Feed, subscribe
from ._lease import AsyncLease
from ._pool import Pool
from ._requests import Get
from ._subscription import Subscription

# The seconds until a new key is watched. A lock that is released sooner costs no request.
_WATCH_DELAY = 0.05
# The seconds between two reads of a key that has no working watch.
_READ_INTERVAL = 0.5
# The seconds for which the connection outlives a watch, so that locks in succession share it.
_FEED_IDLE_TIME = 10.0
# The option of a watch that leaves out puts.
_NO_PUTS = 8


class _Deletions(Subscription):
    """A watch without a reader. Its feed calls `on_change` instead."""

    def __init__(self, key: bytes, start_revision: int, on_change: Callable[[], None]) -> None:
        super().__init__((key, b""), _NO_PUTS, start_revision)
        self._on_change = on_change

    def wake(self) -> None:
        self._on_change()


class KeyLease(AsyncLease):
    """The lease of one key. It counts as lost once that key is deleted, even if it returns.

    Between renewals, the lease's own thread or task has the key watched on the client's shared
    connection. It reads the key while that watch does not work, and after a compaction.
    """

    def __init__(self, pool: Pool, ttl: int) -> None:
        super().__init__(pool, ttl)
        self._key, self._created = b"", 0
        self._watch: _Deletions | None = None
        self._feed: Feed | None = None
        self._check_at, self._give_up_at = monotonic() + _WATCH_DELAY, math.inf
        self._wakeup = pool.dialer.runtime.signal()

    def monitor(self, key: bytes, created: int) -> None:
        """Names the key, and the revision that has created it."""
        self._key, self._created = key, created

    def record_deletion(self) -> None:
        """Makes the lease count as lost."""
        self._end(f"its key {self._key!r} was deleted")

    def _end(self, reason: str) -> None:
        super()._end(reason)
        self._wakeup.set()

    async def _keep_alive(self) -> None:
        try:
            await super()._keep_alive()
        finally:
            self._stop_watch()

    async def _wait_for_renewal(self, until: float) -> None:
        while monotonic() < until:
            # Whatever changes after this line sets the signal.
            wakeup = self._wakeup = self._pool.dialer.runtime.signal()
            if self.lost:
                return
            if (watch := self._running_watch()) and watch.has_begun and watch.stream:
                await wakeup.wait(until)
            elif monotonic() < self._check_at:
                await wakeup.wait(min(until, self._check_at))
            elif not self._created:
                self._check_at = monotonic() + _WATCH_DELAY
            else:
                self._check_at = monotonic() + _READ_INTERVAL
                # A first read could cost a connection, and the history since the put is short.
                revision = await self._read_key(until) if self._watch else self._created
                if revision and not self._running_watch():
                    self._start_watch(revision + 1)

    async def _read_key(self, until: float) -> int:
        """Returns a revision at which the key still existed, or 0."""
        try:
            result = await self._pool.call_until(Get(self._key, keys_only=True), until)
        except Refused as error:
            # Renewals may succeed while reads are refused, but the holder would miss a deletion.
            # So it relies on no renewal after the first refusal.
            self._give_up_at = min(self._give_up_at, self._valid_until)
            if monotonic() >= self._give_up_at:
                self._end(f"its key {self._key!r} could not be read for {self._ttl} s ({error})")
            return 0
        except Error:
            # The renewals decide whether an outage lasts too long.
            return 0
        self._give_up_at = math.inf
        if result.pairs and result.pairs[0].create_revision == self._created:
            return result.revision
        self.record_deletion()
        return 0

    def _running_watch(self) -> _Deletions | None:
        watch, feed = self._watch, self._feed
        return watch if watch and not watch.error and feed and feed.is_running() else None

    def _start_watch(self, start_revision: int) -> None:
        self._stop_watch()
        self._watch = _Deletions(self._key, start_revision, self._watch_changed)
        # If no thread can start, reads take the place of the watch.
        with suppress(RuntimeError):
            self._feed = subscribe(self._pool, self._watch)

    def _stop_watch(self) -> None:
        feed, self._feed = self._feed, None
        if feed and self._watch:
            feed.keep_until = monotonic() + _FEED_IDLE_TIME
            self._watch.end(Closed("the watch is closed"))
            feed.update(self._watch)

    def _watch_changed(self) -> None:
        if self._watch and self._watch.events:
            self.record_deletion()
        self._wakeup.set()
