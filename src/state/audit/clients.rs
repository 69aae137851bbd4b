//! Records the logins and refusals of a front, and the calls that manage the cluster.
//!
//! Anyone who can connect can cause such records, so each kind has a rate of its own. Beyond it, records
//! are only counted. A flood therefore displaces neither changes nor records of another kind.

use super::batch::{Author, Batch, Event};
use super::calls::Call;
use super::fields::JsonFields;
use core::net::SocketAddr;
use quoin_protocol::api::AuthError;

/// The records of one kind that a front writes about its clients before it limits their rate.
const AUDIT_BURST: u64 = 1_000;
/// The rate for refusals and failed logins, per second.
const AUDIT_REFUSALS_PER_SECOND: u64 = 10;
/// The rate for successful logins and for calls that manage the cluster, per second.
const AUDIT_PERMITS_PER_SECOND: u64 = 100;
/// A record counts once more against these rates for each this many bytes.
const AUDIT_RECORD_BYTES: usize = 256;
/// How often a front reports the number of records beyond these rates.
const AUDIT_SUMMARY_MS: u64 = 1_000;

const SECOND_NS: u64 = 1_000_000_000;

/// The kinds of records: the name of each in a summary, and its rate per second.
const KINDS: [(&str, u64); 5] = [
    ("refusals", AUDIT_REFUSALS_PER_SECOND),
    ("anonymous refusals", AUDIT_REFUSALS_PER_SECOND),
    ("failed logins", AUDIT_REFUSALS_PER_SECOND),
    ("logins", AUDIT_PERMITS_PER_SECOND),
    ("requests", AUDIT_PERMITS_PER_SECOND),
];

/// An index of [`KINDS`].
#[derive(Clone, Copy)]
enum Kind {
    Refusal,
    AnonymousRefusal,
    FailedLogin,
    Login,
    Request,
}

/// The use of one kind's rate.
#[derive(Debug, Default)]
struct Rate {
    /// When the records so far would have been written if all had kept to the rate.
    due_ns: u64,
    /// The records that were only counted since the last summary, and the client of the last one.
    suppressed: u64,
    last_user: String,
    last_address: Option<SocketAddr>,
}

/// The records of one front. Its methods receive the time of the front's clock.
#[derive(Debug, Default)]
pub struct ClientRecorder {
    batch: Batch,
    rates: [Rate; KINDS.len()],
    next_summary_ns: u64,
}

impl ClientRecorder {
    /// Records that a call was refused for its user.
    pub fn refusal(&mut self, author: &Author<'_>, now_ns: u64, call: Call<'_>, error: AuthError) {
        let kind = match author.user {
            "" => Kind::AnonymousRefusal,
            _ => Kind::Refusal,
        };
        self.record(kind, author, now_ns, || call.refusal(author, error));
    }

    /// Records a login through this call, or why it has failed.
    pub fn login(
        &mut self,
        author: &Author<'_>,
        now_ns: u64,
        call: &str,
        error: Option<AuthError>,
    ) {
        match error {
            None => self.record(Kind::Login, author, now_ns, || {
                Event::of_call("login", call, author)
            }),
            Some(error) => self.record(Kind::FailedLogin, author, now_ns, || {
                let mut event = Event::of_call("login_failed", call, author);
                event.fields.text("reason", error.message());
                event
            }),
        }
    }

    /// Records that a call which manages the cluster was permitted; `describe` adds its arguments.
    pub fn request(
        &mut self,
        author: &Author<'_>,
        now_ns: u64,
        call: &str,
        describe: impl FnOnce(&mut JsonFields),
    ) {
        self.record(Kind::Request, author, now_ns, || {
            let mut event = Event::of_call("request", call, author);
            describe(&mut event.fields);
            event
        });
    }

    fn record(
        &mut self,
        kind: Kind,
        author: &Author<'_>,
        now_ns: u64,
        event: impl FnOnce() -> Event,
    ) {
        let rate = &mut self.rates[kind as usize];
        let interval_ns = SECOND_NS / KINDS[kind as usize].1;
        if rate.due_ns >= now_ns + AUDIT_BURST * interval_ns {
            rate.suppressed += 1;
            author.user.clone_into(&mut rate.last_user);
            rate.last_address = author.address;
            return;
        }
        let event = event();
        let cost = 1 + event.fields.0.len() / AUDIT_RECORD_BYTES;
        rate.due_ns = rate.due_ns.max(now_ns) + cost as u64 * interval_ns;
        self.batch.push_event(event);
    }

    /// Returns the records since the last call, if there are any, and how many records the summaries among
    /// them count. If the front `is_stopping`, no summary waits.
    pub fn take(&mut self, now_ns: u64, is_stopping: bool) -> Option<(Batch, u64)> {
        let mut suppressed = 0;
        if now_ns >= self.next_summary_ns || is_stopping {
            self.next_summary_ns = now_ns + AUDIT_SUMMARY_MS * 1_000_000;
            for (rate, (name, _)) in self.rates.iter_mut().zip(KINDS) {
                if rate.suppressed > 0 {
                    let mut event = Event::new("suppressed");
                    event
                        .fields
                        .text("kind", name)
                        .number("count", rate.suppressed);
                    event.fields.client(&rate.last_user, rate.last_address);
                    self.batch.push_event(event);
                    suppressed += std::mem::take(&mut rate.suppressed);
                }
            }
        }
        Some((self.batch.take()?, suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::Class;

    #[test]
    fn a_flood_is_counted_and_leaves_other_kinds_their_rate() {
        let (mut recorder, call) = (ClientRecorder::default(), Call("Put", Class::Root));
        let alice = Author {
            user: "alice",
            ..Author::default()
        };
        let mut flood = |author: &Author<'_>, count: u64, now_ns: u64| {
            for _ in 0..count {
                recorder.refusal(author, now_ns, call, AuthError::PermissionDenied);
            }
            let (batch, suppressed) = recorder.take(now_ns, false).unwrap();
            (batch.lines(), suppressed)
        };
        assert_eq!(flood(&Author::default(), 5_000, 0), (1_000 + 1, 4_000));
        assert_eq!(flood(&alice, 3, 0), (3, 0));
        assert_eq!(flood(&Author::default(), 5_000, SECOND_NS), (10 + 1, 4_990));
    }
}
