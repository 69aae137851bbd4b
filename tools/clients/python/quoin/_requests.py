"""Requests. Each checks its arguments and encodes its body when it is created."""

from collections.abc import Iterable, Sequence
from struct import Struct
from typing import Any, Literal

from . import _frames as frames
from ._results import Alarm, DeleteResult, GetResult, LeaseInfo, PutResult, TxnResult

Data = str | bytes | bytearray | memoryview

PAGE = -(1 << 63)
"""The limit with which the server ends a reply after about 1 MiB."""

# The reads of locks and elections, which must not wait behind long ones, have at most this limit.
_FEW_PAIRS = 2

_RANGE = Struct("<iIiI6q3B")
_PLAIN_RANGE = Struct("<iIi55x")
_PUT = Struct("<iIiIqB")
_DELETE = Struct("<iIiIB")
_VECTOR = Struct("<iI")
_CONDITION = Struct("<qBB")
_WATCH = Struct("<iIiIq8xB")
_COMPACT = Struct("<q?")
_GRANT = Struct("<q8x")
_ID = Struct("<q")
_TIME_TO_LIVE = Struct("<8xq8x?")
_LOGIN = Struct("<BH")

_SORT_TARGETS = ("key", "version", "create_revision", "mod_revision", "value")
_FIELDS = ("version", "create_revision", "mod_revision", "value", "lease")
_OPERATORS = ("==", ">", "<", "!=")


def to_bytes(name: str, data: Data) -> bytes:
    """Returns the argument `name` as bytes; text becomes UTF-8."""
    if isinstance(data, bytes):
        return data
    if isinstance(data, str):
        return data.encode()
    if isinstance(data, (bytearray, memoryview)):
        return bytes(data)
    raise TypeError(f"{name} must be str or bytes, not {type(data).__name__}")


def integer(name: str, number: object, least: int = 0, below: int = 1 << 63) -> int:
    """Returns the argument `name` if it fits its field. `below` is a power of two."""
    if not isinstance(number, int):
        raise TypeError(f"{name} must be an int, not {type(number).__name__}")
    if not least <= number < below:
        bits = below.bit_length() - 1
        raise ValueError(f"{name} must be at least {least} and below 2**{bits}, not {number}")
    return number


def interval(key: Data, end: Data | None, prefix: bool) -> tuple[bytes, bytes]:
    """Returns the protocol's key and range_end."""
    key = to_bytes("key", key)
    if prefix:
        if end is not None:
            raise ValueError("give either end or prefix=True, not both")
        stem = key.rstrip(b"\xff")
        return key or b"\0", stem[:-1] + bytes([stem[-1] + 1]) if stem else b"\0"
    if end is not None:
        return key or b"\0", to_bytes("end", end)
    if not key:
        raise ValueError("key must not be empty")
    return key, b""


def list_of[T](name: str, items: Iterable[T], kind: type) -> list[T]:
    """Returns the argument `name` as a list whose items have the type `kind`."""
    if not isinstance(items, Iterable):
        raise TypeError(f"{name} must be a list, not {type(items).__name__}")
    items = list(items)
    for item in items:
        if not isinstance(item, kind):
            raise TypeError(f"{name} must contain quoin.{kind.__name__}, not {type(item).__name__}")
    return items


def lease_id(lease: int) -> int:
    """Returns an argument that is a lease's id, or 0."""
    return integer("the lease's id", lease, -(1 << 63))


def _choice(name: str, word: str, words: tuple[str, ...]) -> int:
    if word not in words:
        raise ValueError(f"{name} must be one of {words}, not {word!r}")
    return words.index(word)


def archive(layout: Struct, first: bytes, second: bytes, *fields: int) -> bytes:
    """Returns the archive of a struct that begins with two vectors of bytes."""
    m, n = len(first), len(second)
    return first + second + layout.pack(-m - n, m, -n - 8, n, *fields)


def append_structs(
    body: bytearray, structs: Sequence[tuple[Sequence[bytes], bytes]]
) -> tuple[int, int]:
    """Appends structs, each some vectors of bytes and a rest; returns their position and count."""
    at = len(body)
    for vectors, _ in structs:
        body += b"".join(vectors)
    start = len(body)
    for vectors, rest in structs:
        for vector in vectors:
            body += _VECTOR.pack(at - len(body), len(vector))
            at += len(vector)
        body += rest
    return start, len(structs)


