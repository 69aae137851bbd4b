//! What a request needs in order to be served.

use quoin_etcd::election::{self, ElectionRequest};
use quoin_protocol::api::{
    AddRequest, AlarmAction, AppendRequest, ClaimRequest, DeleteRangeRequest, PutRequest, Request,
    RequestOp, TxnRequest, WatchCreate,
};
use quoin_storage::mvcc::state::prefix_end;

/// Who may make a request while authentication is enabled.
#[derive(Debug, Clone, Copy)]
pub enum Class<'r> {
    /// Anyone who can connect.
    Public,
    /// Every user.
    User,
    /// Users who have every [`Need`] of this subject.
    Keys(Subject<'r>),
    /// Users with the role `root`, and the user with this name.
    RootOrUser(&'r str),
    /// Users with the role `root` or with this one.
    RootOrRole(&'r str),
    /// Users with the role `root`.
    Root,
}

impl<'r> Class<'r> {
    /// Returns the class of a request for the store.
    #[inline]
    pub fn of(request: &'r Request<'r>) -> Class<'r> {
        match request {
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
            | Request::Leases => Class::Keys(Subject::Store(request)),
            Request::Alarm(alarm) if alarm.action == AlarmAction::Get => Class::User,
            Request::Alarm(_)
            | Request::Compact(_)
            | Request::LeaseExpire(_)
            | Request::LeaseCheckpoint(_)
            | Request::PublishMember(_) => Class::Root,
        }
    }
}

/// A request that touches keys.
#[derive(Debug, Clone, Copy)]
pub enum Subject<'r> {
    /// A request for the store.
    Store(&'r Request<'r>),
    /// A new watch.
    Watch(&'r WatchCreate<'r>),
    /// A call of the lock or election service.
    Lock(&'r ElectionRequest<'r>),
    /// A page that may show any key, such as `/quoin/prefixes`.
    AnyKey,
}

/// One permission that a request needs. Keys and intervals are given as in a range request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need<'k> {
    /// To read these keys.
    Read(&'k [u8], &'k [u8]),
    /// To write these keys.
    Write(&'k [u8], &'k [u8]),
    /// To read the keys of this lease.
    ReadLease(i64),
    /// To write the keys of this lease.
    WriteLease(i64),
    /// To read the keys of all leases.
    ReadLeases,
}

impl Subject<'_> {
    /// Calls `visit` with everything that the request may touch, whichever branches it takes. This is
    /// the only place that knows it.
    #[inline]
    pub fn needs(self, visit: &mut impl FnMut(Need<'_>)) {
        match self {
            Subject::Store(request) => store_needs(request, visit),
            Subject::Watch(create) => visit(Need::Read(create.key, create.range_end)),
            Subject::Lock(request) => lock_needs(request, visit),
            Subject::AnyKey => visit(Need::Read(&[0], &[0])),
        }
    }
}

#[inline]
fn store_needs(request: &Request<'_>, visit: &mut impl FnMut(Need<'_>)) {
    match request {
        Request::Range(range) => visit(Need::Read(range.key, range.range_end)),
        Request::Put(put) => put_needs(put, visit),
        Request::DeleteRange(delete) => delete_needs(delete, visit),
        Request::Txn(txn) => txn_needs(txn, visit),
        Request::Add(add) => add_needs(add, visit),
        Request::Append(append) => append_needs(append, visit),
        Request::Claim(claim) => claim_needs(claim, visit),
        Request::ClaimWait(wait) => {
            for prefix in [wait.prefixes.items, wait.prefixes.marks] {
                visit(Need::Read(prefix, &range_end_of(prefix)));
            }
        }
        Request::LeaseRevoke(revoke) => visit(Need::WriteLease(revoke.id)),
        Request::LeaseKeepAlive(renewal) => visit(Need::WriteLease(renewal.id)),
        Request::LeaseTimeToLive(query) if query.keys => visit(Need::ReadLease(query.id)),
        Request::Leases => visit(Need::ReadLeases),
        Request::LeaseTimeToLive(_)
        | Request::LeaseGrant(_)
        | Request::Compact(_)
        | Request::Alarm(_)
        | Request::LeaseExpire(_)
        | Request::LeaseCheckpoint(_)
        | Request::PublishMember(_) => {}
    }
}

