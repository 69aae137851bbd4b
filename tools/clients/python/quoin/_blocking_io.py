"""The runtime of `Client`: each thread does its own I/O, on a connection that it has borrowed."""

import select
import socket
import ssl
import threading
from collections.abc import Coroutine
from contextlib import suppress
from time import monotonic
from typing import Any, TypeVar

from ._connection import Call, Connection
from ._endpoints import Endpoint
from ._runtime import Runtime

T = TypeVar("T")

# POLLIN, and that with POLLOUT. Not every system has these names.
_READ, _READ_OR_WRITE = 1, 5
_WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)
# More than a TLS record, so that no decrypted bytes stay where poll cannot see them.
_READ_BYTES = 1 << 16
# The system calls refuse very long timeouts.
_WAIT_MAX = 86_400


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Returns the result of a coroutine that awaits only this runtime."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        result: T = stop.value
        return result
    raise RuntimeError("a call of the blocking client has tried to suspend")


class _SelectPoll:
    """Replaces `select.poll` where it is missing. The module `selectors` would slow every call."""

    def register(self, descriptor: int, events: int) -> None:
        self._read, self._write = [descriptor], [] if events == _READ else [descriptor]

    def poll(self, timeout_ms: float) -> bool:
        return any(select.select(self._read, self._write, [], timeout_ms / 1000))


class _SocketConnection(Connection):
    def __init__(self, endpoint: Endpoint, silence_timeout: float) -> None:
        super().__init__(endpoint, silence_timeout)
        self._socket: socket.socket | None = None
        # Unlike epoll, poll has no state in the kernel that a forked child would share.
        self._poller = getattr(select, "poll", _SelectPoll)()
        self._events = _READ
        self._is_shut = self._is_waiting = False

    async def open(self, until: float) -> None:
        _, host, port, tls = self.endpoint
        timeout = min(max(until - monotonic(), 0.001), _WAIT_MAX)
        self._socket = socket.create_connection((host, port), timeout)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self._socket = tls.wrap_socket(self._socket, server_hostname=host)
        self._socket.setblocking(False)
        self._poller.register(self._socket.fileno(), self._events)

    async def wait(self, call: Call, until: float) -> None:
        while not call.done:
            left = until - monotonic()
            if left <= 0:
                return self.poll()
            self._transfer(min(_WAIT_MAX, left))

    def poll(self) -> None:
        # A busy watch may never run out of bytes.
        while self._transfer(0) and not self.messages:
            pass

    def shut(self) -> None:
        self._is_shut = True
        if self._socket is None:
            return
        if not self.is_inherited():
            # This wakes a waiting thread. SSLSocket's own method would also turn encryption off.
            with suppress(OSError):
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)
        # A waiting thread closes the descriptor itself, so that it never uses a reassigned one.
        if not self._is_waiting or self.is_inherited():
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
            if self._poller.poll(timeout * 1000):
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
        try:
            del self.output[: sock.send(self.output)]
        except _WOULD_BLOCK:
            pass
        except (ConnectionError, ssl.SSLEOFError):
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
        self._event.wait(min(until - monotonic(), threading.TIMEOUT_MAX))


def _spawn(coroutine: Coroutine[Any, Any, None]) -> None:
    threading.Thread(target=run, args=[coroutine], name="quoin-lease", daemon=True).start()


BLOCKING = Runtime(_SocketConnection, _Signal, _spawn, shares_connections=False)
