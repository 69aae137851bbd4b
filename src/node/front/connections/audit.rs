//! Passes logins, refusals and the calls that manage the cluster on to the audit log, if there is one.

use super::clients::{Client, Shared};
use crate::access::check::{Authorization, Refusal};
use crate::access::identity::Caller;
use crate::flow_control::turn::TurnContext;
use crate::requests::operation::Operation;
use core::net::SocketAddr;
use quoin_etcd::cluster::{MemberRequest, WantMode};
use quoin_etcd::election::ElectionRequest;
use quoin_protocol::api::AuthError;
use quoin_state::audit::{Author, Call, ClientRecorder, JsonFields, request_name};
use quoin_state::auth::calls::{AuthCall, Query};
use std::rc::Rc;

impl Shared {
    fn record(
        &mut self,
        user: impl FnOnce() -> Option<String>,
        address: Option<SocketAddr>,
        record: impl FnOnce(&mut ClientRecorder, &Author<'_>, u64),
    ) {
        let now_ns = self.now_ns();
        if let Some(recorder) = &mut self.audit {
            let author = Author {
                unix_ms: self.access.unix_ms(now_ns),
                user: &user().unwrap_or_default(),
                address,
                is_automatic: false,
            };
            record(recorder, &author, now_ns);
        }
    }

    /// Records that a call has failed the check of permissions.
    #[cold]
    pub fn audit_refusal(
        &mut self,
        caller: Option<&Rc<Caller>>,
        address: Option<SocketAddr>,
        call: Call<'_>,
        refusal: &Refusal,
    ) {
        if let Refusal::Denied(error) = *refusal {
            self.record(
                || caller?.user(),
                address,
                |recorder, by, now_ns| recorder.refusal(by, now_ns, call, error),
            );
        }
    }
}

impl Client<'_> {
    /// Checks the permissions of a request that has waited. A refusal is recorded and sent, and the
    /// result is then `None`.
    #[inline]
    pub fn check_or_deny(
        &mut self,
        number: u64,
        caller: Option<&Rc<Caller>>,
        call: Call<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Option<Authorization> {
        let refusal = match self.shared.check_again(caller, call.1, turn) {
            Ok(authorization) => return Some(authorization),
            Err(refusal) => refusal,
        };
        let address = self.connection.identity.address;
        self.shared.audit_refusal(caller, address, call, &refusal);
        self.deny(number, refusal);
        None
    }

    /// Records a login with a password. `user` must be `None` unless that user exists: people sometimes type their
    /// password as the name, and it would then be in the audit log.
    pub fn audit_login(&mut self, user: Option<&str>, refusal: Option<&Refusal>) {
        let error = match refusal {
            None => None,
            // These are not recorded. Clients with credentials try a login wherever they connect, even if
            // authentication is disabled, and damaged data is no verdict on the password.
            Some(Refusal::Denied(AuthError::NotEnabled) | Refusal::Damaged(_)) => return,
            Some(Refusal::Denied(error)) => Some(*error),
        };
        let user = || user.map(str::to_owned);
        let address = self.connection.identity.address;
        self.shared.record(user, address, |recorder, by, now_ns| {
            recorder.login(by, now_ns, "Authenticate", error)
        });
    }

    /// Records the verdict on a new request. Every refusal is recorded; a permitted request only if no other record
    /// would name its user.
    #[inline]
    pub fn audit_verdict(
        &mut self,
        caller: Option<&Rc<Caller>>,
        operation: &Operation<'_>,
        refusal: Option<&Refusal>,
    ) {
        if self.shared.audit.is_none() {
            return;
        }
        let address = self.connection.identity.address;
        let user = || caller?.user();
        match (operation, refusal) {
            (Operation::UseToken, None) => {
                // Without authentication, every token passes unverified and names no user, so there is no login to
                // record.
                if caller.is_some_and(|caller| caller.user().is_some()) {
                    self.shared.record(user, address, |recorder, by, now_ns| {
                        recorder.login(by, now_ns, name(operation), None)
                    });
                }
            }
            (Operation::UseToken, Some(Refusal::Denied(error))) => {
                self.shared.record(user, address, |recorder, by, now_ns| {
                    recorder.login(by, now_ns, name(operation), Some(*error))
                });
            }
            (_, Some(refusal)) => {
                let call = Call(name(operation), operation.class());
                self.shared.audit_refusal(caller, address, call, refusal);
            }
            (_, None) if is_recorded_when_permitted(operation) => {
                self.shared.record(user, address, |recorder, by, now_ns| {
                    recorder.request(by, now_ns, name(operation), |fields| {
                        describe(operation, fields)
                    });
                });
            }
            (_, None) => {}
        }
    }
}

/// Returns whether an operation manages the cluster, and leaves no other trace of its user.
fn is_recorded_when_permitted(operation: &Operation<'_>) -> bool {
    use Operation::*;
    match operation {
        ChangeMembers(_) | MoveLeader(_) | Snapshot(_) => true,
        // These need no record here. A change is recorded from its command, whose auth context names the user, and
        // logins have records of their own.
        Store(_) | Lock(_) | Auth(_) | UseToken | Session(_) => false,
        ServerInfo(_) | Cancel | Watch(_) | WatchHealth(_) | Hash { .. } => false,
        ListMembers(_) | SearchAudit(_) | Defragment | Member(..) => false,
    }
}

fn describe(operation: &Operation<'_>, fields: &mut JsonFields) {
    match operation {
        Operation::ChangeMembers(MemberRequest::Add {
            peer_urls,
            is_learner,
        }) => {
            fields
                .texts("peer_urls", peer_urls)
                .flag("learner", *is_learner);
        }
        Operation::ChangeMembers(MemberRequest::Update(id, peer_urls)) => {
            fields.id("member", id.0).texts("peer_urls", peer_urls);
        }
        Operation::ChangeMembers(MemberRequest::Want(wanted)) => {
            let urls = wanted.members.iter().flat_map(|it| it.peer_urls.clone());
            fields
                .texts("peer_urls", &Vec::from_iter(urls))
                .text("mode", WantMode::NAMES[wanted.mode as usize]);
        }
        Operation::ChangeMembers(MemberRequest::Remove(id) | MemberRequest::Promote(id)) => {
            fields.id("member", id.0);
        }
        Operation::MoveLeader(id) => {
            fields.id("member", *id);
        }
        _ => {}
    }
}

fn name(operation: &Operation<'_>) -> &'static str {
    match operation {
        Operation::Store(call) => request_name(&call.request),
        Operation::Watch(_) => "Watch",
        Operation::Lock(ElectionRequest::Lock { .. }) => "Lock",
        Operation::Lock(ElectionRequest::Unlock { .. }) => "Unlock",
        Operation::Lock(ElectionRequest::Campaign { .. }) => "Campaign",
        Operation::Lock(ElectionRequest::Proclaim { .. }) => "Proclaim",
        Operation::Lock(ElectionRequest::Leader { .. }) => "Leader",
        Operation::Lock(ElectionRequest::Observe { .. }) => "Observe",
        Operation::Lock(ElectionRequest::Resign { .. }) => "Resign",
        Operation::MoveLeader(_) => "MoveLeader",
        Operation::Snapshot(_) => "Snapshot",
        Operation::Hash { all: true, .. } => "Hash",
        Operation::Hash { .. } => "HashKV",
        Operation::Defragment => "Defragment",
        Operation::ListMembers(_) => "MemberList",
        Operation::ChangeMembers(request) => match request {
            MemberRequest::Add { .. } | MemberRequest::Admit { .. } => "MemberAdd",
            MemberRequest::Remove(_) | MemberRequest::Replace(_) => "MemberRemove",
            MemberRequest::Update(..)
            | MemberRequest::Relocate { .. }
            | MemberRequest::Bind(..) => "MemberUpdate",
            MemberRequest::Promote(_) => "MemberPromote",
            MemberRequest::Want(_) => "MemberWant",
        },
        Operation::Auth(AuthCall::Change(change, _)) => change.name(),
        Operation::Auth(AuthCall::Query(query)) if !matches!(query, Query::Status) => {
            query.method().name().1
        }
        Operation::Auth(_) => "Auth",
        Operation::UseToken => "UseToken",
        Operation::Session(_) => "Session",
        Operation::SearchAudit(_) => "Audit",
        Operation::Member(method, _) => method.name().1,
        Operation::ServerInfo(_) | Operation::Cancel | Operation::WatchHealth(_) => "Status",
    }
}
