"""The writes that the server decides; see docs/reference/protocol.md#atomic-operations."""

from struct import Struct

from . import _frames as frames
from ._requests import (
    Data,
    Operation,
    Request,
    append_structs,
    archive,
    integer,
    lease_id,
    to_bytes,
)
from ._results import AddResult, AppendResult, ClaimResult

_ADD = Struct("<iI4qB")
_LEASE = Struct("<q")
_CLAIM = Struct("<iIiIqIB")
_CLAIM_WAIT = Struct("<iIiII")
_INT64_MIN = -(1 << 63)


def non_empty(name: str, data: Data) -> bytes:
    """Returns the argument `name` as bytes, unless it is empty."""
    if not (data := to_bytes(name, data)):
        raise ValueError(f"{name} must not be empty")
    return data


class Add(Operation[AddResult]):
    """Adds to a key's value, a decimal 64-bit integer. A missing key is 0, and gets `lease`.

    A sum below `floor` or above `ceiling` cancels the whole transaction with `OutOfBounds`.
    """

    __slots__ = ()
    needs_atomic_ops = True

    def __init__(
        self,
        key: Data,
        delta: int = 1,
        *,
        floor: int | None = None,
        ceiling: int | None = None,
        lease: int = 0,
    ) -> None:
        key = non_empty("key", key)
        fields = _ADD.pack(
            -len(key),
            len(key),
            integer("delta", delta, _INT64_MIN),
            lease_id(lease),
            0 if floor is None else integer("floor", floor, _INT64_MIN),
            0 if ceiling is None else integer("ceiling", ceiling, _INT64_MIN),
            (0 if floor is None else 1) | (0 if ceiling is None else 2),
        )
        super().__init__(frames.ADD, key + fields, True)


class Append(Operation[AppendResult]):
    """Puts a value at the key `prefix`, the revision in 16 hexadecimal digits, and `suffix`.

    The appends of one transaction to the same prefix need different suffixes.
    """

    __slots__ = ()
    needs_atomic_ops = True

    def __init__(self, prefix: Data, value: Data, *, suffix: Data = b"", lease: int = 0) -> None:
        vectors = non_empty("prefix", prefix), to_bytes("suffix", suffix), to_bytes("value", value)
        body = bytearray()
        append_structs(body, [(vectors, _LEASE.pack(lease_id(lease)))])
        super().__init__(frames.APPEND, bytes(body), True)


class Claim(Operation[ClaimResult]):
    """Chooses the first keys with the prefix `items` that have no mark, and marks or deletes them.

    An item's mark has the same rest after the prefix `marks`. Give either the `lease` of the marks,
    or `delete=True`. The result has at most `limit` items: those that fit into 256 KiB, or one.
    """

    __slots__ = ()
    needs_atomic_ops = True

    def __init__(
        self, items: Data, marks: Data, *, limit: int = 1, lease: int = 0, delete: bool = False
    ) -> None:
        if bool(lease_id(lease)) == bool(delete):
            raise ValueError("give either the lease of the marks or delete=True")
        prefixes = non_empty("items", items), non_empty("marks", marks)
        body = archive(_CLAIM, *prefixes, lease, integer("limit", limit, 1, 1 << 32), bool(delete))
        super().__init__(frames.CLAIM, body, True)


def claim_wait(items: bytes, marks: bytes, wait_ms: int) -> Request[bool]:
    """Waits until a claim could succeed; the result is false if the wait has ended before.

    Send it only after a claim has succeeded, which shows that no member is too old for it.
    """
    return Request(frames.CLAIM_WAIT, archive(_CLAIM_WAIT, items, marks, wait_ms))
