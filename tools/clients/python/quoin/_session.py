"""The state, numbers and nonces of a session; see docs/reference/protocol.md#sessions."""

import os
from collections import OrderedDict, deque
from enum import Enum, auto
from time import monotonic, time_ns
from typing import Any

from . import _frames as frames
from . import _requests as requests
from ._call import Call, CallState
from ._errors import SessionLost, Unavailable

# After this many seconds without a write, the cluster may have forgotten the session.
_IDLE_MAX = 60.0
_NONCE_BYTES = 8
# After a member has refused a session, writes go without tickets for this many seconds.
_UNAVAILABLE_TIME = 1.0


class SessionState(Enum):
    """Whether writes may be sent, and whether they get tickets."""

    DETACHED = auto()
    ATTACHING = auto()
    ATTACHED = auto()
    UNAVAILABLE = auto()


class Session:
    """Keeps writes in their order until each has its result. It outlives its connections."""

    def __init__(self) -> None:
        self.id = 0
        # Invariant: while the session is attached, all its writes wait on the current connection.
        self.state = SessionState.DETACHED
        # Whether a write has ended since the last attempt to attach.
        self.has_advanced = True
        # The writes that are queued, sent, in doubt or rejected, in the order of their calls.
        self._writes: OrderedDict[Call[Any], None] = OrderedDict()
        # The writes whose results the last session request may repeat.
        self._writes_by_ticket: dict[int, Call[Any]] = {}
        # Pairs of the number of the last write with a nonce, and that nonce; the oldest first.
        self._nonces: deque[tuple[int, int]] = deque()
        self._number = 0
        self._detach_at = 0.0

    def add(self, call: Call[Any], now: float) -> bool:
        """Accepts a new write; returns whether it may be sent at once."""
        if now >= self._detach_at:
            self.stop_writes()
        is_attached = self.state is SessionState.ATTACHED
        if is_attached:
            self._detach_at = now + _IDLE_MAX
        elif self.state is SessionState.UNAVAILABLE:
            return True
        call.session = self
        self._writes[call] = None
        return is_attached

    def remove(self, call: Call[Any]) -> None:
        """Forgets a write, so that the next ticket lets the cluster forget its result."""
        self._writes.pop(call, None)
        self.has_advanced = True

    def writes(self) -> list[Call[Any]]:
        """Returns the writes in the order of their calls."""
        return list(self._writes)

    def find(self, ticket: int) -> Call[Any] | None:
        """Returns the write that waits for the repeated result with this ticket."""
        call = self._writes_by_ticket.get(ticket)
        return call if call in self._writes else None

    def is_attached(self) -> bool:
        """Returns whether a new write would get a ticket."""
        return self.state is SessionState.ATTACHED and monotonic() < self._detach_at

    def take_write_ticket(self, call: Call[Any]) -> int:
        """Returns the id for a write, or 0 if the write must stay queued."""
        number = self._number + 1
        oldest = next(iter(self._writes))
        distance = number - oldest.number if oldest.id else 0
        if distance > frames.OPEN_MAX or self.state is not SessionState.ATTACHED:
            return 0
        if not distance:
            self._nonces.clear()
        call.number = self._number = number
        return frames.TICKET | (number << frames.OPEN_BITS | distance)

    def take_request_ticket(self) -> int:
        """Returns the id for a session request or a session_close."""
        self._number += 1
        return frames.TICKET | self._number << frames.OPEN_BITS

    def draw_nonce(self) -> int:
        """Returns the nonce for the writes that have got their tickets since the last one."""
        if self._nonces:
            self._forget_old_nonces()
        # The clock helps if the system's generator was copied, too. No frame may have the id 0.
        nonce = (int.from_bytes(os.urandom(_NONCE_BYTES), "little") ^ time_ns()) or 1
        self._nonces.append((self._number, nonce))
        return nonce

    def detach(self) -> None:
        """Records that the client has left the connection, or that a session request has failed."""
        self.state = SessionState.DETACHED

    def stop_writes(self) -> None:
        """Detaches the session, unless a session request is already on its way."""
        if self.state is not SessionState.ATTACHING:
            self.detach()

    def begin_attaching(self) -> requests.Request[int]:
        """Returns the session request, which must get the next number."""
        self.state = SessionState.ATTACHING
        self._writes_by_ticket = {it.id: it for it in self._writes if it.id}
        self._forget_old_nonces()
        nonces = [nonce for _, nonce in self._nonces]
        return requests.long_session(self.id, self._oldest_number(), nonces)

    def record_reply(self, session_id: int, member: str) -> None:
        """Applies a session reply. All writes that remain are queued."""
        if not session_id:
            self._record_copy(member)
            return
        if session_id != self.id:
            self._fail_if_in_doubt(f"{member}: the cluster no longer knows the client's session")
        self._queue_writes()
        self.id = session_id
        self.state = SessionState.ATTACHED
        self._detach_at = monotonic() + _IDLE_MAX

    def record_unavailable(self, member: str) -> None:
        """Records that a member has refused the session. All writes that remain are queued."""
        self._fail_if_in_doubt(f"{member}: the member cannot continue the client's session")
        self._queue_writes()
        self.state = SessionState.UNAVAILABLE
        self._detach_at = monotonic() + _UNAVAILABLE_TIME

    def _record_copy(self, member: str) -> None:
        for call in self._writes:
            # The copy may have sent the same write.
            if call.number:
                call.state = CallState.IN_DOUBT
        self._fail_if_in_doubt(f"{member}: a copy of this process has used the client's session")
        self._queue_writes()
        self.id = 0
        self.detach()

    def _fail_if_in_doubt(self, reason: str) -> None:
        if not any(call.may_have_written() for call in self._writes):
            return
        # The other writes fail, too, because they could leave a gap.
        for call in self.writes():
            call.give_up(SessionLost(reason) if call.request.writes else Unavailable(reason))

    def _queue_writes(self) -> None:
        self._writes_by_ticket.clear()
        for call in self._writes:
            call.queue_again()

    def _oldest_number(self) -> int:
        """Returns the number of the oldest write with a ticket, or else the next number."""
        oldest = next(iter(self._writes), None)
        return oldest.number if oldest and oldest.id else self._number + 1

    def _forget_old_nonces(self) -> None:
        oldest = self._oldest_number()
        while self._nonces:
            last_number, _ = self._nonces[0]
            if last_number >= oldest:
                break
            self._nonces.popleft()
