"""Locks and elections with etcd's keys: each contender puts NAME/LEASE, and the oldest key wins."""

from collections.abc import AsyncIterator
from contextlib import suppress
from time import monotonic
from typing import Self

from ._errors import LEASE_NOT_FOUND, Closed, Compacted, LeaseLost, Refused, Unavailable
from ._key_lease import KeyLease
from ._pool import Pool
from ._requests import Compare, Data, Get, Put, Txn, integer, interval, to_bytes
from ._results import GetResult, KeyValue
from ._runtime import end_of_wait
from ._watch import AsyncWatch

# How often a waiting contender looks whether its own lease is lost, in seconds.
_LEASE_CHECK_INTERVAL = 0.5


class AsyncLock:
    """One contender for a fair lock. It is not reentrant; each task or thread needs its own.

    Leaving its block releases the lock, and raises `LeaseLost` if the lock was lost before.
    """

    def __init__(self, pool: Pool, name: Data, ttl: int, value: Data = b"") -> None:
        self._pool, self._ttl = pool, integer("ttl", ttl, 1)
        self._prefix, self._value = to_bytes("name", name) + b"/", to_bytes("value", value)
        if not name:
            raise ValueError("name must not be empty")
        self._lease: KeyLease | None = None
        self._key, self._fence = b"", 0

    @property
    def fence(self) -> int:
        """A number that is larger for each new holder, for resources outside the store."""
        self._holder_lease()
        return self._fence

    @property
    def lost(self) -> bool:
        """Whether the lock is not acquired, its key was deleted, or its lease may have ended."""
        return not self._fence or self._lease is None or self._lease.lost

    def held(self) -> Compare:
        """Returns a condition for transactions that holds only while this holder has the lock."""
        return Compare(self._key, "create_revision", "==", self.fence)

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits until the lock is lost, at most `timeout` seconds; returns whether it is."""
        return await self._holder_lease().wait_lost(timeout)

    async def acquire(self, timeout: float | None = None) -> bool:
        """Acquires the lock. Returns false if others still precede it after `timeout` seconds.

        Raises `Unavailable` if no member has answered by then.
        Members get at least a third of `silence_timeout` to answer.
        """
        until, lease = end_of_wait(timeout), KeyLease(self._pool, self._ttl)
        deadline = self._pool.at_least_one_try(until)
        if self._lease:
            raise RuntimeError("this lock object is in use; release it, or create another one")
        self._lease, self._fence, fence = lease, 0, 0
        try:
            await lease._grant(deadline)
            self._key = self._prefix + b"%x" % lease.id
            self._fence = fence = await self._wait_in_queue(lease, until, deadline)
        finally:
            if not fence:
                # Once the lease has ended, a delayed request cannot create the key any more.
                self._lease = None
                await lease._abandon()
        return bool(fence)

    async def release(self) -> None:
        """Releases the lock, if it is held. If no member can be reached, it expires instead."""
        lease, self._lease = self._lease, None
        if lease:
            await lease.close()

    async def __aenter__(self) -> Self:
        await self.acquire()
        return self

    async def __aexit__(self, *exception: object) -> None:
        lease, self._lease = self._lease, None
        if lease:
            await lease.__aexit__(*exception)

    def _holder_lease(self) -> KeyLease:
        if not self._fence or not self._lease:
            raise RuntimeError("the lock is not held; acquire it first")
        return self._lease

    def _deleted(self) -> LeaseLost:
        return LeaseLost(f"the key {self._key!r} is gone: its lease has ended, or it was deleted")

    async def _wait_in_queue(self, lease: KeyLease, until: float, deadline: float) -> int:
        """Returns the revision of the contender's key once it is the oldest, or 0 at `until`."""
        created, is_taken = 0, False
        while not is_taken or monotonic() < until:
            lease.check()
            try:
                created = created or await self._enqueue(lease, deadline)
                lease.monitor(self._key, created)
                last = Get(
                    self._prefix,
                    prefix=True,
                    limit=2,
                    sort_by="create_revision",
                    descending=True,
                    keys_only=True,
                    max_create_revision=created,
                )
                queue = await self._pool.call_until(last, deadline)
                lease.check()
                if not queue.pairs or queue.pairs[0].key != self._key:
                    raise self._deleted()
                if len(queue.pairs) == 1:
                    return created
                is_taken = True
                await self._wait_for_delete(queue.pairs[1].key, queue.revision, lease, until)
            except Unavailable:
                left = max(until - monotonic(), 0)
                if not left and not is_taken:
                    raise
                await lease.wait_lost(min(left, _LEASE_CHECK_INTERVAL))
        return 0

    async def _enqueue(self, lease: KeyLease, deadline: float) -> int:
        is_new = Compare(self._key, "create_revision", "==", 0)
        request = Txn([is_new], [Put(self._key, self._value, lease=lease.id)])
        try:
            result = await self._pool.call_until(request.repeatable(), deadline)
        except Refused as error:
            if error.code == LEASE_NOT_FOUND:
                raise self._deleted() from error
            raise
        if result:
            return result.revision
        # An earlier attempt has created the key.
        if pairs := (await self._pool.call_until(Get(self._key), deadline)).pairs:
            return pairs[0].create_revision
        raise self._deleted()

    async def _wait_for_delete(
        self, key: bytes, revision: int, lease: KeyLease, until: float
    ) -> None:
        # Each waiter watches only the one ahead of it, so a release wakes exactly one.
        watch = AsyncWatch(self._pool, (key, b""), revision + 1, puts=False)
        try:
            with suppress(Compacted):
                await watch._begin(until)
                while not lease.lost and (left := until - monotonic()) > 0:
                    if await watch.next(min(left, _LEASE_CHECK_INTERVAL)):
                        return
        finally:
            await watch.close()


class AsyncElection(AsyncLock):
    """A lock whose holder, the leader, publishes a value. `acquire` campaigns; `release` resigns."""

    async def proclaim(self, value: Data) -> None:
        """Changes the published value, or raises `LeaseLost` if this contender no longer leads."""
        lease = self._holder_lease()
        lease.check()
        if not await self._pool.call(Txn([self.held()], [Put(self._key, value, lease=lease.id)])):
            lease.record_deletion()
            raise self._deleted()

    async def leader(self) -> KeyValue | None:
        """Returns the leader's key and value, or `None` if nobody leads."""
        return next(iter((await _oldest(self._pool, self._prefix)).pairs), None)

    def observe(self) -> AsyncIterator[KeyValue]:
        """Yields the leader, and then the current one after each change of the leader or value."""
        return _Observer(self._pool, self._prefix)


class _Observer(AsyncIterator[KeyValue]):
    def __init__(self, pool: Pool, prefix: bytes) -> None:
        self._pool, self._prefix = pool, prefix
        self._last: KeyValue | None = None

    async def __anext__(self) -> KeyValue:
        while True:
            try:
                result = await _oldest(self._pool, self._prefix)
                if result.pairs and result.pairs[0] != self._last:
                    self._last = result.pairs[0]
                    return self._last
                keys = interval(self._prefix, None, True)
                async with AsyncWatch(self._pool, keys, result.revision + 1) as watch:
                    await watch.next()
            except Compacted:
                continue
            except Closed:
                raise StopAsyncIteration from None


async def _oldest(pool: Pool, prefix: bytes) -> GetResult:
    return await pool.call(Get(prefix, prefix=True, limit=1, sort_by="create_revision"))
