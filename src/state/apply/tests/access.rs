//! Changes of users and roles, and what happens to a write whose check is older than they are.

use super::*;
use crate::auth::{AuthContext, AuthState, Change, Permission, records};

const DENIED: Result<(), AuthError> = Err(AuthError::PermissionDenied);
const OLD: Result<(), AuthError> = Err(AuthError::OldRevision);

pub fn add_user(user: &str) -> Change {
    Change::AddUser {
        user: user.into(),
        hash: None,
    }
}

pub fn grant_role(user: &str, role: &str) -> Change {
    Change::GrantRole {
        user: user.into(),
        role: role.into(),
    }
}

fn grant(role: &str, kind: i32, key: &[u8]) -> Change {
    let permission = Permission {
        kind,
        key: key.to_vec(),
        range_end: Vec::new(),
    };
    Change::Grant {
        role: role.into(),
        permission,
    }
}

impl Server {
    pub fn users(&self) -> AuthState {
        AuthState::decode(&self.machine.meta().extra).unwrap()
    }

    pub fn run_as(&mut self, origin: Origin<'_>, action: Action<'_>) -> Result<(), AuthError> {
        let (mut entry, mut outcomes) = (self.next_entry([]), Vec::new());
        entry.commands.push(Command {
            waiter: 0,
            action,
            envelope: Envelope::new(origin),
        });
        while !self
            .machine
            .apply(&[entry.clone()], &mut usize::MAX.clone(), &mut outcomes)
            .unwrap()
        {}
        match outcomes.remove(0).1.kind {
            OutcomeKind::Denied(error) => Err(error),
            OutcomeKind::Unchecked(_) => Err(AuthError::UserEmpty),
            OutcomeKind::Failed(error) => panic!("{error}"),
            _ => Ok(()),
        }
    }

    pub fn change(&mut self, change: Change) -> Result<(), AuthError> {
        self.run_as(Origin::Replica, Action::Auth(Box::new(change)))
    }

    pub fn write_as(&mut self, origin: Origin<'_>, request: Request<'_>) -> Result<(), AuthError> {
        self.run_as(origin, Action::Store(request, CommandKind::DeletingTxn))
    }

    /// Returns the origin of a command that a front checks now.
    fn checked(&self, user: &'static str) -> Origin<'static> {
        Origin::Client(AuthContext {
            user,
            revision: self.users().revision,
            ..AuthContext::default()
        })
    }
}

/// Returns a server with authentication, whose users `a` and `b` may each use the key of that name.
fn guarded() -> Server {
    let mut server = Server::new();
    for name in ["a", "b"] {
        let role = Change::AddRole { role: name.into() };
        let permission = grant(name, Permission::READ_WRITE, name.as_bytes());
        for change in [add_user(name), role, permission, grant_role(name, name)] {
            server.change(change).unwrap();
        }
    }
    for change in [add_user("root"), grant_role("root", "root"), Change::Enable] {
        server.change(change).unwrap();
    }
    server
}

fn put(key: &[u8], lease: i64) -> Request<'_> {
    Request::Put(PutRequest {
        lease,
        ..PutRequest::new(key, b"")
    })
}

#[test]
fn a_write_fails_if_its_own_user_has_lost_something_since_the_check() {
    let permission = Permission {
        kind: 0,
        key: b"a".to_vec(),
        range_end: Vec::new(),
    };
    for change in [
        Change::DeleteUser { user: "a".into() },
        Change::SetPassword {
            user: "a".into(),
            hash: Vec::new(),
        },
        Change::RevokeRole {
            user: "a".into(),
            role: "a".into(),
        },
        Change::DeleteRole { role: "a".into() },
        Change::Revoke {
            role: "a".into(),
            permission,
        },
        grant("a", Permission::READ, b"a"),
    ] {
        let mut server = guarded();
        let (a, b) = (server.checked("a"), server.checked("b"));
        server
            .change(grant("a", Permission::READ, b"more"))
            .unwrap();
        assert_eq!(server.write_as(a, put(b"a", 0)), Ok(()));
        server.change(change.clone()).unwrap();
        // A new user of the same name has not made the request.
        let _ = server.change(add_user("a"));
        let revision = server.revision();
        assert_eq!(server.write_as(a, put(b"a", 0)), OLD, "{change:?}");
        assert_eq!(server.revision(), revision);
        assert_eq!(server.write_as(b, put(b"b", 0)), Ok(()), "{change:?}");
        check_store(&server.machine.store().tree, server.machine.meta()).unwrap();
    }
}

