//! What a turn of a front leaves to its worker.

use super::connections::clients::{Clients, Notice};
use super::ids::ConnectionId;
use super::response_streams::slice_job::SliceJob;
use super::timings::Timing;
use crate::login::passwords::PasswordJob;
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
    /// Run another turn at this time at the latest. Of several, the earliest comes first.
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
}

impl Clients {
    /// Adds the connections that the runtime should check to `out`, and what it should record about their requests.
    pub fn report(&mut self, is_stopping: bool, out: &mut Vec<FrontOutput>) {
        self.take_changed(|id| out.push(FrontOutput::Changed(id)));
        let shared = &mut self.shared;
        out.extend(shared.notices.drain(..).map(FrontOutput::Notice));
        for (id, timing) in shared.timings.ended.drain(..) {
            out.push(FrontOutput::Timed(id, Box::new(timing)));
        }
        if let Some(audit) = &mut shared.audit
            && let Some((batch, suppressed)) = audit.take(shared.now_ns, is_stopping)
        {
            let batch = Box::new(batch);
            out.push(FrontOutput::AuditRecords { batch, suppressed });
        }
    }
}
