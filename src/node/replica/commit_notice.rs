//! Decides when the leader informs the followers of the commit index in a message of its own.

use crate::consensus::RaftCore;

/// How long a leader waits for the next append. A client that writes one value after the other needs
/// less time than this between two writes.
const WAIT_NS: u64 = 300_000;

/// Whether the followers have to be informed of the commit index, and when.
///
/// While clients write, the next append contains the index, so the leader waits a little for that
/// append. It does not wait if a client of a follower may need the entry: because it wrote it, or
/// because the entry is the first one of a new leader.
#[derive(Debug, Default)]
pub struct CommitNotice {
    /// A commit index that a follower does not know yet, and when to send it.
    due: Option<(u64, u64)>,
    /// Whether another member may wait for an entry that was just committed.
    is_awaited: bool,
}

impl CommitNotice {
    /// Records that another member may wait for an entry that was just committed.
    pub fn expect(&mut self) {
        self.is_awaited = true;
    }

    /// Informs the followers if that is due.
    pub fn send(&mut self, raft: &mut RaftCore, now_ns: u64) {
        let commit = raft.commit_index();
        let sent = raft.sent_commit();
        let is_awaited = std::mem::take(&mut self.is_awaited);
        if sent >= commit {
            self.due = None;
            return;
        }
        let unsent = self.due.filter(|&(index, _)| index > sent);
        let (index, at_ns) = unsent.unwrap_or((commit, now_ns + WAIT_NS));
        let is_due = is_awaited || now_ns >= at_ns;
        if is_due {
            raft.send_commit();
        }
        self.due = (!is_due).then_some((index, at_ns));
    }

    /// Returns when to call [`CommitNotice::send`] next if nothing else happens; `None` if all
    /// followers are informed.
    pub fn due_ns(&self) -> Option<u64> {
        self.due.map(|(_, at_ns)| at_ns)
    }
}
