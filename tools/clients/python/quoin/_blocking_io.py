"""The runtime of `Client`: each thread does its own I/O, on a connection that it has borrowed."""

import _socket
import select
import socket
import ssl
import threading
import time
import weakref
from collections.abc import Coroutine
from contextlib import suppress
from time import monotonic
from typing import Any

from . import _process
from ._call import Call
from ._connection import Connection
from ._endpoints import Endpoint
from ._errors import Unavailable
from ._process import current_process
from ._runtime import Runtime
from ._tls import current_context
from ._upload import send_queue_bytes

# POLLIN, and that with POLLOUT. Not every system has these names.
_READ, _READ_OR_WRITE = 1, 5
_WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)
# More than a TLS record, so that no decrypted bytes stay where poll cannot see them.
_READ_BYTES = 1 << 16
# The system calls refuse very long timeouts.
_WAIT_MAX = 86_400


def run[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Returns the result of a coroutine that awaits only this runtime."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        result: T = stop.value
        return result
    raise RuntimeError("a call of the blocking client has tried to suspend")


class _SelectPoll:
    """Replaces `select.poll` where it is missing. The module `selectors` would slow every call."""

    def __init__(self) -> None:
        self._events: dict[int, int] = {}

    def register(self, descriptor: int, events: int) -> None:
        self._events[descriptor] = events

    def poll(self, timeout_ms: float) -> bool:
        writers = [it for it, events in self._events.items() if events != _READ]
        return any(select.select(list(self._events), writers, [], timeout_ms / 1000))


class _SocketConnection(Connection):
    def __init__(self, endpoint: Endpoint, address: str, silence_timeout: float) -> None:
        super().__init__(endpoint, address, silence_timeout)
        self._socket: socket.socket | None = None
        # Unlike epoll, poll has no state in the kernel that a forked child would share.
        self._poller = getattr(select, "poll", _SelectPoll)()
        self._events = _READ
        # Reveals a fork during a call. Comparing `process` would cost a system call for each read.
        self._forks = _process.forks
        # A byte that is sent to the second socket ends a poll.
        self._wakeup: tuple[socket.socket, socket.socket] | None = None
        self._is_shut = self._is_waiting = False

    async def open(self, until: float) -> None:
        _, host, port, tls = self.endpoint
        (family, *_, address), *_ = socket.getaddrinfo(self.address, port, type=socket.SOCK_STREAM)
        self._is_waiting = True
        try:
            sock = self._use(socket.socket(family), until)
            sock.connect(address)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if tls:
                wrap = current_context(tls).wrap_socket
                sock = wrap(sock, server_hostname=host, do_handshake_on_connect=False)
                self._use(sock, until).do_handshake()
            sock.setblocking(False)
            self._poller.register(sock.fileno(), self._events)
        finally:
            self._is_waiting = False

    def _use[S: socket.socket](self, sock: S, until: float) -> S:
        """Prepares a socket for a wait that ends at a time, or with `shut`."""
        self._socket = sock
        if self._is_shut:
            raise ConnectionAbortedError("the client has closed the connection")
        sock.settimeout(_time_left(until))
        return sock

    async def wait(self, call: Call[Connection], until: float) -> None:
        while call.connection is self:
            left = until - monotonic()
            if left <= 0:
                return self.poll()
            self._transfer(min(_WAIT_MAX, left))

    def poll(self) -> None:
        # A greenlet that continues in a forked child must not send its parent's requests.
        if self._forks != _process.forks:
            self.shut()
        # A busy watch may never run out of bytes.
        while self._transfer(0) and not self.messages:
            pass

    def flush(self) -> None:
        self._transfer(0)

    def unacknowledged_bytes(self) -> int:
        return send_queue_bytes(self._socket.fileno()) if self._socket else 0

    def allow_interrupts(self) -> None:
        try:
            self._wakeup = socket.socketpair()
        except OSError as error:
            raise Unavailable(f"this process cannot open a socket ({error})") from error
        for end in self._wakeup:
            end.setblocking(False)
            # Until then, another thread may be about to use the descriptor.
            weakref.finalize(self, end.close).atexit = False
        self._poller.register(self._wakeup[0].fileno(), _READ)

    def interrupt(self) -> None:
        if self._wakeup and self.activity.connection and self.process == current_process():
            self.activity.connection = None
            with suppress(OSError):
                self._wakeup[1].send(b"!")

    def shut(self) -> None:
        self._is_shut = True
        self.interrupt()
        if self._socket is None:
            return
        is_inherited = self.process != current_process()
        if not is_inherited:
            # This wakes a waiting thread.
            with suppress(OSError):
                if isinstance(self._socket, _socket.socket):
                    # SSLSocket's own method would also turn encryption off.
                    _socket.socket.shutdown(self._socket, socket.SHUT_RDWR)
                else:
                    # The sockets of eventlet and gevent only wrap a real one.
                    self._socket.shutdown(socket.SHUT_RDWR)
        # A waiting thread closes the descriptor itself, so that it never uses a reassigned one.
        if not self._is_waiting or is_inherited:
            self._socket.close()

    def _transfer(self, timeout: float) -> bool:
        """Sends what the socket accepts, and then reads once; returns whether it got bytes."""
        self._is_waiting = True
        try:
            if self._is_shut or self._socket is None:
                self.record_end(None)
                return False
            if self.output:
                self._write(self._socket)
            is_ready = self._poller.poll(timeout * 1000)
            # A waiting greenlet also wakes in a forked child, and must not read there.
            if self._forks != _process.forks:
                self.record_end(None)
                return False
            if self._wakeup:
                with suppress(BlockingIOError):
                    self._wakeup[0].recv(_READ_BYTES)
            if is_ready and not self._is_shut:
                if data := self._socket.recv(_READ_BYTES):
                    self.feed(data)
                    return True
                self.record_end(None)
        except _WOULD_BLOCK:
            pass
        except BaseException as error:
            # After a KeyboardInterrupt, too, it is unknown which bytes were sent or processed.
            self.record_end(error)
            # An OSError without a number comes from a signal handler, such as a TimeoutError.
            if not isinstance(error, OSError) or error.errno is None:
                raise
        finally:
            self._is_waiting = False
            if self._is_shut:
                self.shut()
        return False

    def _write(self, sock: socket.socket) -> None:
        self.insert_nonce()
        try:
            sent = sock.send(self.output)
            del self.output[:sent]
            self.upload.written += sent
        except _WOULD_BLOCK:
            pass
        except ConnectionError, ssl.SSLEOFError:
            # The bytes that have already arrived may still show which writes were executed.
            self.output.clear()
        events = _READ_OR_WRITE if self.output else _READ
        if events != self._events:
            self._events = events
            self._poller.register(sock.fileno(), events)


class _Signal:
    def __init__(self) -> None:
        self._event = threading.Event()

    def set(self) -> None:
        self._event.set()

    async def wait(self, until: float) -> None:
        left = until - monotonic()
        if left > 0:
            self._event.wait(min(left, _WAIT_MAX))
        else:
            _yield()


def _yield() -> None:
    """Lets other greenlets run, which a wait of no time does not."""
    time.sleep(0)


def _time_left(until: float) -> float:
    return min(max(until - monotonic(), 0.001), _WAIT_MAX)


async def _look_up(endpoint: Endpoint, until: float) -> list[str]:
    outcome: list[str] | OSError = TimeoutError("timed out")
    has_ended = _Signal()

    async def query() -> None:
        nonlocal outcome
        try:
            found = socket.getaddrinfo(endpoint.host, endpoint.port, type=socket.SOCK_STREAM)
            outcome = [str(it[4][0]) for it in found]
        except OSError as error:
            outcome = error
        has_ended.set()

    try:
        # getaddrinfo has no timeout.
        threading.Thread(target=lambda: run(query()), name="quoin", daemon=True).start()
    except RuntimeError:
        # No thread can start while the interpreter exits.
        await query()
    await has_ended.wait(until)
    if isinstance(result := outcome, OSError):
        raise result
    return result


def _spawn(work: Coroutine[Any, Any, None], tasks: set[Any]) -> None:
    threading.Thread(target=run, args=[work], name="quoin", daemon=True).start()


async def _stop(tasks: set[Any]) -> None:
    """Leaves the threads to end by themselves, which they do when the client is closed."""


BLOCKING = Runtime(
    _SocketConnection, _look_up, _Signal, _spawn, _stop, current_process, shares_connections=False
)
