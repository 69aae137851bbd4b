//! How threads reach a worker, the log and each other: the bounded `queue`, and its `messages`.
//!
//! Log lines, the start of an executor, and the messages to `quoin-reconcile` use channels of the standard
//! library instead. The threads of a pool share one queue, which its users bound. Audit records and the
//! messages to other members have queues of their own. The published root, the metrics, the roster, the
//! members' reports and the certificates are shared through atomics or locks.
//!
//! # The bounds of all queues
//!
//! Names in capitals are constants of `quoin_state::limits`, or of the one module that uses them.
//!
//! - **Replica to another member, one for each lane:** Raft messages, forwarded writes and lease requests.
//!   - Number: `PEER_QUEUE_MESSAGES`; further ones are dropped, and all except writes are retried.
//!   - Bytes: `PEER_QUEUE_BYTES`, and one message. Of entries, about `APPEND_BYTES_IN_FLIGHT` are
//!     unacknowledged.
//! - **The replica's worker to the sender threads, and back:** a connection, with its next messages.
//!   - Number: one at a time for each other member.
//!   - Bytes: 1 MiB, and one message.
//! - **Threads that open connections between members, to the replica's worker:** new links and connections;
//!   failed attempts.
//!   - Number: `QUEUE_LINK_EVENTS`; at that number the threads wait.
//! - **Fronts to the replica:** batches of writes, withdrawals of writes that nobody waits for any more, read
//!   barriers, lease queries; reports about watches, long reads, snapshots and received responses.
//!   - Number: `QUEUE_MESSAGES`, and a few for each front. If the queue is full, the front keeps its messages
//!     and charges them to its clients' request budgets, even after the clients have stopped waiting.
//!   - Bytes: `QUEUE_BYTES` of writes, and one batch for each front. What a front keeps: `REQUEST_BYTES`.
//! - **Within the replica:** writes that were accepted and are not applied yet.
//!   - Number: `COMMANDS_IN_FLIGHT`; more are refused.
//!   - Bytes: `COMMAND_BYTES_IN_FLIGHT`, or one batch. Writes enter the log only while the tree's reserve
//!     could store all of them, even if each takes `GROWTH_MAX` times its size there; a single batch is
//!     always allowed.
//! - **Replica to the log thread:** appends, truncations of the log, a spare segment, a request for old
//!   entries.
//!   - Number: `LOG_QUEUE_REQUESTS` appends that are not durable yet; at that number the replica collects
//!     further writes for the next append. A truncation follows a checkpoint, and one spare segment is
//!     created at a time.
//!   - Bytes: those of the writes in flight; the bytes of an entry are shared, not copied.
//! - **Log thread to the replica:** how far the log is durable, and whether the disk is full.
//!   - Number: one for each append.
//! - **Log thread to its helper:** a segment to create; old entries to read for another member.
//!   - Number: one of each at a time.
//! - **Replica to the checkpoint thread, and back:** a checkpoint to write; its completion.
//!   - Number: one at a time.
//!   - Bytes: none of its own, because its pages are in memory anyway.
//! - **Replica to its job threads, and back:** look-ups, slices of the flush and of the purge; their results.
//!   - Number: `LOOK_UPS` look-ups, and one job of each other kind; further entries are not looked up ahead.
//!   - Bytes: the entries of `LOOK_UP_KEYS` keys, or a few hundred leaves, for each.
//! - **Replica to a front:** responses to writes, barriers and lease queries; changes of Raft's status; new
//!   roots.
//!   - Number: `QUEUE_REPLIES`: one for each command in flight and each query. If the queue is full, new
//!     roots are combined into one notification, sent when there is space.
//!   - Bytes: `RESPONSE_BYTES_IN_TRANSIT` of pairs until the front has taken them; at most one list of leases
//!     in each turn.
//! - **A connection to the handshake threads, and back:** bytes of a TLS handshake; the response.
//!   - Number: one for each of `HANDSHAKES_MAX` handshakes, and as many for those that have ended; beyond
//!     that the connection is closed.
//!   - Bytes: 4 KiB each.
//! - **A worker to the load threads, and back:** pages to read; the end of the load.
//!   - Number: one at a time for each front and the replica, of about `PAGES_PER_LOAD` pages at most.
//! - **A front to the helper threads, and back:** a slice of a long range; its output.
//!   - Number: `SLICE_JOBS` for each front.
//!   - Bytes: a chunk for each, besides what the response has in its budget.
//! - **A front to the password threads, and back:** a password; its hash or a token.
//!   - Number: one at a time; `PASSWORDS_WAITING` wait in the front, and more are refused.
//!   - Bytes: those of their requests.
//! - **Workers to the audit thread:** the records of one turn.
//!   - Number: bounded by their bytes; what does not fit is recorded as an audit gap.
//!   - Bytes: `--audit-buffer-bytes`.
//! - **A worker to the helper threads, and back:** a long message to convert; the result.
//!   - Number: one for each task, which waits for it.
//!   - Bytes: those of their requests.
//! - **A front to the search thread, and back:** a search of the audit log; its result.
//!   - Number: one at a time for each front.
//!   - Bytes: about `AUDIT_BLOCK_BYTES` of records.
//! - **Front to front:** new connections; free capacity in the write window.
//!   - Number: `QUEUE_MESSAGES`; a connection beyond that is closed.
//! - **All to the main thread:** the server is ready, a front has finished its work, the member is removed or
//!   has to restart, signals.
//!   - Number: `QUEUE_EVENTS`: one for each front; further signals are dropped.
//! - **All to the logger thread:** log lines.
//!   - Number: dropped and counted while `LINES_WAITING` are waiting.
//!   - Bytes: those of the lines.

pub mod messages;
pub mod queue;
