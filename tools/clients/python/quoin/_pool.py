"""Runs requests on a client's channels, and repeats those that have had no effect."""

from collections.abc import Awaitable, Callable, Sequence
from time import monotonic
from typing import TYPE_CHECKING, Any, TypeVar

from ._call import Call
from ._channel import Channel
from ._dialer import Dialer, Retry
from ._errors import RESPONSE_TOO_LARGE, Error, NotExecuted, OutcomeUnknown
from ._leader import LeaderSearch
from ._requests import Request, are_bulky
from ._runtime import seconds

if TYPE_CHECKING:
    from ._feed import Feed

T = TypeVar("T")

# The number of operations of a batch that are sent together.
_BATCH_STEP = 1000


class Pool:
    """The channels: one for each thread in a call, or two that all tasks share.

    It has no lock, which a fork could leave held. Threads share only atomic operations on a list.
    """

    def __init__(self, dialer: Dialer, timeout: float) -> None:
        self.dialer, self.timeout = dialer, timeout
        # Each revokes a lease by the given time.
        self.on_close: set[Callable[[float], Awaitable[None]]] = set()
        self.feeds: set[Feed] = set()
        self._shares, self._owner = dialer.runtime.shares_connections, dialer.runtime.owner
        self._available: list[Channel] = []
        # On a shared connection, a long reply would delay all that follow it.
        self._for_bulk = [] if self._shares else self._available
        self._leader = LeaderSearch(dialer)

    def deadline(self) -> float:
        """Returns the end of a call that begins now."""
        return monotonic() + self.timeout

    def at_least_one_try(self, until: float) -> float:
        """Extends a wait, which may be 0, so that a healthy member can answer a few requests."""
        return max(until, monotonic() + self.dialer.silence_timeout / 3)

    async def close(self) -> None:
        """Revokes the leases that are being renewed, and closes all connections."""
        deadline = self.deadline()
        try:
            for revoke in self.on_close.copy():
                await revoke(deadline)
        finally:
            await self.dialer.close()

    async def call_until(self, request: Request[T], until: float) -> T:
        """Returns the result of a request that is one step of a call with its own timeout."""
        return await self.call(request, min(self.timeout, max(until - monotonic(), 0.001)))

    async def call(self, request: Request[T], timeout: float | None = None) -> T:
        """Returns the result of a request."""
        now = monotonic()
        deadline = now + (self.timeout if timeout is None else seconds("timeout", timeout))
        channel, retry = self._borrow(request.bulky, request.writes, now), None
        try:
            call = channel.start(request, now, deadline)
            while await channel.complete(call) and call.error:
                retry = retry or Retry(self.dialer)
                await retry.pause(call.error, deadline)
                call = channel.start(request, monotonic(), deadline)
        except BaseException as error:
            self._give_back(channel, error)
            raise
        self._give_back(channel)
        if call.error:
            raise call.error
        result: T = call.result
        return result

    async def batch(self, requests: Sequence[Request[Any]], timeout: float | None) -> list[Any]:
        """Pipelines requests so that they take effect in order; returns each result or error."""
        results: list[Any] = []
        end = None if timeout is None else monotonic() + seconds("timeout", timeout)
        deadline, retry = end or self.deadline(), Retry(self.dialer)
        try:
            while step := requests[len(results) : len(results) + _BATCH_STEP]:
                if monotonic() >= deadline:
                    raise NotExecuted("the batch has not ended within the timeout")
                final, error = await self._pipeline(step, deadline)
                results += final
                # That write could still take place after those on another connection.
                if any(_is_undecided(result) for result in final):
                    raise NotExecuted("an earlier write of the batch has an unknown outcome")
                if final:
                    deadline, retry = end or self.deadline(), Retry(self.dialer)
                if error:
                    await retry.pause(error, deadline)
        except NotExecuted as cause:
            results += [cause] * (len(requests) - len(results))
        return results

    async def _pipeline(
        self, requests: Sequence[Request[Any]], deadline: float
    ) -> tuple[list[Any], Error | None]:
        """Returns the final outcomes of the first requests, and why the rest must be repeated."""
        channel = self._borrow(are_bulky(requests), True, monotonic())
        calls: list[Call] = []
        try:
            await channel.connect(deadline)
            now = monotonic()
            calls = [channel.start(request, now, deadline) for request in requests]
            repeats = await channel.complete_all(calls)
        except BaseException as error:
            self._give_back(channel, error)
            raise
        self._give_back(channel)
        # Repeating a write before an executed one would change their order. Reads have none.
        final = max((n + 1 for n, repeat in enumerate(repeats) if not repeat), default=0)
        outcomes = [call.error or call.result for call in calls[:final]]
        reads = [n for n in range(final) if repeats[n] and not requests[n].writes]
        if reads and (left := deadline - monotonic()) > 0:
            for n, outcome in zip(reads, await self.batch([requests[n] for n in reads], left)):
                outcomes[n] = outcome
        return outcomes, calls[final].error if final < len(calls) else None

    def _borrow(self, bulky: bool, writes: bool, now: float) -> Channel:
        self.dialer.check_open()
        channels = self._for_bulk if bulky else self._available
        try:
            channel = channels.pop()
            while channel.owner != self._owner():
                channel.close()
                channel = channels.pop()
        except IndexError:
            channel = Channel(self.dialer)
        if self._shares:
            channels.append(channel)
        if connection := channel.connection:
            if writes and not self._shares:
                # A write on a connection that has ended while idle would be in doubt.
                connection.poll()
            if now >= self._leader.due_at:
                self._leader.check(connection, now)
        return channel

    def _give_back(self, channel: Channel, error: BaseException | None = None) -> None:
        if self._shares:
            return
        if error is None or isinstance(error, Error):
            self._available.append(channel)
        else:
            # Unlike a task, a thread can be interrupted anywhere, even with a write half recorded.
            channel.close()


def _is_undecided(outcome: object) -> bool:
    return isinstance(outcome, OutcomeUnknown) and outcome.code != RESPONSE_TOO_LARGE
