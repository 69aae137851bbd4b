"""Decodes the bodies of replies.

Only the one valid arrangement of an archive is accepted. No byte can then belong to two vectors,
so time and memory are proportional to the length of the body.
"""

from collections.abc import Callable, Iterator
from struct import Struct
from typing import Any

from . import _frames as frames
from ._errors import Malformed
from ._results import (
    AddResult,
    Alarm,
    AppendResult,
    ClaimResult,
    DeleteResult,
    Event,
    GetResult,
    KeyValue,
    LeaseInfo,
    PutResult,
    Status,
    TxnResult,
)

_DEPTH_MAX = 128
_HEADER = Struct("<QQqQ")
_REVISION = Struct("<q")
_PAIR = Struct("<iIiI4q")
_EVENT = Struct("<iIiI4qiI?")
_OP = Struct("<iIB")
_VECTOR = Struct("<iI")
_NUMBER = Struct("<q")
_ALARM = Struct("<QB")
# The most frequent replies need no reader: that to a plain put, and a range with one pair, which
# ends with the pair, the header and the result.
_PUT_REPLY, _NO_PAIR = frames.PUT | frames.REPLY, _VECTOR.pack(-32, 0)
_RANGE_REPLY, _ONE_PAIR = frames.RANGE | frames.REPLY, Struct("<iIiI4q 16xq8x iIq?")
_OPERATIONS = {*range(frames.RANGE, frames.TXN + 1), frames.ADD, frames.APPEND, frames.CLAIM}
_MISPLACED = "a reply has a vector in the wrong place"


def decode(kind: int, body: bytes) -> Any:
    """Returns the result in a reply's body, or raises `Malformed`."""
    if kind == _PUT_REPLY and len(body) == 40 and body.endswith(_NO_PAIR):
        return PutResult(_REVISION.unpack_from(body, 16)[0], None)
    if kind == _RANGE_REPLY and (at := len(body) - _ONE_PAIR.size) >= 0:
        fields = _ONE_PAIR.unpack_from(body, at)
        m, n = fields[1], fields[3]
        if (m + n, fields[0], fields[2], fields[9], fields[10]) == (at, -at, -n - 8, -80, 1):
            pair = tuple.__new__(KeyValue, (body[:m], body[m:at]) + fields[4:8])
            return GetResult(fields[8], [pair], fields[11], fields[12])
    if kind not in _RESULTS:
        return _decode_other(kind, body)
    layout, read = _RESULTS[kind]
    at = len(body) - layout.size
    if at < 32:
        raise Malformed("a reply is too short")
    reader = _Reader(body, _REVISION.unpack_from(body, at - 16)[0])
    result = read(reader, at, *layout.unpack_from(body, at))
    if reader.next != at - 32:
        raise Malformed(_MISPLACED)
    return result


def _decode_other(kind: int, body: bytes) -> bytes | int:
    """Decodes the replies that do not end with their struct."""
    if kind == frames.LOGIN | frames.REPLY and len(body) >= 32:
        return body[32:]
    if kind == frames.NEGOTIATE | frames.REPLY and len(body) >= 40:
        return int.from_bytes(body[32:40], "little")
    raise Malformed(f"a reply of the kind {kind:#x} is unknown or too short")


class Fragment(list[Event]):
    """Events whose last revision continues in the next frame."""


