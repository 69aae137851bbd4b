"""A queue with the keys of the Rust client: NAME/items/PRIORITY/REVISION, and NAME/claims/..."""

import math
from collections.abc import Iterable, Sequence
from contextlib import suppress
from time import monotonic
from typing import Any, Self

from ._atomic import Append, Claim, claim_wait, non_empty
from ._errors import LEASE_NOT_FOUND, NO_SPACE, RESPONSE_TOO_LARGE, Error, LeaseLost, Refused
from ._marks import ClaimedItem, Marks
from ._pool import Pool
from ._requests import Data, Delete, Operation, Txn, integer, list_of
from ._results import ClaimResult, TxnResult
from ._runtime import end_of_wait

# The seconds of one wait at the server. Between two, a consumer notices that its queue is closed.
_WAIT_MAX = 1.0
# The seconds before the next wait, if the server has ended one early.
_PAUSE = 0.05


class AsyncQueue:
    """One producer or consumer of a queue. Items leave by priority, and then in order of arrival.

    `timeout` limits the wait for an item; it may be 0, or `None` for no limit. Each request also
    has the client's timeout. Leaving the block closes the queue.
    """

    def __init__(self, pool: Pool, name: Data, ttl: int) -> None:
        name = non_empty("name", name)
        self._pool = pool
        self._items, self._claims = name + b"/items/", name + b"/claims/"
        self._marks = Marks(pool, integer("ttl", ttl, 1))

    async def put(self, value: Data, *, priority: int = 32768) -> int:
        """Adds an item, and returns the revision. Priorities are 0 to 65535, the lowest first."""
        self._marks.check_open()
        prefix = self._items + b"%05d/" % integer("priority", priority, 0, 1 << 16)
        return (await self._pool.call(Append(prefix, value))).revision

    async def claim(self, timeout: float | None = None) -> ClaimedItem | None:
        """Reserves the next item, or returns `None` after `timeout`."""
        return next(iter(await self.claim_many(1, timeout)), None)

    async def claim_many(self, count: int, timeout: float | None = None) -> list[ClaimedItem]:
        """Reserves up to `count` items in one request. Only after `timeout` are there none."""
        until = end_of_wait(timeout)
        integer("count", count, 1, 1 << 32)
        while not (items := await self._try_claim(count)) and await self._wait(until):
            pass
        return items

    async def take(self, timeout: float | None = None) -> bytes | None:
        """Removes the next item and returns its value, or returns `None` after `timeout`."""
        until = end_of_wait(timeout)
        while (value := await self._try_take()) is None and await self._wait(until):
            pass
        return value

    async def complete(self, *items: ClaimedItem, then: Iterable[Operation[Any]] = ()) -> TxnResult:
        """Removes claimed items in one transaction with `then`, and returns the results of `then`.

        If a claim was lost, this runs nothing, releases the other items, and raises `LeaseLost`.
        """
        then = list_of("then", then, Operation)
        list_of("items", items, ClaimedItem)
        result = await self._pool.call(_completion(items, then))
        await self._end_completion(items, result)
        del result.results[len(then) :]
        return result

    async def complete_and_claim(
        self, *items: ClaimedItem, count: int = 1, then: Iterable[Operation[Any]] = ()
    ) -> list[ClaimedItem]:
        """Like `complete`, but the same request claims up to `count` items. It does not wait.

        If a failover loses the new items, this releases them and returns none.
        """
        then = list_of("then", then, Operation)
        list_of("items", items, ClaimedItem)
        integer("count", count, 1, 1 << 32)
        async with self._marks as lease:
            claim = Claim(self._items, self._claims, limit=count, lease=lease)
            try:
                result = await self._pool.call(_completion(items, [claim, *then]))
            except Error as error:
                if error.code != RESPONSE_TOO_LARGE:
                    raise
                # Only the branch that completes has a result that may be too long to be kept.
                self._marks.known.difference_update(items)
                self._marks.release_unknown()
                return []
            claimed = self._record(result.results[0]) if result else []
        await self._end_completion(items, result)
        return claimed

    async def release(self, *items: ClaimedItem) -> None:
        """Gives items back to the queue. Those whose claims were lost are left as they are."""
        list_of("items", items, ClaimedItem)
        releases = [Txn([it.held()], [Delete(it.mark)]) for it in items]
        self._marks.known.difference_update(items)
        try:
            for outcome in await self._pool.batch(releases, None):
                if isinstance(outcome, Error):
                    raise outcome
        except BaseException:
            self._marks.release_unknown()
            raise

    async def close(self) -> None:
        """Releases the claimed items, and ends the waits. The items stay in the queue."""
        await self._marks.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    async def _try_claim(self, count: int) -> list[ClaimedItem]:
        try:
            return await self._claim(count)
        except Error as error:
            if error.code not in (LEASE_NOT_FOUND, RESPONSE_TOO_LARGE):
                raise
        # This claim has a new lease, and gets the items of a result that was not kept.
        return await self._claim(count)

    async def _claim(self, count: int) -> list[ClaimedItem]:
        async with self._marks as lease:
            claim = Claim(self._items, self._claims, limit=count, lease=lease)
            return self._record(await self._pool.call(claim))

    def _record(self, result: ClaimResult) -> list[ClaimedItem]:
        start = len(self._items)
        items = [
            ClaimedItem(it.key, it.value, self._claims + it.key[start:], result.revision)
            for it in result.pairs
        ]
        self._marks.known.update(items)
        return items

    async def _try_take(self) -> bytes | None:
        # A session does not keep a long result, and any item may be long. So it is marked first.
        try:
            items = await self._try_claim(1)
        except Refused as error:
            if error.code != NO_SPACE:
                raise
            # A full store refuses marks, and taking items is the way to free its space.
            taken = await self._pool.call(Claim(self._items, self._claims, delete=True))
            return taken.pairs[0].value if taken.pairs else None
        if not items:
            return None
        try:
            await self.complete(*items)
        except BaseException as error:
            self._marks.known.difference_update(items)
            self._marks.release_unknown()
            if isinstance(error, LeaseLost):
                return None
            raise
        return items[0].value

    async def _end_completion(self, items: Sequence[ClaimedItem], result: TxnResult) -> None:
        if not result:
            # If that fails, the marks are removed in the background.
            with suppress(Error):
                await self.release(*items)
            raise LeaseLost(
                f"a claim on an item in {self._items!r} is lost, so nothing was completed: its "
                "lease has ended, or the item was already completed or released"
            )
        self._marks.known.difference_update(items)

    async def _wait(self, until: float) -> bool:
        """Waits at the server until a claim could succeed; returns false at `until`."""
        pool = self._pool
        while (left := min(until - monotonic(), _WAIT_MAX)) > 0:
            self._marks.check_open()
            end = monotonic() + left
            request = claim_wait(self._items, self._claims, math.ceil(left * 1000))
            if await pool.call(request, left + pool.timeout):
                return True
            await pool.dialer.runtime.signal().wait(min(end, monotonic() + _PAUSE))
        return False


def _completion(items: Sequence[ClaimedItem], operations: list[Operation[Any]]) -> Txn:
    """Returns the transaction that runs operations and removes items, if all claims still last."""
    deletes = [Delete(key) for it in items for key in (it.key, it.mark)]
    return Txn([it.held() for it in items], [*operations, *deletes])
