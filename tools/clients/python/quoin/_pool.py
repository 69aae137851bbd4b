"""Runs requests on a client's channels, and repeats those that have had no effect."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from time import monotonic
from typing import Any, cast

from . import _frames as frames
from ._call import Call, CallState
from ._channel import Channel
from ._connection import Connection
from ._dialer import Dialer, Retry
from ._errors import RESPONSE_TOO_LARGE, Error, NotExecuted, OutcomeUnknown, unanswered
from ._feed import Feed
from ._leader import LeaderSearch
from ._requests import Request, are_bulky, keep_alive
from ._results import LeaseInfo
from ._runtime import seconds

# The number of operations of a batch that are sent together.
_BATCH_STEP = 1000
# The lease of a grant that takes more seconds may have expired.
_GRANT_TIME_MAX = 1.0


class Pool:
    """The channels: one for each thread in a call, or up to five that all tasks share.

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
        self._for_mixed_batches = [] if self._shares else self._available
        # A renewal must not wait behind pipelines and large writes. Many waiting consumers would
        # use up the requests that a connection may have in flight.
        self._for_kind: dict[int, list[Channel]] = {
            kind: [] if self._shares else self._available
            for kind in (frames.KEEP_ALIVE, frames.CLAIM_WAIT)
        }
        self._leader = LeaderSearch(dialer)

    def deadline(self) -> float:
        """Returns the end of a call that begins now."""
        return monotonic() + self.timeout

    def at_least_one_try(self, until: float) -> float:
        """Extends a wait, which may be 0, so that a healthy member can answer a few requests."""
        return max(until, monotonic() + self.dialer.silence_timeout / 3)

    async def close(self) -> None:
        """Revokes the leases that are being renewed, and closes all sessions and connections."""
        deadline = self.deadline()
        try:
            for revoke in self.on_close.copy():
                await revoke(deadline)
            self._close_sessions()
        finally:
            await self.dialer.close()

    async def call_until[T](self, request: Request[T], until: float) -> T:
        """Returns the result of a request that is one step of a call with its own timeout."""
        return await self.call(request, min(self.timeout, _time_left(until)))

    async def call[T](self, request: Request[T], timeout: float | None = None) -> T:
        """Returns the result of a request."""
        now = monotonic()
        deadline = now + (self.timeout if timeout is None else seconds("timeout", timeout))
        channels = self._for_bulk if request.bulky else self._available
        if request.kind in self._for_kind:
            channels = self._for_kind[request.kind]
        channel, retry = self._borrow(channels, request.writes, now), None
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
        if request.kind == frames.GRANT and (
            call.state is not CallState.SENT or monotonic() > now + _GRANT_TIME_MAX
        ):
            return cast(T, await self._renew_or_grant(call))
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

    async def _renew_or_grant(self, grant: Call[Connection]) -> LeaseInfo:
        """Returns a live lease for a grant that was in doubt, whose lease may have expired."""
        lease: LeaseInfo = grant.result
        try:
            renewed = await self.call(keep_alive(lease.id), _time_left(grant.deadline))
        except Error as error:
            reason = f"the lease {lease.id:x} was granted, but could not be renewed ({error})"
            raise unanswered(reason, grant.request.writes) from error
        if renewed.ttl <= 0:
            lease = await self.call(grant.request, _time_left(grant.deadline))
        return lease

    async def _pipeline(
        self, requests: Sequence[Request[Any]], deadline: float
    ) -> tuple[list[Any], Error | None]:
        """Returns the final outcomes of the first requests, and why the rest must be repeated."""
        now = monotonic()
        channel = self._borrow(self._channels_for_batch(requests), True, now)
        calls: list[Call[Connection]] = []
        try:
            await channel.connector.connect(deadline)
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

    def _close_sessions(self) -> None:
        for channels in (self._available, self._for_mixed_batches):
            # Another thread may borrow the last channel at any time.
            with suppress(IndexError):
                while channels:
                    channel = channels.pop()
                    channel.close_session()
                    channel.close()

    def _channels_for_batch(self, requests: Sequence[Request[Any]]) -> list[Channel]:
        if are_bulky(requests):
            return self._for_bulk
        # The writes of this batch must not wait behind other lists, nor other writes behind its own.
        if any(it.bulky for it in requests):
            return self._for_mixed_batches
        return self._available

    def _borrow(self, channels: list[Channel], writes: bool, now: float) -> Channel:
        self.dialer.check_open()
        try:
            channel = channels.pop()
            while channel.owner != self._owner():
                channel.close()
                channel = channels.pop()
        except IndexError:
            channel = Channel(self.dialer)
        if self._shares:
            channels.append(channel)
        if connection := channel.connector.connection:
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
            if dial := channel.connector.dial:
                successor = Channel(self.dialer)
                successor.owner = channel.owner
                successor.connector.dial, channel.connector.dial = dial, None
                self._available.append(successor)
            channel.close()


def _time_left(until: float) -> float:
    return max(until - monotonic(), 0.001)


def _is_undecided(outcome: object) -> bool:
    return isinstance(outcome, OutcomeUnknown) and outcome.code != RESPONSE_TOO_LARGE
