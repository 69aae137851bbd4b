"""The values that calls return. `revision` is always the store's revision after the request."""

from dataclasses import dataclass
from typing import Any, NamedTuple


class KeyValue(NamedTuple):
    """A key and its value. `version` counts its puts; `lease` is 0 if it has none."""

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: int


@dataclass(slots=True)
class GetResult:
    """The result of a `Get`. `count` ignores limit and filters; `more` means the limit applied."""

    revision: int
    pairs: list[KeyValue]
    count: int
    more: bool


@dataclass(slots=True)
class PutResult:
    """The result of a put. `previous` is the replaced pair, if it was requested and existed."""

    revision: int
    previous: KeyValue | None


@dataclass(slots=True)
class DeleteResult:
    """The result of a delete: the number of deleted keys and, if requested, their pairs."""

    revision: int
    deleted: int
    previous: list[KeyValue]


@dataclass(slots=True)
class AddResult:
    """The result of an add. `sum` is the key's new value."""

    revision: int
    sum: int


@dataclass(slots=True)
class AppendResult:
    """The result of an append, with the key that it has written."""

    revision: int
    key: bytes


@dataclass(slots=True)
class ClaimResult:
    """The items of a claim, in the order of their keys. Their marks were created at `revision`."""

    revision: int
    pairs: list[KeyValue]


@dataclass(slots=True)
class TxnResult:
    """The result of each operation of the branch that ran. It is true if all comparisons held."""

    revision: int
    succeeded: bool
    results: list[Any]

    def __bool__(self) -> bool:
        return self.succeeded


class Event(NamedTuple):
    """A change of a key at `mod_revision`. After a delete, the value is empty."""

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: int
    deleted: bool
    previous: KeyValue | None


class LeaseInfo(NamedTuple):
    """A lease: the seconds that are left, the seconds after a renewal, and its keys if requested."""

    id: int
    ttl: int
    granted_ttl: int
    keys: list[bytes]


class Status(NamedTuple):
    """The state of the member that has answered."""

    cluster_id: int
    member_id: int
    revision: int
    raft_term: int
    version: str


class Alarm(NamedTuple):
    """A raised alarm. `kind` is 1 for "no space", and 2 for "corrupt"."""

    member_id: int
    kind: int
