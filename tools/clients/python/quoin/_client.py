"""The calls of a client. `Client` runs the same code on the blocking runtime."""

import ssl
from collections.abc import Callable, Iterable
from typing import Any, Self, overload

from . import _frames as frames
from . import _requests as requests
from ._asyncio_io import ASYNCIO
from ._atomic import Add, Append, Claim
from ._cache import AsyncCache
from ._dialer import Dialer
from ._endpoints import parse_endpoints
from ._errors import BatchError, Error
from ._lease import AsyncLease
from ._lock import AsyncElection, AsyncLock
from ._pool import Pool
from ._queue import AsyncQueue
from ._range import AsyncRange
from ._requests import Compare, Data, Delete, Get, Operation, Request, Txn, interval, to_bytes
from ._results import (
    AddResult,
    Alarm,
    AppendResult,
    ClaimResult,
    DeleteResult,
    KeyValue,
    LeaseInfo,
    PutResult,
    Status,
    TxnResult,
)
from ._runtime import Runtime, seconds
from ._watch import AsyncWatch


class BaseClient:
    """The settings that both clients accept."""

    _runtime: Runtime

    def __init__(
        self,
        endpoints: str | Iterable[str] = "127.0.0.1:2379",
        *,
        timeout: float = 10,
        silence_timeout: float = 3,
        tls: ssl.SSLContext | None = None,
        user: str | None = None,
        password: Data | None = None,
        token: Data | None = None,
    ) -> None:
        """Creates a client, which connects at its first call.

        Args:
            endpoints: The addresses of all members, as HOST:PORT or as URLs.
            timeout: The seconds for a call with all its attempts, unless it has its own timeout.
            silence_timeout: The seconds after which watches leave a member that sends nothing.
                Calls leave it after a quarter of this time. Also the limit for connecting.
            tls: The settings for TLS; see `tls_context`.
            user: The name with which the client logs in, and renews its token.
            password: The password of that user.
            token: A token that another service has signed, instead of a user and a password.
        """
        if (user is None) != (password is None) or (user is not None and token is not None):
            raise ValueError("give user and password together, or only token")
        name = to_bytes("user", user or "")
        if user is not None and not 0 < len(name) <= 1024:
            raise ValueError(f"user must have 1 to 1024 bytes, not {len(name)}")
        dialer = Dialer(
            self._runtime,
            parse_endpoints(endpoints, tls),
            seconds("silence_timeout", silence_timeout),
            name,
            to_bytes("password", password or ""),
            to_bytes("token", token or ""),
        )
        self._pool = Pool(dialer, seconds("timeout", timeout))


