//! Records what the commands of the log change.
//!
//! The keys come from the events that a command has written to the history, so they are exactly those
//! that watches see. A command that takes several turns is recorded turn by turn. That is before its
//! changes are published, but a committed command is completed unless it meets damage.

use super::batch::{Author, Batch, Event, KeyChange, Position};
use super::calls::{Call, request_name};
use crate::auth::{Change, Permission};
use quoin_etcd::Member;
use quoin_protocol::api::{AlarmAction, AlarmKind, AuthError, GrantedLease, Request};
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::mvcc::{Error, Horizon, Meta, Revision, View, lease};
use quoin_storage::tree::TreeRead;
use std::collections::BTreeSet;

/// Records the changes of one member's applier.
#[derive(Debug, Default)]
pub struct ChangeRecorder {
    /// The keys to record begin with one of these; without any, all keys are recorded.
    prefixes: Vec<String>,
    /// The audit log has the changes up to here from an earlier incarnation.
    recorded: Position,
    batch: Batch,
    /// The position of the next change.
    next: Position,
    /// The first revision of the current command, and its first event that is not recorded yet.
    first_revision: i64,
    next_event: Revision,
    /// For an expiry, the lease that ends in each of its revisions.
    expiring: Vec<i64>,
    /// For a command about alarms, their number before it.
    alarms: usize,
}

impl ChangeRecorder {
    /// Creates a recorder for the keys with these prefixes, and the changes after `recorded`.
    pub fn new(prefixes: Vec<String>, recorded: Position) -> ChangeRecorder {
        ChangeRecorder {
            prefixes,
            recorded,
            ..ChangeRecorder::default()
        }
    }

    /// Returns the records since the last call, if there are any.
    pub fn take(&mut self) -> Option<Batch> {
        self.batch.take()
    }

    /// Prepares for a command that is about to begin.
    #[inline]
    pub fn begin(
        &mut self,
        tree: &impl TreeRead,
        meta: &Meta,
        request: Option<&Request<'_>>,
    ) -> Result<(), Error> {
        self.enter(meta.applied_index + 1);
        self.first_revision = meta.revision + 1;
        self.next_event = Revision::first(self.first_revision);
        match request {
            Some(Request::LeaseExpire(expire)) => self.expiring = with_keys(tree, &expire.leases)?,
            Some(Request::Alarm(_)) => self.alarms = count_alarms(tree)?,
            _ => {}
        }
        Ok(())
    }

    /// Records the keys that the command has changed since it began, or since the last call.
    #[inline]
    pub fn keys(
        &mut self,
        tree: &impl TreeRead,
        meta: &Meta,
        author: &Author<'_>,
        request: &Request<'_>,
    ) -> Result<(), Error> {
        let call = request_name(request);
        let first = self.first_revision;
        match request {
            // This saves the most frequent command a search in the history.
            Request::Put(put) if !put.ignore_lease => {
                if meta.revision == first {
                    self.key(call, author, put.key, first, put.lease, false);
                }
                return Ok(());
            }
            Request::Put(_)
            | Request::DeleteRange(_)
            | Request::Txn(_)
            | Request::Add(_)
            | Request::Append(_)
            | Request::Claim(_)
            | Request::LeaseRevoke(_)
            | Request::LeaseExpire(_) => {}
            Request::Range(_)
            | Request::ClaimWait(_)
            | Request::Compact(_)
            | Request::LeaseGrant(_)
            | Request::LeaseKeepAlive(_)
            | Request::LeaseTimeToLive(_)
            | Request::Leases
            | Request::LeaseCheckpoint(_)
            | Request::Alarm(_)
            | Request::PublishMember(_) => return Ok(()),
        }
        // The revision of a command that is suspended lies beyond the horizon.
        let horizon = Horizon {
            revision: meta.revision + 1,
            ..meta.horizon()
        };
        View::new(tree, horizon).unpurged_events(self.next_event, &mut |event| {
            let Revision { main, sub } = event.revision;
            let lease = match request {
                Request::LeaseRevoke(revoke) => revoke.id,
                Request::LeaseExpire(_) => self.expiring[(main - first) as usize],
                _ => event.lease,
            };
            self.key(call, author, event.key, main, lease, event.tombstone);
            self.next_event = Revision { main, sub: sub + 1 };
            Ok(true)
        })
    }

    /// Records what a command that has succeeded has changed apart from keys.
    #[inline]
    pub fn succeeded(
        &mut self,
        tree: &impl TreeRead,
        author: &Author<'_>,
        request: &Request<'_>,
    ) -> Result<(), Error> {
        match request {
            Request::Compact(compact) => {
                let mut event = Event::of_call("compaction", request_name(request), author);
                event
                    .fields
                    .number("revision", compact.revision.max(0).unsigned_abs());
                self.event(event);
            }
            // Each write beyond the quota raises the same alarm again.
            Request::Alarm(alarm) if count_alarms(tree)? != self.alarms => {
                let mut event = Event::of_call("alarm", request_name(request), author);
                let is_raised = alarm.action == AlarmAction::Activate;
                let is_corrupt = alarm.alarm == Some(AlarmKind::Corrupt);
                event
                    .fields
                    .text("action", if is_raised { "raise" } else { "clear" });
                event
                    .fields
                    .text("alarm", if is_corrupt { "CORRUPT" } else { "NOSPACE" });
                event.fields.id("member", alarm.member_id);
                self.event(event);
            }
            Request::Range(_)
            | Request::Put(_)
            | Request::DeleteRange(_)
            | Request::Txn(_)
            | Request::Add(_)
            | Request::Append(_)
            | Request::Claim(_)
            | Request::ClaimWait(_)
            | Request::LeaseGrant(_)
            | Request::LeaseRevoke(_)
            | Request::LeaseKeepAlive(_)
            | Request::LeaseTimeToLive(_)
            | Request::Leases
            | Request::LeaseExpire(_)
            | Request::LeaseCheckpoint(_)
            | Request::Alarm(_)
            | Request::PublishMember(_) => {}
        }
        Ok(())
    }