class Request[T]:
    """An encoded request.

    If it `writes`, it is never sent again after an unknown outcome. If it is `ticketed`, it belongs
    to a session where the cluster has them. A `bulky` one is a read whose reply may be very long.
    """

    __slots__ = ("body", "bulky", "kind", "ticketed", "writes")
    # Whether the connection must have the feature of the atomic operations.
    needs_atomic_ops = False

    def __init__(
        self, kind: int, body: bytes = b"", writes: bool = False, bulky: bool = False
    ) -> None:
        self.kind, self.body, self.bulky = kind, body, bulky
        self.writes = self.ticketed = writes

    def repeatable(self) -> Request[T]:
        """Returns a copy that is repeated even without a session, because that is harmless."""
        copy: Request[T] = Request(self.kind, self.body)
        copy.ticketed = True
        return copy


class Operation[T](Request[T]):
    """The base of `Get`, `Put`, `Txn` and the others that `execute`, `txn` and `batch` accept."""

    __slots__ = ()


class Get(Operation[GetResult]):
    """Reads a key, the keys from `key` to before `end`, or those with a prefix, in one reply.

    A limit, revision or filter of 0 has no effect. A `serializable` read may be stale.
    """

    __slots__ = ()

    def __init__(
        self,
        key: Data,
        end: Data | None = None,
        *,
        prefix: bool = False,
        limit: int = 0,
        revision: int = 0,
        sort_by: Literal["key", "version", "create_revision", "mod_revision", "value"] = "key",
        descending: bool = False,
        serializable: bool = False,
        keys_only: bool = False,
        count_only: bool = False,
        min_mod_revision: int = 0,
        max_mod_revision: int = 0,
        min_create_revision: int = 0,
        max_create_revision: int = 0,
    ) -> None:
        key, end = interval(key, end, prefix)
        target = _choice("sort_by", sort_by, _SORT_TARGETS)
        numbers = (
            revision,
            min_mod_revision,
            max_mod_revision,
            min_create_revision,
            max_create_revision,
        )
        for number in numbers:
            integer("a revision", number)
        if limit != PAGE:
            integer("limit", limit)
        order = 2 if descending else 1 if target else 0
        options = (1 if serializable else 0) | (2 if keys_only else 0) | (4 if count_only else 0)
        self.kind, self.writes, self.ticketed = frames.RANGE, False, False
        self.bulky = bool(end) and not count_only and not 0 < limit <= _FEW_PAIRS
        self.body = archive(_RANGE, key, end, limit, *numbers, order, target, options)


class Put(Operation[PutResult]):
    """Sets a key. `lease` is a lease's id; `previous` requests the replaced pair.

    With `keep_value` (and an empty value) or `keep_lease`, an existing key keeps that part.
    """

    __slots__ = ()

    def __init__(
        self,
        key: Data,
        value: Data,
        *,
        lease: int = 0,
        previous: bool = False,
        keep_value: bool = False,
        keep_lease: bool = False,
    ) -> None:
        key, _ = interval(key, None, False)
        options = (1 if previous else 0) | (2 if keep_value else 0) | (4 if keep_lease else 0)
        self.kind, self.bulky = frames.PUT, False
        self.writes = self.ticketed = True
        self.body = archive(_PUT, key, to_bytes("value", value), lease_id(lease), options)


class Delete(Operation[DeleteResult]):
    """Deletes the keys that a `Get` would select. `previous` requests their pairs."""

    __slots__ = ()

    def __init__(
        self, key: Data, end: Data | None = None, *, prefix: bool = False, previous: bool = False
    ) -> None:
        body = archive(_DELETE, *interval(key, end, prefix), bool(previous))
        super().__init__(frames.DELETE, body, True)


class Compare:
    """A condition of a transaction, such as `Compare("a", "version", "==", 0)`.

    The numbers of a missing key are 0, and no comparison of its value holds. With `end` or
    `prefix`, every selected key must satisfy the condition.
    """

    __slots__ = ("_struct",)

    def __init__(
        self,
        key: Data,
        field: Literal["version", "create_revision", "mod_revision", "value", "lease"],
        operator: Literal["==", ">", "<", "!="],
        operand: Data | int,
        *,
        end: Data | None = None,
        prefix: bool = False,
    ) -> None:
        target = _choice("field", field, _FIELDS)
        if field != "value":
            value, number = b"", integer(f"the operand for {field}", operand, -(1 << 63))
        elif isinstance(operand, int):
            raise TypeError("the operand for value must be str or bytes, not int")
        else:
            value, number = to_bytes("the operand for value", operand), 0
        condition = _CONDITION.pack(number, target, _choice("operator", operator, _OPERATORS))
        self._struct = (*interval(key, end, prefix), value), condition


