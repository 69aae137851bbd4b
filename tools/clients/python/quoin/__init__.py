"""A client for the native protocol of quoin. The manual is docs/guide/python.md.

    with quoin.Client(["127.0.0.1:2379"]) as client:
        client.put("greeting", "hello")
        print(client.get("greeting").value)

`AsyncClient` has the same methods for asyncio.

Connections
-----------

The client connects to the first endpoint that works, trying each address of a host name, and
switches to the leader within seconds. `Client` keeps one connection for each concurrent call;
eventlet and gevent work, too. `AsyncClient` pipelines the calls of all tasks on one connection,
and has further ones for ranges, for batches that mix writes with ranges, for lease renewals, and
for the waits of queues.

Up to 2000 watches share a connection, which a thread or task reads in the background. A watch with
about 4 MiB of unread events pauses until the application reads them; the others continue. Another
thread or task can end its iteration with `close`.

Failover
--------

`timeout` (10 s) is how long a call waits during restarts and elections. Most calls also accept
their own, which covers the whole call. `silence_timeout` (3 s) is roughly how long watches stay
with a member that does not respond or has no leader. Calls fail over after a quarter of that time,
or later on a slow link: an upload of 16 KiB or more progresses as long as TCP acknowledges more
bytes or, outside Linux, the socket accepts them. A watch cannot resume elsewhere if the revision
that it needs has just been compacted; all watches on its connection then wait up to `timeout` for
their member.

The client connects and logs in in the background, and a session request outlasts its write. No
timeout or cancellation of a call ends these steps, so the next call finds them done. Each has at
least `silence_timeout`, and `close` ends them. If a member has not accepted a connection after a
twelfth of that time, the client tries the next one as well.

Each connection that writes has its own session, which `close` frees unless another thread is using
it. Pipelined writes have no gaps: when one fails because its session is lost, the other unfinished
writes of that session fail, too. While the cluster refuses sessions, a write waits for the member
that received it, and after an unknown outcome in a batch, the rest of that thousand operations may
still succeed.

Leases and locks
----------------

If another client revokes a lease, this one notices at its next renewal. A lock also watches its
key once that is 50 ms old, on the connection that all watches share. `Lock.acquire` can take
longer than its timeout: after giving up, it waits up to 0.25 s to remove its key. The iteration of
`Election.observe` can continue after `Unavailable`.

After a `fork`, the child opens its own connections and sessions, and watches continue in both
processes. The child sees leases and locks as lost, and does not release them. If a process is
cloned without a fork, the first clone to use the session keeps it. In the others, writes that were
already sent raise `OutcomeUnknown`, and later writes use a new session.
"""

from ._atomic import Add, Append, Claim
from ._blocking import Cache, Client, Election, Lease, Lock, Queue, Range, Watch
from ._cache import AsyncCache
from ._client import AsyncClient
from ._errors import (
    AuthError,
    BatchError,
    Closed,
    Compacted,
    Error,
    LeaseLost,
    NotExecuted,
    OutcomeUnknown,
    OutOfBounds,
    Refused,
    Stale,
    Unavailable,
    Undecodable,
)
from ._lease import AsyncLease
from ._lock import AsyncElection, AsyncLock
from ._marks import ClaimedItem
from ._queue import AsyncQueue
from ._range import AsyncRange
from ._requests import Compare, Delete, Get, Operation, Put, Txn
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
from ._tls import tls_context
from ._watch import AsyncWatch

__all__ = [
    "Add",
    "AddResult",
    "Alarm",
    "Append",
    "AppendResult",
    "AsyncCache",
    "AsyncClient",
    "AsyncElection",
    "AsyncLease",
    "AsyncLock",
    "AsyncQueue",
    "AsyncRange",
    "AsyncWatch",
    "AuthError",
    "BatchError",
    "Cache",
    "Claim",
    "ClaimResult",
    "ClaimedItem",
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
    "OutOfBounds",
    "OutcomeUnknown",
    "Put",
    "PutResult",
    "Queue",
    "Range",
    "Refused",
    "Stale",
    "Status",
    "Txn",
    "TxnResult",
    "Unavailable",
    "Undecodable",
    "Watch",
    "tls_context",
]
