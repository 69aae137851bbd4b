"""A lease that renews itself, and reports its loss no later than the server expires it."""

import math
from collections.abc import Generator
from contextlib import suppress
from time import monotonic
from typing import Any, Self

from . import _requests as requests
from ._errors import Closed, Error, LeaseLost
from ._pool import Pool
from ._process import current_process
from ._runtime import end_of_wait


class AsyncLease:
    """A lease that is renewed in the background. `async with` or `await` grants it.

    Leaving the block revokes it, and raises `LeaseLost` if it was lost before.
    """

    def __init__(self, pool: Pool, ttl: int) -> None:
        self._pool = pool
        self._ttl = requests.integer("ttl", ttl, 1)
        self._id = 0
        self._process = current_process()
        self._valid_until = 0.0
        self._loss = self._last_failure = ""
        self._is_released = False
        self._ended = pool.dialer.runtime.signal()

    @property
    def id(self) -> int:
        """The id, for the argument `lease` of a put."""
        if not self._id:
            raise RuntimeError("the lease has not been granted; use `async with` or `await` first")
        return self._id

    @property
    def lost(self) -> bool:
        """Whether the lease may have ended. This is final, and always true in a forked child."""
        return bool(self._loss_reason())

    def check(self) -> None:
        """Raises `LeaseLost`, with the reason, if the lease may have ended."""
        if reason := self._loss_reason():
            raise LeaseLost(f"the lease {self._id:x} is lost, because {reason}")

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits until the lease is lost, at most `timeout` seconds; returns whether it is."""
        until = end_of_wait(timeout)
        while not self.lost and monotonic() < until:
            await self._ended.wait(min(until, self._valid_until))
        return self.lost

    async def close(self) -> None:
        """Revokes the lease, which deletes its keys. If that fails, the lease expires instead."""
        if not self._is_released:
            await self._revoke(math.inf)

    async def __aenter__(self) -> Self:
        return await self._grant(math.inf)

    async def __aexit__(self, *exception: object) -> None:
        try:
            if (
                exception[0] is None
                and not self._is_released
                and self._process == current_process()
            ):
                self.check()
        finally:
            await self.close()

    def __await__(self) -> Generator[Any, None, AsyncLease]:
        return self.__aenter__().__await__()

    async def _revoke(self, until: float) -> None:
        self._is_released = True
        if self._process == current_process() and self._valid_until:
            self._end("it has been released")
            with suppress(Error):
                until = min(until, monotonic() + self._ttl)
                await self._pool.call_until(requests.revoke(self._id).repeatable(), until)
        self._pool.on_close.discard(self._revoke)

    async def _abandon(self) -> None:
        """Revokes the lease in the background, and waits only as long as a healthy member needs."""
        dialer = self._pool.dialer
        has_ended = dialer.runtime.signal()

        async def revoke() -> None:
            await self.close()
            has_ended.set()

        dialer.spawn(revoke())
        await has_ended.wait(monotonic() + dialer.silence_timeout / 12)

    async def _grant(self, until: float) -> Self:
        if self._valid_until or self._is_released:
            self.check()
            return self
        sent_at = monotonic()
        # Without a session, an unanswered attempt leaves a lease without keys, which expires. With
        # an id of the client's choice, it could arrive late and revive the lease after its end.
        grant = requests.grant(self._ttl).repeatable()
        self._id, ttl, _, _ = await self._pool.call_until(grant, until)
        # A fail-over may have used up the time on which the holder can rely.
        if monotonic() - sent_at >= ttl / 3:
            sent_at = monotonic()
            ttl = (await self._pool.call_until(requests.keep_alive(self._id), until)).ttl
        self._ttl, self._valid_until = max(ttl, 1), sent_at + ttl
        self.check()
        self._pool.on_close.add(self._revoke)
        self._pool.dialer.spawn(self._keep_alive())
        return self

    def _loss_reason(self) -> str:
        if self._process != current_process():
            return "it belongs to the parent process"
        if not self._valid_until:
            return "it has not been granted"
        # The clock decides, so the answer is right even if the renewer cannot run.
        if not self._loss and monotonic() >= self._valid_until:
            self._loss = f"no renewal was confirmed for {self._ttl} s{self._last_failure}"
        return self._loss

    def _end(self, reason: str) -> None:
        self._loss = self._loss or reason
        self._ended.set()

    async def _keep_alive(self) -> None:
        while True:
            await self._wait_for_renewal(monotonic() + self._pause())
            if self.lost:
                break
            # The server's countdown restarts later than this.
            sent_at = monotonic()
            try:
                # The timeout leaves time to try other members.
                timeout = min(self._ttl / 4, self._pool.timeout)
                ttl = (await self._pool.call(requests.keep_alive(self._id), timeout)).ttl
            except Closed:
                self._end("its client is closed")
            except Error as error:
                self._last_failure = f" ({error})"
            else:
                if ttl <= 0:
                    self._end("it has expired or was revoked")
                elif not self.lost:
                    self._valid_until, self._last_failure = sent_at + ttl, ""
        if not self._is_released:
            self._pool.on_close.discard(self._revoke)

    async def _wait_for_renewal(self, until: float) -> None:
        """Waits until the given time, or until the lease is lost."""
        await self._ended.wait(until)

    def _pause(self) -> float:
        """Returns the time until a third of the ttl has passed, or a short one after a failure."""
        return max(self._valid_until - self._ttl * 2 / 3 - monotonic(), self._ttl / 50)
