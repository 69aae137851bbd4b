"""The reader's side of a cache. A mirror updates and confirms it."""

import copy
import math
from collections.abc import Callable, Generator
from time import monotonic
from typing import Any, Self

from . import _process
from ._errors import Closed, Stale, Unavailable, Undecodable
from ._mirror import DecodeFailure, Mirror, uptime
from ._pool import Pool
from ._requests import Data, interval, to_bytes
from ._results import KeyValue
from ._runtime import end_of_wait, seconds
from ._values import MISSING, Values

# The resolution of the timers, in seconds.
_STALENESS_MIN = 0.001


class AsyncCache[T]:
    """A copy in memory of the keys with a prefix, which a task updates. It shows one revision.

    `async with` or `await` reads the keys. Reads of the cache are not awaited, and take no lock.
    """

    def __init__(
        self,
        pool: Pool,
        prefix: Data,
        max_staleness: float | None,
        decode: Callable[[KeyValue], T] | None,
    ) -> None:
        self._mirror: Mirror | None = None
        self._pool, self._decode = pool, decode
        self._keys = interval(to_bytes("prefix", prefix), None, True)
        self._bound = math.inf if max_staleness is None else seconds("max_staleness", max_staleness)
        if self._bound < _STALENESS_MIN:
            raise ValueError(f"max_staleness must be at least {_STALENESS_MIN}, not {self._bound}")
        if decode is not None and not callable(decode):
            raise TypeError(f"decode must be a function, not {type(decode).__name__}")
        self._is_closed = False

    @property
    def revision(self) -> int:
        """The revision that the cache shows."""
        return self._running_mirror().revision

    @property
    def error(self) -> Exception | None:
        """What currently keeps the cache from being updated. `None` does not mean it is current."""
        failure = self._mirror and self._mirror.failure
        return failure.error if failure else None

    def get(self, key: Data) -> T | None:
        """Returns a key's pair or decoded value, or `None`. May raise `Stale` or `Undecodable`."""
        key = to_bytes("key", key)
        value = self._fresh_values().get(key)
        return None if value is MISSING else self._decoded(key, value)

    def snapshot(self, *keys: Data) -> dict[bytes, T]:
        """Like `get`, for those of `keys` that exist, or else for all keys, at one revision."""
        names, values = [to_bytes("key", key) for key in keys], self._fresh_values()
        found = values.select(names) if names else values.copy()
        return {key: self._decoded(key, it) for key, it in found.items() if it is not MISSING}

    async def sync(self, timeout: float | None = None) -> None:
        """Waits until the cache has every write that was acknowledged before this call."""
        await self._confirm(self._pool.deadline() if timeout is None else end_of_wait(timeout))

    async def close(self) -> None:
        """Ends the updates. Later reads raise `Closed`."""
        self._is_closed = True
        if self._mirror:
            self._mirror.is_stopped = True
            self._mirror.wake()

    async def __aenter__(self) -> Self:
        if self._is_running():
            return self
        was_open = self._mirror is not None
        try:
            await self._confirm(math.inf)
            if self._bound < math.inf:
                # The keys may have taken longer than the bound, and so may the first small read,
                # which opens a connection.
                await self._confirm(math.inf)
                await self._confirm(math.inf)
        except BaseException:
            if self._mirror and not was_open:
                self._mirror.is_stopped = True
                self._mirror = None
            raise
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    def __await__(self) -> Generator[Any, None, AsyncCache[T]]:
        return self.__aenter__().__await__()

    def __del__(self) -> None:
        # The mirror notices this by itself. Waking it takes a lock that this thread may hold.
        if self._mirror:
            self._mirror.is_stopped = True

    def _check_open(self) -> None:
        self._pool.dialer.check_open()
        if self._is_closed:
            raise Closed("the cache is closed; create another one")

    def _is_running(self) -> bool:
        """Returns whether the keys have been read, and are being updated in this process."""
        self._check_open()
        mirror = self._mirror
        # Comparing the pid would cost each read a system call.
        return mirror is not None and mirror.is_running and mirror.forks == _process.forks

    def _is_retrying(self) -> bool:
        """Returns whether an attempt to read the keys has failed in this process."""
        mirror = self._mirror
        if mirror is None or mirror.is_stopped or mirror.forks != _process.forks:
            return False
        return mirror.failure is not None

    def _running_mirror(self) -> Mirror:
        if self._is_running() and self._mirror:
            return self._mirror
        if self._is_retrying():
            raise Stale(f"the cache has not read its keys in this process yet: {self.error}")
        raise Stale("the cache is not being updated in this process; await its sync() first")

    def _fresh_values(self) -> Values:
        mirror = self._running_mirror()
        # The clock comes first, so that a pause after it does not count against the values.
        if (age := uptime() - mirror.confirmed_at) > self._bound:
            cause = self.error or "the cluster, the network or this process is slow"
            raise Stale(
                f"the cache was last confirmed {age:.3f} s ago, which exceeds its bound: {cause}"
            )
        return mirror.values

    def _decoded(self, key: bytes, value: T | DecodeFailure) -> T:
        if isinstance(value, DecodeFailure):
            reason = f"the value of {key!r} cannot be decoded ({value.error!r}); write another one"
            raise Undecodable(reason) from value.error
        return value

    def _own_mirror(self) -> Mirror:
        """Returns a mirror that runs in the caller's process and event loop."""
        old, owner = self._mirror, self._pool.dialer.runtime.owner()
        if old and old.owner == owner and not old.is_stopped:
            return old
        mirror = new = Mirror(self._pool, self._keys, self._bound, self._decode)
        if old:
            old.is_stopped = True
            # The threads of a forked child agree on one mirror, without a lock.
            mirror = old.successors.setdefault(owner, new)
        self._mirror = mirror
        if mirror is new:
            self._pool.dialer.spawn(new.run())
        return mirror

    async def _confirm(self, until: float) -> None:
        """Waits for a confirmation. Without a time limit, the first failed attempt ends the wait."""
        self._check_open()
        called_at = uptime()
        mirror = self._own_mirror()
        while True:
            # Whatever changes after this line sets the signal.
            signal = mirror.has_result
            self._check_open()
            if mirror.confirmed_at > called_at:
                return
            if mirror.is_stopped:
                raise Unavailable("the cache's task has ended; call sync() again to start another")
            failure = mirror.failure
            is_final = failure and (until == math.inf or not isinstance(failure.error, Unavailable))
            if failure and is_final and failure.began_at > called_at:
                raise copy.copy(failure.error)
            if monotonic() >= until:
                reason = "the cache was not confirmed within the timeout"
                raise Unavailable(f"{reason}: {failure.error}" if failure else reason)
            mirror.is_confirmation_wanted = True
            mirror.wake()
            await signal.wait(until)
