//! Checks that the server of a watch stream has a leader. Watches receive nothing from a server that is cut
//! off from it.
//!
//! Such a server usually ends the stream before a check fails, because the stream requires a leader. But
//! a read also fails on a member that has a leader but cannot follow it.

use std::time::Duration;

use crate::{ClientError, raw::Connection};
use quoin_protocol::api::{Error, RangeRequest, Request};
use quoin_protocol::wire::{Reply, Unencodable};

/// The id of the checks.
pub const CHECK_ID: u64 = 4;

/// The checks of one connection.
#[derive(Debug, Default)]
pub struct LeaderCheck {
    /// Whether the server has not answered the last check yet.
    is_unanswered: bool,
    /// Whether the check asks for the leader's id. Otherwise it is a read that needs a leader, which a
    /// user may not be permitted.
    asks_for_leader: bool,
    /// Whether the server has named no leader in its last reply.
    lacks_leader: bool,
}

impl LeaderCheck {
    /// Creates the state of a new connection.
    pub fn new(has_user: bool) -> LeaderCheck {
        LeaderCheck {
            asks_for_leader: has_user,
            ..LeaderCheck::default()
        }
    }

    /// Returns the time from the last check to the next one.
    pub fn interval(&self, usual: Duration) -> Duration {
        if self.lacks_leader { usual / 3 } else { usual }
    }

    /// Sends a check, unless one is still unanswered.
    pub fn send(&mut self, connection: &mut Connection) -> Result<(), Unencodable> {
        if std::mem::replace(&mut self.is_unanswered, true) {
            return Ok(());
        }
        if self.asks_for_leader {
            connection.leader(CHECK_ID);
            return Ok(());
        }
        let read = RangeRequest {
            key: &[0],
            count_only: true,
            ..RangeRequest::default()
        };
        connection.request(&Request::Range(read), CHECK_ID)
    }

    /// Processes the reply to a check. An error ends the connection.
    pub fn record_reply(&mut self, reply: &Reply<'_>) -> Result<(), ClientError> {
        self.is_unanswered = false;
        // One reply without a leader may be due to a short election.
        let lacked_leader =
            std::mem::replace(&mut self.lacks_leader, matches!(reply, Reply::Leader(0)));
        match reply {
            Reply::Leader(0) if lacked_leader => Err(ClientError::Refused(Error::NoLeader)),
            Reply::Refused(refusal) => {
                let error = ClientError::from(refusal);
                self.asks_for_leader |= error.auth_error().is_some();
                // A server that is merely busy still delivers events.
                if error.needs_another_connection() {
                    Err(error)
                } else {
                    Ok(())
                }
            }
            _ => Ok(()),
        }
    }
}