#[test]
fn a_write_that_nobody_has_checked_fails_once_authentication_is_enabled() {
    let mut server = guarded();
    let unchecked = AuthContext {
        user: "root",
        ..AuthContext::default()
    };
    let alarm = AlarmRequest {
        action: AlarmAction::Activate,
        member_id: 1,
        alarm: Some(AlarmKind::Corrupt),
    };
    let own = Origin::Client(AuthContext {
        is_by_member: true,
        ..unchecked
    });
    assert_eq!(server.write_as(own, put(b"a", 0)), Ok(()));
    for has_alarm in [false, true] {
        for origin in [Origin::Anonymous, Origin::Client(unchecked)] {
            let disable = Action::Auth(Box::new(Change::Disable));
            let refused = [
                server.write_as(origin, put(b"a", 0)),
                server.write_as(origin, Request::Alarm(alarm)),
                server.run_as(origin, disable),
            ];
            assert_eq!(refused, [Err(AuthError::UserEmpty); 3], "{has_alarm}");
        }
        assert_eq!(
            server.write_as(Origin::Replica, Request::Alarm(alarm)),
            Ok(())
        );
        assert!(server.users().is_enabled);
    }
}

#[test]
fn a_key_that_joins_a_lease_after_the_check_protects_the_lease() {
    let mut server = guarded();
    let (a, b) = (server.checked("a"), server.checked("b"));
    let revoke = || Request::LeaseRevoke(LeaseRevokeRequest { id: 7 });
    server
        .write_as(a, Request::LeaseGrant(LeaseGrantRequest { ttl: 60, id: 7 }))
        .unwrap();
    server.write_as(b, put(b"b", 7)).unwrap();
    let inner = RequestOp::Put(PutRequest {
        lease: 7,
        ..PutRequest::new(b"a", b"")
    });
    let nest = |op| TxnRequest {
        failure: vec![op],
        ..TxnRequest::default()
    };
    let txn = Request::Txn(nest(RequestOp::Txn(nest(inner))));
    let add = Request::Add(AddRequest::new(b"a", 1).with_lease(7));
    let append = Request::Append(AppendRequest::new(b"a", b"").with_lease(7));
    let prefixes = ClaimPrefixes::new(b"a/items/", b"a/marks/");
    let claim = Request::Claim(ClaimRequest::new(
        prefixes,
        1,
        ClaimAction::Mark { lease: 7 },
    ));
    for request in [revoke(), put(b"a", 7), txn, add, append, claim] {
        assert_eq!(server.write_as(a, request), DENIED);
    }
    assert_eq!(server.write_as(b, revoke()), Ok(()));
}

#[test]
fn a_full_auth_store_takes_nothing_new_but_lets_permissions_be_removed() {
    let mut server = guarded();
    let long = |number| vec![number; 1 << 20];
    let granted = (1..20).take_while(|number| server.change(grant("a", 0, &long(*number))).is_ok());
    assert_eq!(granted.count(), 15);
    let before = server.users();
    assert_eq!(
        server.change(grant("b", 0, &long(1))),
        Err(AuthError::StoreFull)
    );
    assert_eq!(
        server.change(add_user(&"n".repeat(1025))),
        Err(AuthError::NameTooLong)
    );
    assert_eq!(server.users(), before);
    server
        .change(Change::DeleteRole { role: "a".into() })
        .unwrap();
    server.change(grant("b", 0, &long(1))).unwrap();
    check_store(&server.machine.store().tree, server.machine.meta()).unwrap();
}

#[test]
fn the_first_key_for_tokens_counts_until_authentication_is_disabled() {
    let mut server = guarded();
    let key = |server: &Server| {
        records::token_key(&server.machine.store().tree)
            .unwrap()
            .map(<[u8]>::to_vec)
    };
    for (change, expected) in [
        (Change::SetTokenKey(vec![1]), Some(vec![1])),
        (Change::SetTokenKey(vec![2]), Some(vec![1])),
        (Change::Disable, None),
        (Change::SetTokenKey(vec![3]), None),
        (Change::Enable, None),
        (Change::SetTokenKey(vec![4]), Some(vec![4])),
    ] {
        server.change(change).unwrap();
        assert_eq!(key(&server), expected);
    }
}