    /// Records that the current command has met damage, if some of its keys are recorded already.
    pub fn undo(&mut self) {
        if self.next_event != Revision::first(self.first_revision) {
            let mut event = Event::new("undone");
            event
                .fields
                .number("revision", self.first_revision.unsigned_abs());
            self.event(event);
        }
        self.next_event = Revision::first(self.first_revision);
    }

    /// Records that a request was refused for its user.
    pub fn refused(&mut self, author: &Author<'_>, request: &Request<'_>, error: AuthError) {
        self.event(Call::of(request).refusal(author, error));
    }

    /// Records a change of users or roles, or why it was refused. Its hash is left out.
    pub fn users(&mut self, author: &Author<'_>, change: &Change, error: Option<AuthError>) {
        if matches!(change, Change::SetTokenKey(_)) {
            return;
        }
        let mut event = Event::of_call(error.map_or("auth", |_| "refused"), change.name(), author);
        let (user, role) = change.names();
        let fields = &mut event.fields;
        for (field, name) in [("target_user", user), ("role", role)] {
            name.inspect(|name| _ = fields.bytes(field, name.as_bytes()));
        }
        if let Change::Grant { permission, .. } | Change::Revoke { permission, .. } = change {
            fields.keys(&permission.key, &permission.range_end);
        }
        if let Change::Grant { permission, .. } = change {
            let kind = match permission.kind {
                Permission::READ => "read",
                Permission::WRITE => "write",
                Permission::READ_WRITE => "readwrite",
                _ => "none",
            };
            fields.text("permission", kind);
        }
        error.inspect(|error| _ = fields.text("reason", error.message()));
        self.event(event);
    }

    /// Records that the entry at `index` has given a member this record, or has removed the member.
    pub fn member(&mut self, index: u64, id: u64, record: Option<&[u8]>) {
        self.enter(index);
        let mut event = Event::new("member");
        event
            .fields
            .id("member", id)
            .flag("removed", record.is_none());
        if let Some(Ok(member)) = record.map(Member::decode) {
            event
                .fields
                .texts("peer_urls", &member.peer_urls)
                .flag("learner", member.is_learner);
        }
        self.event(event);
    }

    /// Records that the entry at `index` has opened a vacancy with this record, or has closed it.
    pub fn vacancy(&mut self, index: u64, id: u64, record: Option<&[u8]>) {
        self.enter(index);
        let mut event = Event::new("vacancy");
        let fields = &mut event.fields;
        fields.id("member", id).flag("closed", record.is_none());
        if let Some(Ok(wanted)) = record.map(Member::decode) {
            fields
                .text("name", &wanted.name)
                .texts("peer_urls", &wanted.peer_urls)
                .flag("learner", wanted.is_learner);
        }
        self.event(event);
    }

    #[inline]
    fn enter(&mut self, index: u64) {
        if self.next.index != index {
            self.next = Position { index, seq: 0 };
        }
    }

    /// Counts a change; returns its position, unless the audit log has it already.
    #[inline]
    fn count(&mut self) -> Option<Position> {
        let position = self.next;
        self.next.seq += 1;
        (position > self.recorded).then_some(position)
    }

    #[inline]
    fn key(
        &mut self,
        call: &'static str,
        author: &Author<'_>,
        key: &[u8],
        revision: i64,
        lease: i64,
        is_delete: bool,
    ) {
        let has_prefix = |prefix: &String| key.starts_with(prefix.as_bytes());
        if let Some(position) = self.count()
            && (self.prefixes.is_empty() || self.prefixes.iter().any(has_prefix))
        {
            let change = KeyChange {
                position,
                revision,
                lease,
                is_delete,
            };
            self.batch.push_key(call, author, key, change);
        }
    }

    fn event(&mut self, mut event: Event) {
        event.position = self.count();
        if event.position.is_some() {
            self.batch.push_event(event);
        }
    }
}

/// Returns the leases of an expiry that exist and have keys. Only these end in a revision.
fn with_keys(tree: &impl TreeRead, leases: &[GrantedLease]) -> Result<Vec<i64>, Error> {
    let mut found = Vec::new();
    let mut seen = BTreeSet::new();
    for &GrantedLease { id, granted_at } in leases {
        let exists = lease::get(tree, id)?.is_some_and(|record| record.granted_at == granted_at);
        if exists && lease::key_count(tree, id)? > 0 && seen.insert(id) {
            found.push(id);
        }
    }
    Ok(found)
}

fn count_alarms(tree: &impl TreeRead) -> Result<usize, Error> {
    let mut count = 0;
    state::scan(tree, StateKind::ALARM, b"", &mut |_, _| {
        count += 1;
        true
    })?;
    Ok(count)
}
