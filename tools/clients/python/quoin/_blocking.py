"""The blocking classes. Each method runs its asynchronous twin, and has the same signature."""

from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import suppress
from functools import wraps
from typing import Any, Concatenate, Self, cast, overload

from ._blocking_io import BLOCKING, run
from ._cache import AsyncCache
from ._client import AsyncClient, BaseClient
from ._errors import Unavailable
from ._lease import AsyncLease
from ._lock import AsyncElection, AsyncLock
from ._queue import AsyncQueue
from ._range import AsyncRange
from ._requests import Data
from ._results import Event, KeyValue
from ._watch import AsyncWatch


def _forward[**P, T, U](
    method: Callable[Concatenate[Any, P], T], convert: Callable[[T], U]
) -> Callable[Concatenate[Any, P], U]:
    """Returns a method that calls `method` on the object's `_core`, and converts the result."""

    @wraps(method)
    def forwarded(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> U:
        return convert(method(self._core, *args, **kwargs))

    return forwarded


def _blocking[**P, T](
    method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Any, P], T]:
    return _forward(method, run)


class _Iterator[T](Iterator[T]):
    def __init__(self, core: AsyncIterator[T]) -> None:
        self._core = core

    def __next__(self) -> T:
        try:
            return run(cast("Coroutine[Any, Any, T]", self._core.__anext__()))
        except StopAsyncIteration:
            raise StopIteration from None


class _ContextManager:
    _core: Any

    def __enter__(self) -> Self:
        run(self._core.__aenter__())
        return self

    def __exit__(self, *exception: object) -> None:
        run(self._core.__aexit__(*exception))


class Range(_Iterator[KeyValue]):
    """An iterator over pairs in the order of their keys, all read at one revision."""

    _core: AsyncRange

    @property
    def revision(self) -> int:
        """The revision of the pairs, which is known once the iteration has begun."""
        return self._core.revision


class Watch(_Iterator[Event], _ContextManager):
    """An iterator over every change of some keys, exactly once and in order, across reconnects.

    It raises `Compacted` rather than skip events, and ends when it is closed.
    """

    _core: AsyncWatch

    def __init__(self, core: AsyncWatch) -> None:
        super().__init__(run(core.__aenter__()))

    @property
    def revision(self) -> int:
        """The revision up to which all events have been delivered. Resume at the next one."""
        return self._core.revision

    next = _blocking(AsyncWatch.next)
    next_revision = _blocking(AsyncWatch.next_revision)
    revisions = _forward(AsyncWatch.revisions, _Iterator[list[Event]])
    close = _blocking(AsyncWatch.close)


class Cache[T](_ContextManager):
    """A copy in memory of the keys with a prefix, which a thread updates. Threads may share it.

    In a forked child, the first read waits until the keys have been read again.
    """

    def __init__(self, core: AsyncCache[T]) -> None:
        self._core: AsyncCache[T] = run(core.__aenter__())

    @property
    def revision(self) -> int:
        """The revision that the cache shows."""
        return self._running().revision

    @property
    def error(self) -> Exception | None:
        """What currently keeps the cache from being updated. `None` does not mean it is current."""
        return self._core.error

    def get(self, key: Data) -> T | None:
        """Returns a key's pair or decoded value, or `None`. May raise `Stale` or `Undecodable`."""
        return self._running().get(key)

    def snapshot(self, *keys: Data) -> dict[bytes, T]:
        """Like `get`, for those of `keys` that exist, or else for all keys, at one revision."""
        return self._running().snapshot(*keys)

    sync = _blocking(AsyncCache.sync)
    close = _blocking(AsyncCache.close)

    def _running(self) -> AsyncCache[T]:
        # In a forked child, reads wait only for the first attempt; after that they raise `Stale`.
        if not self._core._is_running() and not self._core._is_retrying():
            with suppress(Unavailable):
                run(self._core.__aenter__())
        return self._core


class Lease(_ContextManager):
    """A lease that a thread renews.

    Leaving its block revokes it, and raises `LeaseLost` if it was lost before.
    """

    def __init__(self, core: AsyncLease) -> None:
        self._core: AsyncLease = run(core.__aenter__())

    @property
    def id(self) -> int:
        """The id, for the argument `lease` of a put."""
        return self._core.id

    @property
    def lost(self) -> bool:
        """Whether the lease may have ended. This is final, and always true in a forked child."""
        return self._core.lost

    check = _forward(AsyncLease.check, lambda result: result)
    wait_lost = _blocking(AsyncLease.wait_lost)
    close = _blocking(AsyncLease.close)


