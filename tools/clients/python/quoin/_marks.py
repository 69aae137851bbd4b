"""The marks of one consumer of a queue, and their lease."""

from contextlib import suppress
from dataclasses import dataclass, field

from ._dialer import SingleFlight
from ._errors import LEASE_NOT_FOUND, Closed, Error, NotExecuted
from ._lease import AsyncLease
from ._pool import Pool
from ._requests import Compare, Put, Txn


@dataclass(frozen=True, slots=True)
class ClaimedItem:
    """An item that is reserved until its consumer completes or releases it, or loses its lease.

    If another consumer claims the item later, that claim has a larger `fence`.
    """

    key: bytes
    value: bytes = field(compare=False)
    mark: bytes
    fence: int

    def held(self) -> Compare:
        """Returns a condition for transactions that holds only while this claim lasts."""
        return Compare(self.mark, "create_revision", "==", self.fence)


class Marks:
    """Each claim runs in an `async with` block, which gives the lease's id. Blocks take turns.

    A claim without a result may have put marks, or may still do so, and they would hide their items
    as long as the lease is renewed. So the known marks then move to a new lease, and the old one is
    revoked. Deleting the unknown marks instead would miss a claim that arrives late.
    """

    def __init__(self, pool: Pool, ttl: int) -> None:
        self.known: set[ClaimedItem] = set()
        self._pool, self._ttl = pool, ttl
        self._lease: AsyncLease | None = None
        self._needs_new_lease = self._is_closed = False
        self._turn = SingleFlight(pool.dialer.runtime)

    def check_open(self) -> None:
        """Raises `Closed` after `close`."""
        if self._is_closed:
            raise Closed("the queue is closed; call the client's `queue` again")

    def release_unknown(self) -> None:
        """Removes the marks that are not `known`, in the background or before the next claim."""
        self._needs_new_lease = True
        work = self._update_lease_in_turn()
        try:
            self._pool.dialer.spawn(work)
        except RuntimeError:
            # No thread can start, or the event loop is closed.
            work.close()

    async def close(self) -> None:
        """Removes all marks, after any claim that has begun."""
        self._is_closed = True
        await self._wait_for_turn()
        self._turn.end()
        if self._lease:
            await self._lease.close()

    async def __aenter__(self) -> int:
        await self._wait_for_turn()
        try:
            return await self._update_lease()
        except BaseException:
            self._turn.end()
            raise

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        try:
            if error and (not isinstance(error, NotExecuted) or error.code == LEASE_NOT_FOUND):
                self.release_unknown()
        finally:
            self._turn.end()

    async def _wait_for_turn(self) -> None:
        while not await self._turn.begin(self._pool.deadline()):
            pass

    async def _update_lease_in_turn(self) -> None:
        with suppress(Error):
            async with self:
                pass

    async def _update_lease(self) -> int:
        """Returns the id of a lease that is not lost, and has only known marks."""
        self.check_open()
        old = self._lease
        if not old or old.lost:
            # In a forked child, these are the parent's.
            self.known.clear()
        elif not self._needs_new_lease:
            return old.id
        self._lease = None
        self._needs_new_lease = False
        try:
            self._lease = new = await AsyncLease(self._pool, self._ttl)
            items = self.known.copy()
            moves = [Txn([it.held()], [Put(it.mark, b"", lease=new.id)]) for it in items]
            # If a move fails, its claim ends with the old lease, as it would in an outage.
            await self._pool.batch(moves, None)
        finally:
            if old:
                await old._abandon()
        return new.id