#[inline]
fn put_needs(put: &PutRequest<'_>, visit: &mut impl FnMut(Need<'_>)) {
    visit(Need::Write(put.key, b""));
    if put.prev_kv {
        visit(Need::Read(put.key, b""));
    }
    lease_needs(put.lease, visit);
}

#[inline]
fn lease_needs(lease: i64, visit: &mut impl FnMut(Need<'_>)) {
    if lease != 0 {
        visit(Need::WriteLease(lease));
    }
}

fn add_needs(add: &AddRequest<'_>, visit: &mut impl FnMut(Need<'_>)) {
    visit(Need::Write(add.key, b""));
    visit(Need::Read(add.key, b""));
    lease_needs(add.lease, visit);
}

fn append_needs(append: &AppendRequest<'_>, visit: &mut impl FnMut(Need<'_>)) {
    prefix_needs(append.prefix, visit);
    lease_needs(append.lease, visit);
}

fn claim_needs(claim: &ClaimRequest<'_>, visit: &mut impl FnMut(Need<'_>)) {
    prefix_needs(claim.prefixes.items, visit);
    prefix_needs(claim.prefixes.marks, visit);
    lease_needs(claim.lease(), visit);
}

/// The server chooses among the keys of a prefix, so the user must be able to read and write them all.
fn prefix_needs(prefix: &[u8], visit: &mut impl FnMut(Need<'_>)) {
    let range_end = range_end_of(prefix);
    visit(Need::Write(prefix, &range_end));
    visit(Need::Read(prefix, &range_end));
}

/// Returns the end with which a range request names the keys of a prefix.
fn range_end_of(prefix: &[u8]) -> Vec<u8> {
    prefix_end(prefix).unwrap_or_else(|| vec![0])
}

fn delete_needs(delete: &DeleteRangeRequest<'_>, visit: &mut impl FnMut(Need<'_>)) {
    visit(Need::Write(delete.key, delete.range_end));
    if delete.prev_kv {
        visit(Need::Read(delete.key, delete.range_end));
    }
}

/// Recursion is bounded by the depth to which requests may be nested.
fn txn_needs(txn: &TxnRequest<'_>, visit: &mut impl FnMut(Need<'_>)) {
    for compare in &txn.compare {
        visit(Need::Read(compare.key, compare.range_end));
    }
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            RequestOp::Range(range) => visit(Need::Read(range.key, range.range_end)),
            RequestOp::Put(put) => put_needs(put, visit),
            RequestOp::DeleteRange(delete) => delete_needs(delete, visit),
            RequestOp::Txn(nested) => txn_needs(nested, visit),
            RequestOp::Add(add) => add_needs(add, visit),
            RequestOp::Append(append) => append_needs(append, visit),
            RequestOp::Claim(claim) => claim_needs(claim, visit),
        }
    }
}

/// The requests that the call makes later are checked, too. That covers the key of a lease which the
/// server has yet to grant.
fn lock_needs(request: &ElectionRequest<'_>, visit: &mut impl FnMut(Need<'_>)) {
    let (name, lease) = match *request {
        ElectionRequest::Unlock { key } => return visit(Need::Write(key, b"")),
        ElectionRequest::Proclaim { leader, .. } | ElectionRequest::Resign { leader } => {
            visit(Need::Read(leader.key, b""));
            return visit(Need::Write(leader.key, b""));
        }
        ElectionRequest::Lock { name, lease } | ElectionRequest::Campaign { name, lease, .. } => {
            (name, lease)
        }
        ElectionRequest::Leader { name } | ElectionRequest::Observe { name } => (name, 0),
    };
    let mut key = [name, b"/"].concat();
    let end = [name, &[b'/' + 1]].concat();
    visit(Need::Read(&key, &end));
    if lease != 0 {
        election::append_lease(&mut key, lease);
        visit(Need::Write(&key, b""));
        visit(Need::WriteLease(lease));
    }
}