class AsyncClient(BaseClient):
    """A client for the tasks of one event loop at a time. Concurrent calls are pipelined.

    Keys and values are bytes, or text that is encoded as UTF-8. A failed call raises `NotExecuted`
    or, if it is a write that may have taken place, `OutcomeUnknown`.
    """

    _runtime = ASYNCIO

    async def get(
        self,
        key: Data,
        *,
        revision: int = 0,
        serializable: bool = False,
        timeout: float | None = None,
    ) -> KeyValue | None:
        """Returns a key's pair, or `None` if it is missing. A `serializable` read may be stale."""
        request = requests.get(key, revision, serializable)
        pairs = (await self._pool.call(request, timeout)).pairs
        return pairs[0] if pairs else None

    async def put(
        self,
        key: Data,
        value: Data,
        *,
        lease: int = 0,
        previous: bool = False,
        timeout: float | None = None,
    ) -> PutResult:
        """Sets a key. `lease` is a lease's id; `previous` requests the replaced pair."""
        return await self._pool.call(requests.put(key, value, lease, previous), timeout)

    async def delete(
        self,
        key: Data,
        end: Data | None = None,
        *,
        prefix: bool = False,
        previous: bool = False,
        timeout: float | None = None,
    ) -> DeleteResult:
        """Deletes a key, the keys from `key` to before `end`, or those with a prefix."""
        return await self._pool.call(Delete(key, end, prefix=prefix, previous=previous), timeout)

    async def add(
        self,
        key: Data,
        delta: int = 1,
        *,
        floor: int | None = None,
        ceiling: int | None = None,
        lease: int = 0,
        timeout: float | None = None,
    ) -> AddResult:
        """Adds to a key's value, a decimal 64-bit integer. A missing key is 0, and gets `lease`.

        Raises `OutOfBounds` if the sum would be below `floor` or above `ceiling`.
        """
        request = Add(key, delta, floor=floor, ceiling=ceiling, lease=lease)
        return await self._pool.call(request, timeout)

    async def append(
        self,
        prefix: Data,
        value: Data,
        *,
        suffix: Data = b"",
        lease: int = 0,
        timeout: float | None = None,
    ) -> AppendResult:
        """Puts a value at the key `prefix`, the revision in 16 hexadecimal digits, and `suffix`."""
        return await self._pool.call(Append(prefix, value, suffix=suffix, lease=lease), timeout)

    async def claim(
        self,
        items: Data,
        marks: Data,
        *,
        limit: int = 1,
        lease: int = 0,
        delete: bool = False,
        timeout: float | None = None,
    ) -> ClaimResult:
        """Marks or deletes the first unmarked items, and does not wait for any; see `Claim`."""
        request = Claim(items, marks, limit=limit, lease=lease, delete=delete)
        return await self._pool.call(request, timeout)

    def range(
        self,
        key: Data,
        end: Data | None = None,
        *,
        prefix: bool = False,
        limit: int | None = None,
        revision: int = 0,
        keys_only: bool = False,
        serializable: bool = False,
    ) -> AsyncRange:
        """Iterates over the pairs from `key` to before `end`, or with a prefix, page by page."""
        keys = interval(key, end, prefix)
        return AsyncRange(self._pool, keys, limit, revision, keys_only, serializable)

    async def count(
        self,
        key: Data,
        end: Data | None = None,
        *,
        prefix: bool = False,
        timeout: float | None = None,
    ) -> int:
        """Returns the number of keys from `key` to before `end`, or with a prefix."""
        return (await self._pool.call(Get(key, end, prefix=prefix, count_only=True), timeout)).count

    async def txn(
        self,
        when: Iterable[Compare] = (),
        then: Iterable[Operation[Any]] = (),
        otherwise: Iterable[Operation[Any]] = (),
        *,
        timeout: float | None = None,
    ) -> TxnResult:
        """Atomically runs `then` if all comparisons in `when` hold, and else `otherwise`."""
        return await self._pool.call(Txn(when, then, otherwise), timeout)

    async def execute[T](self, operation: Operation[T], *, timeout: float | None = None) -> T:
        """Runs one operation, for options that the other methods lack, such as sorting."""
        if not isinstance(operation, Operation):
            raise TypeError(f"operation must be a quoin.Operation, not {type(operation).__name__}")
        return await self._pool.call(operation, timeout)

    async def batch[T](
        self, operations: Iterable[Operation[T]], *, timeout: float | None = None
    ) -> list[T]:
        """Pipelines any number of operations, and returns their results, or raises `BatchError`.

        Writes take effect in order, but not atomically; reads may miss them. `timeout` covers the
        whole batch; without it, each thousand operations have the client's timeout.
        """
        operations = requests.list_of("operations", operations, Operation)
        results = await self._pool.batch(operations, timeout)
        if failed := [result for result in results if isinstance(result, Error)]:
            summary = f"{len(failed)} of {len(results)} operations have failed (see .results)"
            error = BatchError(f"{summary}; the first: {failed[0]}")
            error.results = results
            raise error
        return results

    def watch(
        self,
        key: Data,
        end: Data | None = None,
        *,
        prefix: bool = False,
        start_revision: int = 0,
        previous: bool = False,
        puts: bool = True,
        deletes: bool = True,
    ) -> AsyncWatch:
        """Watches a key, an interval or a prefix, from `start_revision` or else from now.

        `previous` requests each key's earlier pair; `puts` and `deletes` select the events.
        """
        keys = interval(key, end, prefix)
        return AsyncWatch(self._pool, keys, start_revision, previous, puts, deletes)

    @overload
    def cache(
        self, prefix: Data, *, max_staleness: float | None = None, decode: None = None
    ) -> AsyncCache[KeyValue]: ...

    @overload
    def cache[T](
        self, prefix: Data, *, max_staleness: float | None = None, decode: Callable[[KeyValue], T]
    ) -> AsyncCache[T]: ...

    def cache(
        self,
        prefix: Data,
        *,
        max_staleness: float | None = None,
        decode: Callable[[KeyValue], Any] | None = None,
    ) -> AsyncCache[Any]:
        """Returns a copy in memory of the keys with a prefix, which is updated until it is closed.

        With `max_staleness`, a read contains every write that was acknowledged more than this many
        seconds ago, or raises `Stale`. `decode` is called in the background, once for each new or
        changed pair, and reads return its result instead of the pair.
        """
        return AsyncCache(self._pool, prefix, max_staleness, decode)

    def lease(self, ttl: int = 10) -> AsyncLease:
        """Returns a lease of `ttl` seconds that renews itself until it is closed."""
        return AsyncLease(self._pool, ttl)

    def lock(self, name: Data, *, ttl: int = 10) -> AsyncLock:
        """Returns a contender for a lock. If its process dies, others wait up to `ttl` seconds."""
        return AsyncLock(self._pool, name, ttl)

    def election(self, name: Data, value: Data = b"", *, ttl: int = 10) -> AsyncElection:
        """Returns an election to observe, or to campaign in with `value`."""
        return AsyncElection(self._pool, name, ttl, value)

    def queue(self, name: Data, *, ttl: int = 10) -> AsyncQueue:
        """Returns a producer or consumer. If its process dies, its claims last `ttl` seconds."""
        return AsyncQueue(self._pool, name, ttl)

    async def grant(self, ttl: int, *, timeout: float | None = None) -> int:
        """Returns the id of a new lease that expires after `ttl` seconds unless you renew it."""
        return (await self._pool.call(requests.grant(ttl), timeout)).id

    async def renew(self, lease: int, *, timeout: float | None = None) -> int:
        """Renews a lease once. Returns its seconds to live, or 0 if it does not exist."""
        return (await self._pool.call(requests.keep_alive(lease), timeout)).ttl

    async def revoke(self, lease: int, *, timeout: float | None = None) -> None:
        """Ends a lease, and deletes its keys."""
        await self._pool.call(requests.revoke(lease), timeout)

    async def lease_info(
        self, lease: int, *, keys: bool = False, timeout: float | None = None
    ) -> LeaseInfo | None:
        """Returns a lease's time to live and, if requested, its keys; `None` if it is missing."""
        info = await self._pool.call(requests.time_to_live(lease, keys), timeout)
        return info if info.granted_ttl else None

    async def leases(self, *, timeout: float | None = None) -> list[int]:
        """Returns the ids of all leases."""
        return await self._pool.call(Request(frames.LEASES, bulky=True), timeout)

    async def compact(
        self, revision: int, *, physical: bool = False, timeout: float | None = None
    ) -> None:
        """Discards the history before `revision`; `physical` waits until its space is free."""
        await self._pool.call(requests.compact(revision, physical), timeout)

    async def status(self, *, timeout: float | None = None) -> Status:
        """Returns the state of the member that the client uses."""
        return await self._pool.call(Request(frames.STATUS), timeout)

    async def alarms(self, *, timeout: float | None = None) -> list[Alarm]:
        """Returns the raised alarms."""
        return await self._pool.call(requests.alarms(), timeout)

    async def close(self) -> None:
        """Releases the client's locks and self-renewing leases, and ends its watches and calls."""
        await self._pool.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()
