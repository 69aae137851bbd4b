"""A client for the native protocol of quoin. The manual is docs/guide/python.md.

    with quoin.Client(["127.0.0.1:2379"]) as client:
        client.put("greeting", "hello")
        print(client.get("greeting").value)

`AsyncClient` has the same methods for asyncio.
"""

from ._blocking import Client, Election, Lease, Lock, Range, Watch
from ._client import AsyncClient
from ._endpoints import tls_context
from ._errors import (
    AuthError,
    BatchError,
    Closed,
    Compacted,
    Error,
    LeaseLost,
    NotExecuted,
    OutcomeUnknown,
    Refused,
    Unavailable,
)
from ._lease import AsyncLease
from ._lock import AsyncElection, AsyncLock
from ._range import AsyncRange
from ._requests import Compare, Delete, Get, Operation, Put, Txn
from ._results import (
    Alarm,
    DeleteResult,
    Event,
    GetResult,
    KeyValue,
    LeaseInfo,
    PutResult,
    Status,
    TxnResult,
)
from ._watch import AsyncWatch

__all__ = [
    "Alarm",
    "AsyncClient",
    "AsyncElection",
    "AsyncLease",
    "AsyncLock",
    "AsyncRange",
    "AsyncWatch",
    "AuthError",
    "BatchError",
    "Client",
    "Closed",
    "Compacted",
    "Compare",
    "Delete",
    "DeleteResult",
    "Election",
    "Error",
    "Event",
    "Get",
    "GetResult",
    "KeyValue",
    "Lease",
    "LeaseInfo",
    "LeaseLost",
    "Lock",
    "NotExecuted",
    "Operation",
    "OutcomeUnknown",
    "Put",
    "PutResult",
    "Range",
    "Refused",
    "Status",
    "Txn",
    "TxnResult",
    "Unavailable",
    "Watch",
    "tls_context",
]