class Txn(Operation[TxnResult]):
    """Atomically runs `then` if all comparisons in `when` hold, and else `otherwise`."""

    __slots__ = ("needs_atomic_ops",)

    def __init__(
        self,
        when: Iterable[Compare] = (),
        then: Iterable[Operation[Any]] = (),
        otherwise: Iterable[Operation[Any]] = (),
    ) -> None:
        then = list_of("then", then, Operation)
        otherwise = list_of("otherwise", otherwise, Operation)
        body = bytearray()
        vectors = [append_structs(body, [it._struct for it in list_of("when", when, Compare)])]
        for branch in (then, otherwise):
            vectors.append(append_structs(body, [([op.body], bytes([op.kind])) for op in branch]))
        for start, count in vectors:
            body += _VECTOR.pack(start - len(body), count)
        writes = any(op.writes for op in then + otherwise)
        self.needs_atomic_ops = any(op.needs_atomic_ops for op in then + otherwise)
        super().__init__(frames.TXN, bytes(body), writes, are_bulky(then + otherwise))


def are_bulky(requests: Sequence[Request[Any]]) -> bool:
    """Returns whether requests only read, and their replies together may be very long."""
    if any(it.writes for it in requests):
        return False
    return len(requests) > _FEW_PAIRS or any(it.bulky for it in requests)


def get(key: Data, revision: int, serializable: bool) -> Request[GetResult]:
    """Reads one key like `Get`, but skips the options in the usual case."""
    key = to_bytes("key", key)
    if revision != 0 or serializable or not key:
        return Get(key, revision=revision, serializable=serializable)
    return Request(frames.RANGE, key + _PLAIN_RANGE.pack(-len(key), len(key), -8))


def put(key: Data, value: Data, lease: int, previous: bool) -> Request[PutResult]:
    """Sets a key like `Put`, but skips the options in the usual case."""
    key = to_bytes("key", key)
    if lease != 0 or previous or not key:
        return Put(key, value, lease=lease, previous=previous)
    value = to_bytes("value", value)
    m, n = len(key), len(value)
    return Request(frames.PUT, key + value + _PUT.pack(-m - n, m, -n - 8, n, 0, 0), True)


def compact(revision: int, physical: bool) -> Request[None]:
    """Discards the history before a revision."""
    body = _COMPACT.pack(integer("revision", revision), physical)
    request: Request[None] = Request(frames.COMPACT, body, True)
    # That reply depends on the disk of one member, and may take minutes.
    request.ticketed = not physical
    return request


def grant(ttl: int) -> Request[LeaseInfo]:
    """Creates a lease; the server chooses the id."""
    return Request(frames.GRANT, _GRANT.pack(integer("ttl", ttl, 1)), True)


def revoke(lease: int) -> Request[None]:
    """Ends a lease."""
    return Request(frames.REVOKE, _ID.pack(lease_id(lease)), True)


def keep_alive(lease: int) -> Request[LeaseInfo]:
    """Renews a lease; the result has a ttl of 0 if there is none."""
    return Request(frames.KEEP_ALIVE, _ID.pack(lease_id(lease)))


def time_to_live(lease: int, keys: bool) -> Request[LeaseInfo]:
    """Looks up a lease; the result has a granted_ttl of 0 if there is none."""
    return Request(frames.TIME_TO_LIVE, _TIME_TO_LIVE.pack(lease_id(lease), keys), bulky=keys)


def alarms() -> Request[list[Alarm]]:
    """Lists the alarms of all kinds and members."""
    return Request(frames.ALARM, bytes(10))


def negotiate(features: int) -> Request[int]:
    """Offers features; the result has those that the server supports."""
    return Request(frames.NEGOTIATE, _ID.pack(features))


def login(user: bytes, secret: bytes) -> Request[bytes]:
    """Logs in with a password or, if `user` is empty, with a token."""
    return Request(frames.LOGIN, _LOGIN.pack(not user, len(user)) + user + secret)


def long_session(session_id: int, oldest: int, nonces: Sequence[int]) -> Request[int]:
    """Continues a session, or opens one if the id is 0.

    The result is the connection's session, or 0 if a copy of the client has used the session.
    """
    fields = [session_id, oldest, *nonces]
    return Request(frames.SESSION, b"".join(it.to_bytes(8, "little") for it in fields))


def watch_body(key: bytes, end: bytes, start_revision: int, options: int) -> bytes:
    """Returns the body of a watch_create."""
    return archive(_WATCH, key, end, start_revision, options)
