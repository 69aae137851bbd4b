//! What a turn of a front leaves to its worker.

use crate::access::login::passwords::PasswordJob;
use crate::connections::clients::{Clients, Notice};
use crate::connections::response_streams::slice_job::SliceJob;
use crate::metrics::timed_call::EndedCall;
use crate::metrics::timings::Timing;
use crate::requests::ids::ConnectionId;
use quoin_node_base::messages::FrontId;
use quoin_state::audit::{Batch, Query};
use quoin_storage::page::PageRange;

/// One thing that the worker has to do. Messages for the replica are not among these, because they stay in the front
/// while the replica's inbox is full.
pub enum FrontOutput {
    /// Wake a connection, which can send or read again, or has to be closed.
    Changed(ConnectionId),
    /// Send `FrontInput::WindowOpened` to another front.
    WindowOpened(FrontId),
    /// Let other threads run. A light client's write may wait for one of them, such as the log thread.
    Yield,
    /// Run another turn at this time at the latest. If a turn has several of these, the earliest comes first, so the
    /// worker can ignore the others.
    TurnAt(u64),
    /// Read pages into memory, and reply with `FrontInput::PagesLoaded`.
    LoadPages(Vec<PageRange>),
    /// Run a slice of a long range on another thread, and pass the result to `Front::end_slice`.
    Slice(SliceJob),
    /// Hash or compare a password on another thread, and reply with `FrontInput::Password`.
    Password {
        /// The work for the call whose turn it is.
        job: Box<PasswordJob>,
        /// How many calls wait for their turn.
        waiting: usize,
    },
    /// Search the audit log, and reply with `FrontInput::AuditPage`.
    AuditSearch(Box<Query>),
    /// Append to the audit log.
    AuditRecords {
        /// The records of this turn.
        batch: Box<Batch>,
        /// How many more were suppressed.
        suppressed: u64,
    },
    /// Log an event. Their number is limited, so some may be missing.
    Notice(Notice),
    /// Record how many nanoseconds the first write in a message of replies has waited for the replica.
    WriteWaited(u64),
    /// Record that the live watches have received the revision that was published at this time. Only one revision
    /// is timed at a time.
    Delivered(u64),
    /// Report an answered native request that was sampled, or has waited for long.
    Timed(ConnectionId, Box<Timing>),
    /// Report a call of etcd's API that was sampled or slow.
    CallEnded(ConnectionId, Box<EndedCall>),
}

impl Clients {
    /// Adds the connections that the runtime should check to `out`, and what it should record about their requests.
    pub fn report(&mut self, is_stopping: bool, out: &mut Vec<FrontOutput>) {
        self.take_changed(|id| out.push(FrontOutput::Changed(id)));
        let shared = &mut self.shared;
        out.extend(shared.take_notices().map(FrontOutput::Notice));
        for (id, timing) in shared.metrics.timings.ended.drain(..) {
            out.push(FrontOutput::Timed(id, Box::new(timing)));
        }
        let calls = shared.metrics.take_ended_calls();
        out.extend(calls.map(|(id, call)| FrontOutput::CallEnded(id, call)));
        let now_ns = shared.now_ns();
        if let Some(audit) = &mut shared.audit
            && let Some((batch, suppressed)) = audit.take(now_ns, is_stopping)
        {
            let batch = Box::new(batch);
            out.push(FrontOutput::AuditRecords { batch, suppressed });
        }
    }
}