class Lock(_ContextManager):
    """One contender for a fair lock. It is not reentrant; each thread needs its own.

    Leaving its block releases the lock, and raises `LeaseLost` if the lock was lost before.
    """

    def __init__(self, core: AsyncLock) -> None:
        self._core: AsyncLock = core

    @property
    def fence(self) -> int:
        """A number that is larger for each new holder, for resources outside the store."""
        return self._core.fence

    @property
    def lost(self) -> bool:
        """Whether the lock is not acquired, its key was deleted, or its lease may have ended."""
        return self._core.lost

    held = _forward(AsyncLock.held, lambda result: result)
    wait_lost = _blocking(AsyncLock.wait_lost)
    acquire = _blocking(AsyncLock.acquire)
    release = _blocking(AsyncLock.release)


class Election(Lock):
    """A lock whose holder, the leader, publishes a value. `acquire` campaigns; `release` resigns."""

    proclaim = _blocking(AsyncElection.proclaim)
    leader = _blocking(AsyncElection.leader)
    observe = _forward(AsyncElection.observe, _Iterator[KeyValue])


class Queue(_ContextManager):
    """One producer or consumer of a queue. Items leave by priority, and then in order of arrival.

    `timeout` limits the wait for an item; it may be 0, or `None` for no limit. Each request also
    has the client's timeout. Leaving the block closes the queue.
    """

    def __init__(self, core: AsyncQueue) -> None:
        self._core: AsyncQueue = core

    put = _blocking(AsyncQueue.put)
    claim = _blocking(AsyncQueue.claim)
    claim_many = _blocking(AsyncQueue.claim_many)
    take = _blocking(AsyncQueue.take)
    complete = _blocking(AsyncQueue.complete)
    complete_and_claim = _blocking(AsyncQueue.complete_and_claim)
    release = _blocking(AsyncQueue.release)
    close = _blocking(AsyncQueue.close)


class Client(BaseClient):
    """A blocking client. Threads may share it, and it keeps working after a fork.

    Keys and values are bytes, or text that is encoded as UTF-8. A failed call raises `NotExecuted`
    or, if it is a write that may have taken place, `OutcomeUnknown`.
    """

    _runtime = BLOCKING

    @property
    def _core(self) -> BaseClient:
        # The methods of AsyncClient use only the pool, which this class has, too.
        return self

    get = _blocking(AsyncClient.get)
    put = _blocking(AsyncClient.put)
    delete = _blocking(AsyncClient.delete)
    add = _blocking(AsyncClient.add)
    append = _blocking(AsyncClient.append)
    claim = _blocking(AsyncClient.claim)
    range = _forward(AsyncClient.range, Range)
    count = _blocking(AsyncClient.count)
    txn = _blocking(AsyncClient.txn)
    execute = _blocking(AsyncClient.execute)
    batch = _blocking(AsyncClient.batch)
    watch = _forward(AsyncClient.watch, Watch)
    lease = _forward(AsyncClient.lease, Lease)
    lock = _forward(AsyncClient.lock, Lock)
    election = _forward(AsyncClient.election, Election)
    queue = _forward(AsyncClient.queue, Queue)
    grant = _blocking(AsyncClient.grant)
    renew = _blocking(AsyncClient.renew)
    revoke = _blocking(AsyncClient.revoke)
    lease_info = _blocking(AsyncClient.lease_info)
    leases = _blocking(AsyncClient.leases)
    compact = _blocking(AsyncClient.compact)
    status = _blocking(AsyncClient.status)
    alarms = _blocking(AsyncClient.alarms)
    close = _blocking(AsyncClient.close)

    @overload
    def cache(
        self, prefix: Data, *, max_staleness: float | None = None, decode: None = None
    ) -> Cache[KeyValue]: ...

    @overload
    def cache[T](
        self, prefix: Data, *, max_staleness: float | None = None, decode: Callable[[KeyValue], T]
    ) -> Cache[T]: ...

    def cache(
        self,
        prefix: Data,
        *,
        max_staleness: float | None = None,
        decode: Callable[[KeyValue], Any] | None = None,
    ) -> Cache[Any]:
        """Copies the keys with a prefix into memory; for the options see `AsyncClient.cache`."""
        return Cache(AsyncCache(self._pool, prefix, max_staleness, decode))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()
