"""The numbers and the unfinished writes of a session; see docs/reference/protocol.md#sessions."""

from collections import OrderedDict
from collections.abc import Callable
from time import monotonic

from . import _frames as frames
from ._call import Call
from ._connection import Connection
from ._errors import NEEDS_OTHER_MEMBER, Error

# After this many seconds without a write, the cluster may have forgotten the session.
_IDLE_MAX = 60.0

TICKETLESS_TRUST = 1.0
"""The seconds for which an answer of the member allows writes without tickets."""


class Session:
    """Keeps writes in their order until each has its result. It outlives its connections."""

    def __init__(self, prepare_retry: Callable[[Connection, Error], bool]) -> None:
        self.id = 0
        # The connection for new writes. Invariant: it is `None` while any write is held.
        self.connection: Connection | None = None
        # The writes whose replies a session request may bring, by their tickets.
        self.replayable: dict[int, Call] = {}
        # Whether the writes can be sent again at once, because one has ended since the last time.
        self.has_advanced = True
        # The unfinished writes. They are sent in this order.
        self._writes: OrderedDict[Call, None] = OrderedDict()
        self._prepare_retry = prepare_retry
        self._number = 0
        self._has_tickets = False
        self._valid_until = 0.0

    def add(self, call: Call, connection: Connection | None, now: float) -> None:
        """Sends a write, or holds it until `resume`."""
        if connection is not self.connection or now >= self._valid_until:
            self.connection = None
        if self._has_tickets or not self.connection:
            call.session, self._writes[call] = self, None
            self._valid_until = now + _IDLE_MAX
        if self.connection:
            self.connection.submit(call)

    def remove(self, call: Call) -> None:
        """Forgets a write, so that the next ticket lets the cluster forget its result."""
        self._writes.pop(call, None)
        self.has_advanced = True

    def take_ticket(self, call: Call) -> int:
        """Returns the id for a write or a session request, or 0 if too many writes are open."""
        number = self._number + 1
        behind = 0
        if not call.session:
            self.replayable = {it.id: it for it in self._writes}
        elif (oldest := next(iter(self._writes))).id:
            behind = number - oldest.number
            if behind >> frames.OPEN_BITS:
                return 0
        call.number = self._number = number
        return frames.TICKET | (number << frames.OPEN_BITS | behind)

    def record_refusal(self, call: Call, connection: Connection, error: Error) -> None:
        """Ends an attempt after an error reply, and the call if that is its result."""
        if self._prepare_retry(connection, error) or error.code in NEEDS_OTHER_MEMBER:
            call.fail_attempt(error)
        else:
            call.finish(error)

    def resume(self, connection: Connection, session_id: int) -> None:
        """Sends the writes without a result again. `session_id` is the member's answer, or 0."""
        is_known = session_id and session_id == self.id
        if not is_known and any(call.is_in_doubt() for call in self._writes):
            # The writes behind an unknown outcome end, too, because they could leave a gap.
            cause = connection.unavailable("the cluster no longer knows the client's session")
            for call in list(self._writes):
                call.give_up(cause)
        writes, self._writes, now = self._writes, OrderedDict(), monotonic()
        self.replayable.clear()
        self.id, self._has_tickets = session_id or self.id, bool(session_id)
        self.connection, self.has_advanced = connection, not (writes and session_id)
        self._valid_until = now + (_IDLE_MAX if session_id else TICKETLESS_TRUST)
        for call in writes:
            if call.connection:
                call.connection.release(call)
            call.id, call.error, call.session = 0, None, None
        for call in writes:
            if now < call.deadline:
                self.add(call, connection, now)
            else:
                call.finish(connection.unavailable("the write was not executed within the timeout"))
