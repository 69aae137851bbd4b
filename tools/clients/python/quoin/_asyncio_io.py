"""The runtime of `AsyncClient`: all tasks on a connection share one timer and their writes."""

import asyncio
import math
import socket
from collections.abc import Coroutine
from time import monotonic
from typing import Any, cast

from ._call import Call
from ._connection import Connection
from ._endpoints import Endpoint
from ._process import current_process
from ._runtime import Runtime
from ._tls import current_context
from ._upload import send_queue_bytes

# The timer examines all waiters, so it must not fire for each of them.
_TIMER_STEP = 0.01


class _TransportConnection(Connection, asyncio.Protocol):
    def __init__(self, endpoint: Endpoint, address: str, silence_timeout: float) -> None:
        super().__init__(endpoint, address, silence_timeout)
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        # With TLS, this transport lies below the other, and has a buffer of its own.
        self._tcp: asyncio.Transport | None = None
        self._waiters: dict[Call[Connection], tuple[asyncio.Future[None], float]] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = math.inf
        self._will_flush = False

    async def open(self, until: float) -> None:
        await _within(self._connect(), until)

    async def _connect(self) -> None:
        _, host, port, tls = self.endpoint
        self._tcp, _ = await self._loop.create_connection(lambda: self, self.address, port)
        if not tls:
            return
        if not self._tcp.is_closing():
            tls = current_context(tls)
            self._transport = await self._loop.start_tls(self._tcp, self, tls, server_hostname=host)
        if self._tcp.is_closing():
            raise ConnectionResetError("the connection was closed")

    def unacknowledged_bytes(self) -> int:
        if not self._transport or not self._tcp or self._tcp.is_closing():
            return 0
        buffered = self._tcp.get_write_buffer_size()
        if self._transport is not self._tcp:
            buffered += self._transport.get_write_buffer_size()
        return buffered + send_queue_bytes(self._tcp.get_extra_info("socket").fileno())

    def wait(self, call: Call[Connection], until: float) -> asyncio.Future[None]:
        future = self._loop.create_future()
        self._waiters[call] = future, until
        if until < self._timer_at:
            self._set_timer(until)
        self.flush_soon()
        return future

    def wake(self, call: Call[Connection]) -> None:
        if waiter := self._waiters.pop(call, None):
            _resolve(waiter[0])

    def flush_soon(self) -> None:
        # The other tasks that are ready add their requests first, so one system call sends all.
        if not self._will_flush:
            self._will_flush = True
            self._loop.call_soon(self.flush)

    def interrupt(self) -> None:
        if (
            self.activity.connection
            and self.process == current_process()
            and not self._loop.is_closed()
        ):
            self.activity.connection = None
            self._loop.call_soon_threadsafe(self.wake, self.activity)

    def shut(self) -> None:
        transport, self._transport = self._transport, None
        # A child shares the loop's epoll instance, and would unregister the parent's socket.
        if transport and self.process == current_process() and not self._loop.is_closed():
            transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self.record_end(exc)
        if self._timer:
            self._timer.cancel()

    def eof_received(self) -> None:
        self.record_end(None)

    def data_received(self, data: bytes) -> None:
        self.feed(data)

    def flush(self) -> None:
        self._will_flush = False
        self.insert_nonce()
        output, self.output = self.output, bytearray()
        if output and self._transport and self.process == current_process():
            self.upload.written += len(output)
            self._transport.write(output)

    def _set_timer(self, at: float) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer_at = at
        self._timer = self._loop.call_later(at - monotonic(), self._wake_due)

    def _wake_due(self) -> None:
        now, self._timer_at = monotonic(), math.inf
        for call in [call for call, (_, until) in self._waiters.items() if until <= now]:
            self.wake(call)
        if self._waiters:
            earliest = min(until for _, until in self._waiters.values())
            self._set_timer(max(earliest, now + _TIMER_STEP))


class _Signal:
    def __init__(self) -> None:
        self._is_set = False
        self._waiters: dict[asyncio.Future[None], None] = {}

    def set(self) -> None:
        self._is_set = True
        for future in self._waiters:
            if not future.get_loop().is_closed():
                _resolve(future)

    async def wait(self, until: float) -> None:
        if self._is_set:
            return
        loop = asyncio.get_running_loop()
        future = loop.create_future()
        timer = loop.call_later(until - monotonic(), _resolve, future)
        self._waiters[future] = None
        try:
            await future
        finally:
            timer.cancel()
            del self._waiters[future]


def _resolve(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


async def _within[T](work: Coroutine[Any, Any, T], until: float) -> T:
    try:
        return await asyncio.wait_for(work, until - monotonic())
    except TimeoutError as error:
        if error.args:
            raise
        # The error of asyncio has no message, and the caller quotes it.
        raise TimeoutError("timed out") from None


async def _look_up(endpoint: Endpoint, until: float) -> list[str]:
    loop = asyncio.get_running_loop()
    query = loop.getaddrinfo(endpoint.host, endpoint.port, type=socket.SOCK_STREAM)
    return [str(it[4][0]) for it in await _within(query, until)]


def _spawn(work: Coroutine[Any, Any, None], tasks: set[asyncio.Task[None]]) -> None:
    task = asyncio.create_task(work)
    tasks.add(task)
    task.add_done_callback(tasks.discard)


async def _stop(tasks: set[asyncio.Task[None]]) -> None:
    # A task that is cancelled before its first step would not wake those that wait for it.
    await asyncio.sleep(0)
    loop = asyncio.get_running_loop()
    if cancelled := [it for it in tasks if it.get_loop() is loop and it.cancel()]:
        await asyncio.wait(cancelled)


def _owner() -> object:
    return current_process(), asyncio.get_running_loop()


ASYNCIO = Runtime(
    _TransportConnection, _look_up, _Signal, _spawn, _stop, _owner, shares_connections=True
)
