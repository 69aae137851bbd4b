"""A request on its way to a result."""

from typing import TYPE_CHECKING, Any

from ._errors import Error, OutcomeUnknown, unanswered
from ._requests import Request

if TYPE_CHECKING:
    from ._connection import Connection
    from ._session import Session


class Call:
    """A request that waits on its `connection`, is held without one, or is `done`.

    A call that is done has an `error` or a `result`. The `error` of a held call is that of its last
    attempt. Only a write of a `session` gets several attempts.
    """

    __slots__ = (
        "connection",
        "deadline",
        "done",
        "error",
        "id",
        "number",
        "request",
        "result",
        "session",
    )
    result: Any
    # The number in its ticket, if it has one.
    number: int

    def __init__(self, request: Request[Any], deadline: float) -> None:
        self.request, self.deadline = request, deadline
        # 0 until the current attempt is sent.
        self.id = 0
        self.done = False
        self.error: Error | None = None
        self.connection: Connection | None = None
        self.session: Session | None = None

    def is_in_doubt(self) -> bool:
        """Returns whether this unfinished call is a write that may have taken place."""
        if self.connection:
            return bool(self.id) and self.request.writes
        return isinstance(self.error, OutcomeUnknown)

    def finish(self, error: Error | None) -> None:
        """Ends the call."""
        self.done, self.error = True, error
        if self.connection:
            self.connection.release(self)
        if self.session:
            self.session.remove(self)

    def fail_attempt(self, error: Error) -> None:
        """Holds a write of a session, and ends any other call."""
        if not self.session:
            return self.finish(error)
        self.error, self.session.connection = error, None
        if self.connection:
            self.connection.release(self)

    def give_up(self, cause: Error) -> None:
        """Ends the call without a reply, unless it is done."""
        if self.done:
            return
        if self.connection and self.id:
            self.connection.cancel(self)
        self.finish(unanswered(str(cause), True) if self.is_in_doubt() else cause)
