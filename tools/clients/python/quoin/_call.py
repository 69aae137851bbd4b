"""A request on its way to a result; see docs/reference/protocol.md#the-states-of-a-client."""

from enum import Enum, auto
from typing import Any, Protocol

from ._errors import Error, unanswered
from ._requests import Request


class CallState(Enum):
    """The state of an unfinished call. Only a write of a session gets beyond `SENT`."""

    QUEUED = auto()
    SENT = auto()
    IN_DOUBT = auto()
    REJECTED = auto()
    APPLIED = auto()


class CallConnection(Protocol):
    """The part of a connection that its calls use."""

    def release(self, call: Call[Any]) -> None:
        """Ends a call's use of the connection."""

    def cancel(self, call: Call[Any]) -> None:
        """Asks the server to drop a request that has been sent."""


class CallSession(Protocol):
    """The part of a session that its writes use."""

    def remove(self, call: Call[Any]) -> None:
        """Forgets a write that needs no further attempt."""


class Call[C: CallConnection]:
    """A request that waits on its `connection`, waits for a connection or a session, or is `done`.

    A call that is done has an `error` or a `result`. Before that, `error` is the reason why its last
    attempt has ended. Only a write of a `session` gets several attempts.
    """

    __slots__ = (
        "began",
        "connection",
        "deadline",
        "done",
        "error",
        "id",
        "number",
        "old_connection",
        "request",
        "result",
        "session",
        "state",
    )
    result: Any

    def __init__(self, request: Request[Any], began: float, deadline: float) -> None:
        self.request, self.began, self.deadline = request, began, deadline
        # A call that is done keeps its last state.
        self.state = CallState.QUEUED
        # 0 while the call is queued.
        self.id = 0
        # The number in its last ticket; 0 if it has never had one.
        self.number = 0
        self.done = False
        self.error: Error | None = None
        self.connection: C | None = None
        # The connection that the client has left, while it may answer this write in doubt.
        self.old_connection: C | None = None
        self.session: CallSession | None = None

    def may_have_written(self) -> bool:
        """Returns whether this unfinished call is a write that may have taken effect."""
        return self.request.writes and self.state not in (CallState.QUEUED, CallState.REJECTED)

    def finish(self, error: Error | None) -> None:
        """Ends the call."""
        self.done, self.error = True, error
        if connection := self.connection or self.old_connection:
            connection.release(self)
        if self.session:
            self.session.remove(self)

    def end_attempt(self, state: CallState, error: Error) -> None:
        """Moves a write of a session to `state`, and ends any other call."""
        if self.state is CallState.APPLIED:
            self.finish(self.error)
        elif self.session:
            self._release_connection()
            self.state, self.error = state, error
        else:
            self.finish(error)

    def leave_connection(self, cause: Error) -> None:
        """Puts a sent write in doubt, and keeps its connection open for the reply."""
        self.state, self.error = CallState.IN_DOUBT, cause
        self.old_connection = self.connection
        self.connection = None

    def mark_applied(self, not_kept: Error) -> None:
        """Lets a write whose result was not kept wait on its old connection alone."""
        self.state, self.error = CallState.APPLIED, not_kept
        self.connection = self.old_connection
        self.old_connection = None
        self.leave_session()

    def leave_session(self) -> None:
        """Takes a write out of its session, so that it gets no further ticket."""
        if self.session:
            self.session.remove(self)
            self.session = None

    def queue_again(self) -> None:
        """Forgets an attempt that has had no effect."""
        self._release_connection()
        self.state = CallState.QUEUED
        self.id = 0
        self.error = None

    def give_up(self, cause: Error) -> None:
        """Ends the call without a reply, unless it is done."""
        if self.done:
            return
        if self.state is CallState.APPLIED:
            self.finish(self.error)
            return
        connection = self.connection or self.old_connection
        if connection and self.id:
            connection.cancel(self)
        self.finish(unanswered(str(cause), True) if self.may_have_written() else cause)

    def _release_connection(self) -> None:
        if connection := self.connection or self.old_connection:
            connection.release(self)