class _Reader:
    """Reads the vectors of an archive in the order in which they were written.

    Each method receives the position `at` of a struct, and then its fields. A vector is two fields:
    an offset and a count.
    """

    __slots__ = ("body", "depth", "next", "revision")

    def __init__(self, body: bytes, revision: int) -> None:
        self.body, self.revision = body, revision
        self.next = self.depth = 0

    def data(self, at: int, offset: int, count: int) -> bytes:
        start = self.next
        if at + offset != start or offset + count > 0:
            raise Malformed(_MISPLACED)
        self.next = start + count
        return self.body[start : self.next]

    def text(self, at: int, offset: int, count: int) -> str:
        return self.data(at, offset, count).decode(errors="replace")

    def structs(
        self, layout: Struct, at: int, offset: int, count: int
    ) -> Iterator[tuple[int, Any]]:
        """Yields the position and fields of each struct; the caller reads its vectors meanwhile."""
        start = at + offset
        end = start + count * layout.size
        if start < self.next or end > at:
            raise Malformed(_MISPLACED)
        for position in range(start, end, layout.size):
            yield position, layout.unpack_from(self.body, position)
        if self.next != start:
            raise Malformed(_MISPLACED)
        self.next = end

    def numbers(self, at: int, offset: int, count: int) -> list[int]:
        return [fields[0] for _, fields in self.structs(_NUMBER, at, offset, count)]

    def pair(self, at: int, fields: tuple[int, ...]) -> KeyValue:
        key_offset, key_length, value_offset, value_length = fields[:4]
        start = self.next
        middle = start + key_length
        self.next = end = middle + value_length
        if at + key_offset != start or at + 8 + value_offset != middle or end > at:
            raise Malformed(_MISPLACED)
        body = self.body
        return tuple.__new__(KeyValue, (body[start:middle], body[middle:end]) + fields[4:8])

    def pairs(self, at: int, offset: int, count: int) -> list[KeyValue]:
        return [self.pair(*struct) for struct in self.structs(_PAIR, at, offset, count)]

    def previous(self, at: int, offset: int, count: int) -> KeyValue | None:
        if count:
            return self.pairs(at, offset, count)[0]
        if at + offset != self.next:
            raise Malformed(_MISPLACED)
        return None

    def get(self, at: int, offset: int, count: int, total: int, more: bool) -> GetResult:
        return GetResult(self.revision, self.pairs(at, offset, count), total, more)

    def put(self, at: int, offset: int, count: int) -> PutResult:
        return PutResult(self.revision, self.previous(at, offset, count))

    def delete(self, at: int, offset: int, count: int, deleted: int) -> DeleteResult:
        return DeleteResult(self.revision, deleted, self.pairs(at, offset, count))

    def add(self, at: int, total: int) -> AddResult:
        return AddResult(self.revision, total)

    def append(self, at: int, offset: int, count: int) -> AppendResult:
        return AppendResult(self.revision, self.data(at, offset, count))

    def claim(self, at: int, offset: int, count: int) -> ClaimResult:
        return ClaimResult(self.revision, self.pairs(at, offset, count))

    def bound(
        self, at: int, offset: int, count: int, value: int, above_ceiling: bool
    ) -> tuple[bytes, int, bool]:
        return self.data(at, offset, count), value, above_ceiling

    def txn(self, at: int, offset: int, count: int, succeeded: bool) -> TxnResult:
        self.depth += 1
        if self.depth > _DEPTH_MAX:
            raise Malformed("a reply has transactions that are nested too deeply")
        results = []
        for position, (back, length, kind) in self.structs(_OP, at, offset, count):
            if kind - frames.REPLY not in _OPERATIONS:
                raise Malformed(f"a transaction has a result of the kind {kind:#x}")
            layout, read = _RESULTS[kind]
            if position + back != self.next or not layout.size <= length <= -back:
                raise Malformed(_MISPLACED)
            inner = self.next + length - layout.size
            results.append(read(self, inner, *layout.unpack_from(self.body, inner)))
            if self.next != inner:
                raise Malformed(_MISPLACED)
            self.next += layout.size
        self.depth -= 1
        return TxnResult(self.revision, succeeded, results)

    def nothing(self, at: int) -> None:
        return None

    def number(self, at: int, number: int) -> int:
        return number

    def status(self, at: int, offset: int, count: int) -> Status:
        cluster, member, revision, term = _HEADER.unpack_from(self.body, at - 32)
        return Status(cluster, member, revision, term, self.text(at, offset, count))

    def alarms(self, at: int, offset: int, count: int) -> list[Alarm]:
        return [Alarm(*fields) for _, fields in self.structs(_ALARM, at, offset, count)]

    def granted(self, at: int, lease: int, ttl: int) -> LeaseInfo:
        return LeaseInfo(lease, ttl, ttl, [])

    def lease(self, at: int, offset: int, count: int, lease: int, ttl: int, full: int) -> LeaseInfo:
        names = self.structs(_VECTOR, at, offset, count)
        return LeaseInfo(lease, ttl, full, [self.data(place, *name) for place, name in names])

    def created(self, at: int, offset: int, count: int) -> tuple[str, int]:
        return self.text(at, offset, count), self.revision

    def reason(self, at: int, offset: int, count: int, number: int) -> tuple[str, int]:
        return self.text(at, offset, count), number

    def progress(self, at: int, offset: int, count: int) -> int:
        self.numbers(at, offset, count)
        return self.revision

    def events(
        self, at: int, offset: int, count: int, ids_offset: int, ids: int, fragment: bool
    ) -> list[Event]:
        events = [
            Event(*self.pair(place, fields), fields[10], self.previous(place + 48, *fields[8:10]))
            for place, fields in self.structs(_EVENT, at, offset, count)
        ]
        self.numbers(at + 8, ids_offset, ids)
        return Fragment(events) if fragment else events


_LAYOUTS: dict[int, tuple[str, Callable[..., Any]]] = {
    frames.RANGE: ("iIq?", _Reader.get),
    frames.PUT: ("iI", _Reader.put),
    frames.DELETE: ("iIq", _Reader.delete),
    frames.TXN: ("iI?", _Reader.txn),
    frames.COMPACT: ("", _Reader.nothing),
    frames.ADD: ("q", _Reader.add),
    frames.APPEND: ("iI", _Reader.append),
    frames.CLAIM: ("iI", _Reader.claim),
    frames.CLAIM_WAIT: ("?", _Reader.number),
    frames.OUT_OF_BOUNDS: ("iIq?", _Reader.bound),
    frames.PING: ("", _Reader.nothing),
    frames.STATUS: ("iI", _Reader.status),
    frames.ALARM: ("iI", _Reader.alarms),
    frames.GRANT: ("qq", _Reader.granted),
    frames.REVOKE: ("", _Reader.nothing),
    frames.KEEP_ALIVE: ("qq", _Reader.granted),
    frames.TIME_TO_LIVE: ("iIqqqx", _Reader.lease),
    frames.LEASES: ("iI", _Reader.numbers),
    frames.LEADER: ("Q", _Reader.number),
    frames.SESSION: ("Q", _Reader.number),
    frames.CREATED: ("iI8x", _Reader.created),
    frames.CANCELLED: ("iI8xq", _Reader.reason),
    frames.PROGRESS: ("iI", _Reader.progress),
    frames.CLOSED: ("", _Reader.nothing),
    frames.EVENTS: ("iIiI?", _Reader.events),
    frames.GOING_AWAY: ("iI", _Reader.numbers),
    frames.ERROR: ("iIH", _Reader.reason),
}
_RESULTS = {
    kind | frames.REPLY: (Struct("<" + fields), read) for kind, (fields, read) in _LAYOUTS.items()
}
