//! Names the calls in records, as etcd's API names its methods, whatever protocol the client has used.

use super::batch::{Author, Event};
use crate::auth::{Class, Need};
use quoin_protocol::api::{AuthError, Request};

/// Returns the name of the call that makes a request.
pub fn request_name(request: &Request<'_>) -> &'static str {
    match request {
        Request::Range(_) => "Range",
        Request::Put(_) => "Put",
        Request::DeleteRange(_) => "DeleteRange",
        Request::Txn(_) => "Txn",
        Request::Add(_) => "Add",
        Request::Append(_) => "Append",
        Request::Claim(_) => "Claim",
        Request::ClaimWait(_) => "ClaimWait",
        Request::Compact(_) => "Compact",
        Request::LeaseGrant(_) => "LeaseGrant",
        Request::LeaseRevoke(_) => "LeaseRevoke",
        Request::LeaseExpire(_) => "LeaseExpire",
        Request::LeaseCheckpoint(_) => "LeaseCheckpoint",
        Request::LeaseKeepAlive(_) => "LeaseKeepAlive",
        Request::LeaseTimeToLive(_) => "LeaseTimeToLive",
        Request::Leases => "LeaseLeases",
        Request::Alarm(_) => "Alarm",
        Request::PublishMember(_) => "PublishMember",
    }
}

/// A call that may be refused: its name, and what it needs.
#[derive(Debug, Clone, Copy)]
pub struct Call<'r>(pub &'static str, pub Class<'r>);

impl<'r> Call<'r> {
    /// Returns the call that makes a request.
    pub fn of(request: &'r Request<'r>) -> Call<'r> {
        Call(request_name(request), Class::of(request))
    }

    /// Returns the record of a refusal. It names the first keys and the first lease of the request.
    pub(super) fn refusal(self, author: &Author<'_>, error: AuthError) -> Event {
        let mut event = Event::of_call("refused", self.0, author);
        let mut has_keys = false;
        let mut lease = None;
        if let Class::Keys(subject) = self.1 {
            subject.needs(&mut |need| match need {
                Need::Read(key, end) | Need::Write(key, end) => {
                    if !std::mem::replace(&mut has_keys, true) {
                        event.fields.keys(key, end);
                    }
                }
                Need::ReadLease(id) | Need::WriteLease(id) => lease = lease.or(Some(id)),
                Need::ReadLeases => {}
            });
        }
        event
            .fields
            .lease(lease.unwrap_or(0))
            .text("reason", error.message());
        event
    }
}
