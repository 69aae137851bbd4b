"""The state of one connection: its requests in flight, its streams, and its member's health."""

from abc import ABC, abstractmethod
from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable
from time import monotonic
from typing import Any

from . import _errors as errors
from . import _frames as frames
from ._call import Call, CallState
from ._endpoints import Endpoint
from ._errors import Error, Malformed, Mismatch, Refused, Unavailable
from ._process import current_process
from ._replies import decode
from ._requests import Request
from ._session import Session, SessionState
from ._upload import LONG_REQUEST_BYTES, Upload

_PROBE_ID, _FIRST_STREAM_ID = 1, 1 << 62
# A probe waits behind the requests before it, even if a proxy has acknowledged them. So each byte
# of the longest adds this many seconds to the wait for a sign of life.
_PATIENCE_PER_BYTE = 2e-6
_LONG_BODY_BYTES = LONG_REQUEST_BYTES - frames.HEADER_BYTES


class Connection(ABC):
    """A connection without I/O. A subclass sends `output`, and passes what arrives to `feed`."""

    def __init__(self, endpoint: Endpoint, address: str, silence_timeout: float) -> None:
        self.endpoint, self.address = endpoint, address
        self.process = current_process()
        self.upload = Upload()
        self.output = bytearray(frames.CLIENT_PREAMBLE)
        self.member_id = self.leader_id = 0
        self.cluster_id: int | None = None
        self.has_atomic_ops = False
        self.token = b""
        self.session: Session | None = None
        # Acts on an error reply, and returns whether the error is a transient one.
        self.prepare_retry: Callable[[Connection, Error], bool] | None = None
        self.needs_login = False
        # A login whose reply no caller has processed yet, and its token; empty for a password.
        self.login: tuple[Call[Connection], bytes] | None = None
        # When it was last opened, logged in or attached. Earlier calls have lost time to that.
        self.ready_at = 0.0
        # The number of calls that wait for this connection, including the writes in doubt.
        self.users = 0
        # Why new requests must use another connection. Those in flight may still get replies.
        self.retired: Error | None = None
        # The ids, kinds and contents of the streams' frames. A new one ends the wait for `activity`.
        self.messages: deque[tuple[int, int, Any]] = deque()
        self.activity: Call[Connection] = Call(Request(frames.WATCH_CREATE), 0, 0)
        self.probe_interval, self.round_trip = silence_timeout / 3, 0.0
        self.heard_at = self._probed_at = monotonic()
        self.is_silent = self._is_probing = False
        self._acknowledged_at = 0.0
        self._longest_request_bytes = 0
        # The position in `output` of the first write that still needs a nonce.
        self._nonce_position: int | None = None
        self._leaderless_replies = 0
        self._input = bytearray()
        self._last_id, self._next_stream_id = _PROBE_ID, _FIRST_STREAM_ID
        # A request stays here until the server answers, even if its call has ended or moved.
        self._in_flight: dict[int, Call[Connection]] = {}
        self._queued: OrderedDict[Call[Connection], None] = OrderedDict()
        # Enough for the first request, which precedes the server's preamble.
        self._frame_bytes_max, self._in_flight_max = 64, 1

    @abstractmethod
    async def open(self, until: float) -> None:
        """Opens the socket, or raises `OSError`."""

    @abstractmethod
    def wait(self, call: Call[Connection], until: float) -> Awaitable[None]:
        """Sends and receives while a call waits on this connection, at most until a time."""

    @abstractmethod
    def shut(self) -> None:
        """Closes the socket, which fails all calls. Any thread or process may do this."""

    @abstractmethod
    def interrupt(self) -> None:
        """Ends the wait for `activity`. Any thread, process or finalizer may do this."""

    @abstractmethod
    def flush(self) -> None:
        """Passes `output` to the socket, as far as that is possible without waiting."""

    @abstractmethod
    def unacknowledged_bytes(self) -> int:
        """Returns the number of bytes that have left `output`, and TCP has not acknowledged."""

    def allow_interrupts(self) -> None:
        """Prepares for `interrupt`; needed only if the waiter reads the socket itself."""

    def flush_soon(self) -> None:
        """Sends `output` even if nobody waits; needed only if the connection is shared."""

    def wake(self, call: Call[Connection]) -> None:
        """Ends the wait for a call; needed only if the waiter does not read the socket itself."""

    def poll(self) -> None:
        """Reads what has arrived; needed only if nothing reads an idle connection."""

    def is_receiving(self) -> bool:
        """Returns whether a frame has been partially received."""
        return bool(self._input)

    def has_writes_without_tickets(self) -> bool:
        """Returns whether a write that was submitted without a session waits for its reply."""
        calls = [*self._in_flight.values(), *self._queued]
        return any(it.connection and it.request.ticketed and not it.session for it in calls)

    def submit(self, call: Call[Connection]) -> None:
        """Sends or queues a request."""
        size = len(call.request.body) + frames.HEADER_BYTES
        if self.retired:
            call.end_attempt(CallState.QUEUED, Unavailable(str(self.retired)))
        elif size > self._frame_bytes_max:
            # The server would close the connection for all callers.
            reason = (
                f"the request has {size} bytes, but {self.endpoint.name} accepts at most "
                f"{self._frame_bytes_max}; split it, or raise the server's --max-request-bytes"
            )
            call.finish(Refused(reason, errors.REQUEST_TOO_LARGE))
        elif not self.has_atomic_ops and call.request.needs_atomic_ops:
            # No other member would serve it, because this one keeps the cluster version low.
            reason = (
                f"{self.endpoint.name}: add, append, claim and queues need quoin 0.11.0 or later, "
                "but the server is older; upgrade all members"
            )
            call.finish(Refused(reason, errors.NOT_IMPLEMENTED))
        else:
            call.connection = self
            self.users += 1
            if self._queued and not call.session:
                self._send_queued()
            if self._queued or not self._send(call):
                self._queued[call] = None

    def release(self, call: Call[Connection]) -> None:
        """Ends a call's use of this connection."""
        call.connection = call.old_connection = None
        self.users -= 1
        if not call.id:
            self._queued.pop(call, None)
        self.wake(call)
        if self.retired and not self.users:
            self.shut()

    def cancel(self, call: Call[Connection]) -> None:
        """Asks the server to drop a request that has been sent."""
        self.send_frame(frames.CANCEL, call.id)

    def send_frame(self, kind: int, frame_id: int, body: bytes = b"", flags: int = 0) -> None:
        """Sends a frame for whose reply no call waits."""
        self.output += frames.frame(kind, frame_id, body, 0, flags)
        self.flush_soon()

    def insert_nonce(self) -> None:
        """Puts a nonce before the new writes. A subclass calls this before it sends `output`.

        A nonce that was drawn with the first of these writes could be older than the later calls.
        """
        position = self._nonce_position
        if position is not None and self.session:
            self._nonce_position = None
            self.output[position:position] = frames.frame(frames.NONCE, self.session.draw_nonce())

    def close_session(self) -> None:
        """Sends session_close if the session is attached, and does not wait."""
        session = self.session
        if session and session.is_attached():
            self.output += frames.frame(frames.SESSION_CLOSE, session.take_request_ticket())
            session.detach()
            self.flush()

    def open_stream(self, body: bytes) -> int:
        """Requests a watch, and returns the id of its stream."""
        if len(body) + frames.HEADER_BYTES > self._frame_bytes_max:
            raise Refused("the key of the watch is too long", errors.REQUEST_TOO_LARGE)
        stream, self._next_stream_id = self._next_stream_id, self._next_stream_id + 1
        self.send_frame(frames.WATCH_CREATE, stream, body)
        return stream

    def expect_messages(self) -> None:
        """Lets `activity` wait until the next message, interrupt or failure."""
        self.activity.connection = self

    def ask_for_leader(self) -> None:
        """Requests a new `leader_id`."""
        if not self._is_probing:
            self._probe(frames.LEADER)

    def check_call(self, call: Call[Connection]) -> None:
        """Takes a waiting call off this connection if its time is up, or if it can move."""
        if fault := self.check_member():
            self.retire(fault)
        if call.connection is not self:
            return
        if monotonic() >= call.deadline:
            late = self.unavailable("there was no reply within the timeout")
            if call.began >= self.ready_at and not self._is_uploading_for_other_than(call):
                self.retire(late)
            call.give_up(fault or late)
        # A write without a ticket stays, because only this member can report its outcome.
        elif not call.request.writes and (fault or isinstance(self.retired, Unavailable)):
            call.give_up(Unavailable(str(fault or self.retired)))

    def check_member(self) -> Unavailable | None:
        """Probes the member; returns an error if it is silent or has no leader."""
        now = monotonic()
        if self.upload.is_active() and self.upload.advance(self.unacknowledged_bytes()):
            self._acknowledged_at = now
        if self._is_probing:
            silence = now - max(self._probed_at, self.heard_at, self._acknowledged_at)
            upload_time = self._longest_request_bytes * _PATIENCE_PER_BYTE
            self.is_silent = silence >= 2 * self.probe_interval + upload_time
            if self.is_silent:
                return self.unavailable("the member does not answer")
        elif now - self._probed_at >= self.probe_interval:
            self._probe(frames.PING, frames.REQUIRE_LEADER)
        # One such reply may be due to a short election.
        if self._leaderless_replies >= 2:
            return self.unavailable("the member has no leader", errors.NO_LEADER)
        return None

    def unavailable(self, reason: str, code: int = 0) -> Unavailable:
        """Returns an error that names the member."""
        return Unavailable(f"{self.endpoint.name}: {reason}", code)

    def retire(self, error: Error) -> None:
        """Leaves the connection: streams, queued calls and the session move to another one."""
        if not self.retired:
            self.retired = error
            self._detach_session(Unavailable(str(error)))
            # No caller may be there to wait for it, and it would keep the connection open.
            if self.login and not self.login[0].done:
                self.login[0].finish(error)
        while self._queued:
            call, _ = self._queued.popitem(last=False)
            call.end_attempt(CallState.QUEUED, Unavailable(str(error)))
        self._announce()

    def fail(self, error: Error) -> None:
        """Closes the connection, and ends all attempts."""
        self.retire(error)
        for call in self._waiting_calls():
            call.end_attempt(CallState.IN_DOUBT, errors.unanswered(str(error), call.request.writes))
        self._in_flight.clear()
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
        self.heard_at = monotonic()
        self._input += data
        try:
            if self.cluster_id is None:
                if not (preamble := frames.take_preamble(self._input)):
                    return
                self._frame_bytes_max, in_flight_max, self.cluster_id, self.member_id = preamble
                # One request is reserved for the probe.
                self._in_flight_max = max(1, in_flight_max - 1)
            while self._input and (frame := frames.take_frame(self._input)):
                kind, call_id, body = frame
                self._dispatch(kind, call_id, decode(kind, body))
        except Mismatch as error:
            self.fail(Mismatch(f"{self.endpoint.name}: {error}{self.advice()}"))
        except Error as error:
            self.fail(self.unavailable(str(error), error.code))
        if self._queued:
            self._send_queued()

    def _is_uploading_for_other_than(self, call: Call[Connection]) -> bool:
        """Returns whether another call's long request would begin again on another connection."""
        others = (it for it in self._waiting_calls() if it is not call)
        return any(len(it.request.body) >= _LONG_BODY_BYTES for it in others)

    def _waiting_calls(self) -> list[Call[Connection]]:
        """Returns the unfinished calls whose last attempt is in flight on this connection."""
        return [it for sent_id, it in self._in_flight.items() if it.id == sent_id and not it.done]

    def _detach_session(self, cause: Unavailable) -> None:
        if not self.session:
            return
        # The output may still be sent, so the next session request must list its nonce.
        self.insert_nonce()
        self.session.detach()
        for call in self._waiting_calls():
            if call.session:
                call.leave_connection(cause)
                self.wake(call)
            elif call.request.kind == frames.SESSION:
                call.finish(cause)

    def _send_queued(self) -> None:
        is_attached = self.session and self.session.state is SessionState.ATTACHED
        while self._queued:
            call = next(iter(self._queued))
            if call.session and not is_attached:
                # The write must not block the login or the session request that it needs.
                self.release(call)
            elif self._send(call):
                del self._queued[call]
                self.flush_soon()
            else:
                return

    def _send(self, call: Call[Connection]) -> bool:
        """Sends a request, unless the connection or the session has too many without a reply."""
        request = call.request
        if len(self._in_flight) >= self._in_flight_max:
            return False
        if call.session and self.session:
            call.id = self.session.take_write_ticket(call)
            if not call.id:
                return False
            if self._nonce_position is None:
                self._nonce_position = len(self.output)
        elif request.kind == frames.SESSION and self.session:
            call.id = self.session.take_request_ticket()
        else:
            call.id = self._last_id = self._last_id + 1
        left = call.deadline - monotonic()
        has_timeout = left < 65 and request.kind != frames.NEGOTIATE
        timeout_ms = (int(left * 1000) if left > 0.001 else 1) if has_timeout else 0
        self._in_flight[call.id] = call
        self.output += frames.frame(request.kind, call.id, request.body, timeout_ms)
        call.state = CallState.SENT
        if len(request.body) >= _LONG_BODY_BYTES:
            self.upload.record_long_request(len(self.output))
            self._longest_request_bytes = max(self._longest_request_bytes, len(request.body))
        return True

    def _probe(self, kind: int, flags: int = 0) -> None:
        self._is_probing, self._probed_at = True, monotonic()
        # The reply to any request is a sign of life, so only the largest one matters.
        sizes = (len(it.request.body) for it in self._in_flight.values())
        self._longest_request_bytes = max(sizes, default=0)
        self.send_frame(kind, _PROBE_ID, flags=flags)

    def _announce(self) -> None:
        self.activity.connection = None
        self.wake(self.activity)

    def _dispatch(self, kind: int, call_id: int, content: Any) -> None:
        call = self._in_flight.get(call_id)
        if not call and call_id >= frames.TICKET and self.session:
            # The server repeats all results that it has kept, including those that have arrived.
            call = self.session.find(call_id)
            if not call:
                return
        if call and (kind == call.request.kind | frames.REPLY or _refuses(kind, call.request)):
            self._in_flight.pop(call_id, None)
            if call.done or call.id != call_id:
                return
            if kind == frames.ERROR:
                self._record_refusal(call, *content)
            elif kind == frames.OUT_OF_BOUNDS:
                call.finish(errors.out_of_bounds(*content))
            else:
                call.result = content
                call.finish(None)
        elif _FIRST_STREAM_ID <= call_id < self._next_stream_id:
            self.messages.append((call_id, kind, content))
            self._announce()
        elif call_id == _PROBE_ID:
            self._record_probe(kind, content)
        elif call_id == 0 and kind == frames.GOING_AWAY:
            self._record_going_away(content)
        elif call_id == 0 and kind == frames.ERROR:
            raise Error(*content)
        else:
            raise Malformed(f"a reply of the kind {kind:#x} with the id {call_id} fits no request")

    def _record_going_away(self, unanswered: list[int]) -> None:
        self.retire(self.unavailable("the member is stopping"))
        # The decoder reads the ids as signed numbers.
        listed = {it % (1 << 64) for it in unanswered}
        for call in self._waiting_calls():
            if call.id not in listed:
                del self._in_flight[call.id]
                call.end_attempt(CallState.REJECTED, Unavailable(str(self.retired)))

    def _record_refusal(self, call: Call[Connection], message: str, code: int) -> None:
        error = errors.from_server(f"{self.endpoint.name}: {message}", code, call.request.writes)
        if call.state is CallState.APPLIED:
            call.finish(call.error)
        elif code == errors.RESPONSE_TOO_LARGE and call.old_connection not in (None, self):
            call.mark_applied(error)
        elif self.prepare_retry and self.prepare_retry(self, error):
            self._record_transient_error(call, error)
        else:
            call.finish(error)

    def _record_transient_error(self, call: Call[Connection], error: Error) -> None:
        if call.session and self.session:
            self.session.stop_writes()
        leaves_doubt = error.code in errors.LEAVES_DOUBT
        call.end_attempt(CallState.IN_DOUBT if leaves_doubt else CallState.REJECTED, error)

    def _record_probe(self, kind: int, content: Any) -> None:
        self._is_probing = self.is_silent = False
        if kind == frames.LEADER | frames.REPLY:
            self.leader_id = content
        # An error 12 only means that the member is busy.
        if kind == frames.ERROR and content[1] != errors.TOO_MANY_REQUESTS:
            # Before error 15, the server has already waited for an election.
            self._leaderless_replies += 2 if content[1] == errors.NO_LEADER else 1
        else:
            self._leaderless_replies = self._leaderless_replies + 1 if content == 0 else 0


def _refuses(kind: int, request: Request[Any]) -> bool:
    """Returns whether a reply of this kind may take the place of the request's usual one."""
    return kind == frames.ERROR or (kind == frames.OUT_OF_BOUNDS and request.needs_atomic_ops)
