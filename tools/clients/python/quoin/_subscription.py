"""The state of one watch: a feed adds events to it, and the watch's reader removes them."""

from collections import deque
from typing import Any

from . import _errors as errors
from . import _frames as frames
from ._connection import Connection
from ._errors import Compacted, Error, Refused, Unavailable
from ._replies import Fragment
from ._requests import watch_body
from ._results import Event
from ._runtime import Signal

# With more bytes of unread events, the stream closes, and further events stay on the server.
_BACKLOG_MAX = 4 << 20
# About the memory of an event without its key and value.
_EVENT_BYTES = 250
# With this option, a server can send a revision that does not fit into its memory.
_ALLOW_FRAGMENTS = 4


class Subscription:
    """The unread `events` of a watch, and the `error` that follows them if it has ended."""

    def __init__(self, keys: tuple[bytes, bytes], options: int, start_revision: int) -> None:
        self.keys, self._options = keys, options | _ALLOW_FRAGMENTS
        # The first revision that has not been received; 0 until the server has named the start.
        self.next = start_revision
        self.events: deque[Event] = deque()
        self.error: Exception | None = None
        # Why the watch has not begun yet.
        self.obstacle: Error = Unavailable("the watch was not confirmed within the timeout")
        self.reader: Signal | None = None
        self.has_begun = self.is_full = False
        # The id of the open stream or 0, and the token with which it was opened.
        self.stream, self.token = 0, b""
        # The connection on which the last stream was opened.
        self.connection: Connection | None = None
        # Whether the feed should ask for progress, and whether a report of it wakes the reader.
        self.wants_progress = self.wakes_at_progress = False
        self._cluster_id: int | None = None
        self._mean_bytes = 0.0
        # The events of the open stream that wait for the last fragment of their revision.
        self._incomplete: list[Event] = []

    def successor(self) -> Subscription:
        """Returns a subscription that continues this one in another feed."""
        # A fork may have come between the arrival of events and the change of `next`.
        start = max(self.next, self.events[-1].mod_revision + 1 if self.events else 0)
        new = Subscription(self.keys, self._options, start)
        new.events, new.has_begun = self.events.copy(), self.has_begun
        new._cluster_id = self._cluster_id
        return new

    def start(self) -> int:
        """Returns the start revision for a new stream."""
        return min(self.next, (1 << 63) - 1)

    def wake(self) -> None:
        """Ends the reader's wait."""
        if reader := self.reader:
            reader.set()

    def end(self, error: Exception) -> None:
        """Passes an error to the reader."""
        self.error = self.error or error
        self.wake()

    def open(self, connection: Connection) -> None:
        """Requests the events from `next` on, or raises `Refused`."""
        if self._cluster_id not in (None, connection.cluster_id):
            raise Refused(
                f"{connection.endpoint.name} belongs to another cluster than the watch; "
                "check the endpoints, read the keys again, and create another watch"
            )
        self._cluster_id, self.token, self.is_full = connection.cluster_id, connection.token, False
        self.connection, self._incomplete = connection, []
        self.stream = connection.open_stream(watch_body(*self.keys, self.start(), self._options))

    def apply(self, connection: Connection, kind: int, content: Any) -> None:
        """Processes a frame of the stream, or raises the error with which it ends."""
        if kind == frames.EVENTS and self.has_begun:
            self._incomplete += [event for event in content if event.mod_revision >= self.next]
            if self._incomplete and not isinstance(content, Fragment):
                self._append(connection, self._incomplete)
                self._incomplete = []
        elif kind == frames.PROGRESS:
            self.next = max(self.next, content + 1)
            if self.wakes_at_progress:
                self.wake()
        elif kind == frames.CREATED and not content[0]:
            self.next = self.next or content[1] + 1
            self.has_begun = True
            self.wake()
        elif kind == frames.CANCELLED and content[1]:
            error = Compacted(
                f"the watch needs revision {self.next}, but the history before {content[1]} has "
                "been compacted; read the keys again, and watch from there",
                errors.COMPACTED,
            )
            error.revision = content[1]
            raise error
        elif kind in (frames.CREATED, frames.CANCELLED, frames.ERROR):
            code = content[1] if kind == frames.ERROR else errors.WATCH_CODES.get(content[0], 0)
            raise errors.from_server(f"{connection.endpoint.name}: {content[0]}", code, False)
        else:
            raise connection.unavailable(f"a watch has received a frame of the kind {kind:#x}")

    def _append(self, connection: Connection, events: list[Event]) -> None:
        unread = len(self.events)
        # An estimate spares the reader from counting bytes.
        backlog = unread * self._mean_bytes + sum(map(_size, events))
        self._mean_bytes = backlog / (unread + len(events))
        if backlog > _BACKLOG_MAX and not self.is_full:
            self.is_full = True
            connection.send_frame(frames.WATCH_CLOSE, self.stream)
        self.events.extend(events)
        self.next = events[-1].mod_revision + 1
        self.wake()


def _size(event: Event) -> int:
    previous = len(event.previous.value) if event.previous else 0
    return _EVENT_BYTES + len(event.key) + len(event.value) + previous
