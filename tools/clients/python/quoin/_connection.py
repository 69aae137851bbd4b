"""The state of one connection: its requests in flight, its watch, and its member's health."""

import os
from abc import ABC, abstractmethod
from collections import OrderedDict, deque
from collections.abc import Awaitable
from time import monotonic
from typing import Any

from . import _errors as errors
from . import _frames as frames
from ._endpoints import Endpoint
from ._errors import Error, Malformed, Mismatch, Refused, Unavailable
from ._replies import decode
from ._requests import Get, Request

_STREAM_ID, _PROBE_ID = 1, 2


class Call:
    """One attempt of a request. Once it is `done`, it has an `error` or a `result`."""

    __slots__ = ("deadline", "done", "error", "id", "request", "result")
    result: Any

    def __init__(self, request: Request[Any], call_id: int, deadline: float) -> None:
        self.request, self.id, self.deadline = request, call_id, deadline
        self.done = False
        self.error: Error | None = None


class Connection(ABC):
    """A connection without I/O. A subclass sends `output`, and passes what arrives to `feed`."""

    def __init__(self, endpoint: Endpoint, silence_timeout: float) -> None:
        self.endpoint = endpoint
        self.pid = os.getpid()
        self.output = bytearray(frames.CLIENT_PREAMBLE)
        self.features = 0
        self.cluster_id: int | None = None
        self.token = b""
        self.users = 0
        # Why new requests must use another connection. Those in flight may still get replies.
        self.retired: Error | None = None
        # The kinds and contents of the watch's frames; `stream` is done when there is a new one.
        self.messages: deque[tuple[int, Any]] = deque()
        self.stream: Call | None = None
        self.probe_interval = silence_timeout / 3
        self._input = bytearray()
        self._last_id = _PROBE_ID
        self._in_flight: dict[int, Call] = {}
        self._queued: OrderedDict[int, Call] = OrderedDict()
        # Enough for the first request, which precedes the server's preamble.
        self._frame_bytes_max, self._in_flight_max = 64, 1
        self._heard_at = self._probed_at = monotonic()
        self._is_probing = self._lacks_leader = False

    @abstractmethod
    async def open(self, until: float) -> None:
        """Opens the socket, or raises `OSError`."""

    @abstractmethod
    def wait(self, call: Call, until: float) -> Awaitable[None]:
        """Sends and receives until an unfinished call is done, or until the given time."""

    @abstractmethod
    def shut(self) -> None:
        """Closes the socket, which fails all calls. Any thread or process may do this."""

    def flush_soon(self) -> None:
        """Sends `output` even if nobody waits; needed only if the connection is shared."""

    def wake(self, call: Call) -> None:
        """Ends the wait for a call; needed only if the waiter does not read the socket itself."""

    def poll(self) -> None:
        """Reads what has arrived; needed only if nothing reads an idle connection."""

    def is_inherited(self) -> bool:
        """Returns whether the socket belongs to another process or event loop."""
        return self.pid != os.getpid()

    def submit(self, request: Request[Any], deadline: float) -> Call:
        """Queues a request."""
        self._last_id += 1
        call = Call(request, self._last_id, deadline)
        size = len(request.body) + frames.HEADER_BYTES
        if self.retired:
            self._finish(call, Unavailable(str(self.retired)))
        elif size > self._frame_bytes_max:
            # The server would close the connection for all callers.
            reason = (
                f"the request has {size} bytes, but {self.endpoint.name} accepts at most "
                f"{self._frame_bytes_max}; split it, or raise the server's --max-request-bytes"
            )
            self._finish(call, Refused(reason, errors.REQUEST_TOO_LARGE))
        elif len(self._in_flight) < self._in_flight_max:
            self._send(call)
        else:
            self._queued[call.id] = call
        return call

    def open_stream(self, body: bytes) -> Call:
        """Requests the connection's only watch."""
        if len(body) + frames.HEADER_BYTES > self._frame_bytes_max:
            raise Refused("the key of the watch is too long", errors.REQUEST_TOO_LARGE)
        self.stream = Call(Request(frames.WATCH_CREATE), _STREAM_ID, 0)
        self.output += frames.frame(frames.WATCH_CREATE, _STREAM_ID, body)
        return self.stream

    def abandon(self, call: Call, reason: str) -> None:
        """Ends a call without its reply. It counts as in flight until the server answers."""
        if call.done:
            return
        was_sent = self._queued.pop(call.id, None) is None
        if was_sent and self.features & frames.HAS_CANCEL:
            self.output += frames.frame(frames.CANCEL, call.id)
            self.flush_soon()
        self._finish(call, errors.unanswered(reason, was_sent and call.request.writes))

    def check_member(self) -> None:
        """Probes the member, and retires the connection if it is silent. Waiters call this."""
        now = monotonic()
        if self._is_probing:
            if now - max(self._probed_at, self._heard_at) >= 2 * self.probe_interval:
                self.retire(self.unavailable("the member does not answer"))
        elif now - self._probed_at >= self.probe_interval and not self.retired:
            self._is_probing, self._probed_at = True, now
            if self.features & frames.HAS_LEADER:
                self.output += frames.frame(frames.LEADER, _PROBE_ID)
            else:
                self.output += frames.frame(
                    frames.RANGE, _PROBE_ID, Get(b"\0", count_only=True).body
                )
            if self.stream:
                # Otherwise an idle watch would have to resume at a revision that is long compacted.
                self.output += frames.frame(frames.WATCH_PROGRESS, _STREAM_ID)
            self.flush_soon()

    def unavailable(self, reason: str, code: int = 0) -> Unavailable:
        """Returns an error that names the member."""
        return Unavailable(f"{self.endpoint.name}: {reason}", code)

    def retire(self, error: Error) -> None:
        """Ends the watch and the unsent calls, so that they move to another connection."""
        self.retired = self.retired or error
        while self._queued:
            self._finish(self._queued.popitem(last=False)[1], Unavailable(str(error)))
        if self.stream:
            self._finish(self.stream, None)

    def fail(self, error: Error) -> None:
        """Closes the connection, and ends all calls."""
        self.retire(error)
        calls, self._in_flight = self._in_flight, {}
        for call in calls.values():
            self._finish(call, errors.unanswered(str(error), call.request.writes))
        self._input.clear()
        self.shut()

    def record_end(self, cause: BaseException | None) -> None:
        """Records that the socket has been closed, or has failed."""
        reason = "the connection was closed" + (f" ({cause})" if cause else "")
        self.fail(self.unavailable(reason + self.advice()))

    def advice(self) -> str:
        """Returns the likely causes of a failure, if the server has sent no preamble."""
        if self.cluster_id is not None:
            return ""
        tls = "needs no TLS (https://)"
        if self.endpoint.tls:
            tls = "uses TLS and accepts the client's certificate"
        return (
            f"; check that this is a running quoin, not etcd or a proxy for it, and that it {tls}"
        )

    def feed(self, data: bytes) -> None:
        """Processes bytes from the server."""
        self._heard_at = monotonic()
        self._input += data
        try:
            if self.cluster_id is None:
                if not (preamble := frames.take_preamble(self._input)):
                    return
                self._frame_bytes_max, in_flight_max, self.cluster_id = preamble
                # One request is reserved for the probe.
                self._in_flight_max = max(1, in_flight_max - 1)
            while self._input and (frame := frames.take_frame(self._input)):
                kind, call_id, body = frame
                self._dispatch(kind, call_id, decode(kind, body))
        except Mismatch as error:
            self.fail(Mismatch(f"{self.endpoint.name}: {error}{self.advice()}"))
        except Error as error:
            self.fail(self.unavailable(str(error), error.code))
        while self._queued and len(self._in_flight) < self._in_flight_max:
            self._send(self._queued.popitem(last=False)[1])
            self.flush_soon()

    def _send(self, call: Call) -> None:
        left = call.deadline - monotonic()
        has_timeout = left < 65 and self.features & frames.HAS_TIMEOUTS
        timeout_ms = (int(left * 1000) if left > 0.001 else 1) if has_timeout else 0
        self._in_flight[call.id] = call
        self.output += frames.frame(call.request.kind, call.id, call.request.body, timeout_ms)

    def _finish(self, call: Call, error: Error | None) -> None:
        if not call.done:
            call.done, call.error = True, error
            self.wake(call)

    def _dispatch(self, kind: int, call_id: int, content: Any) -> None:
        call = self._in_flight.get(call_id)
        if call and kind == call.request.kind | frames.REPLY:
            call.result = content
            self._finish(self._in_flight.pop(call_id), None)
        elif call and kind == frames.ERROR:
            message, code = content
            error = errors.from_server(
                f"{self.endpoint.name}: {message}", code, call.request.writes
            )
            self._finish(self._in_flight.pop(call_id), error)
        elif call_id == _STREAM_ID and self.stream:
            self.messages.append((kind, content))
            self._finish(self.stream, None)
        elif call_id == _PROBE_ID:
            # An error 12 only means that the member is busy.
            is_refused = kind == frames.ERROR and content[1] != errors.TOO_MANY_REQUESTS
            lacks_leader = is_refused or content == 0
            # One such reply may be due to a short election.
            if lacks_leader and self._lacks_leader:
                self.retire(self.unavailable("the member has no leader", errors.NO_LEADER))
            self._is_probing, self._lacks_leader = False, lacks_leader
        elif call_id == 0 and kind == frames.GOING_AWAY:
            self.retire(self.unavailable("the member is stopping"))
            for dropped in sorted(self._in_flight.keys() - content):
                self._finish(self._in_flight.pop(dropped), Unavailable(str(self.retired)))
        elif call_id == 0 and kind == frames.ERROR:
            raise Error(*content)
        else:
            raise Malformed(f"a reply of the kind {kind:#x} with the id {call_id} fits no request")
