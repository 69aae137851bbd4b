//! Permissions on a member that is behind, and while they change.

mod proxy;

use super::*;
use crate::{CallResponse, Credentials};
use quoin_etcd::{Code, Method, Status, pb};
use quoin_protocol::api::{AuthError, WatchCreate, WatchRequest};
use quoin_state::apply::change_users;
use quoin_state::auth::{Change, Permission};

impl Bench {
    /// Publishes a change of users and roles, as the replica would.
    pub(super) fn change_users(&mut self, change: Change) {
        let mut meta = Meta::decode(self.writer.user_data()).unwrap();
        let mut txn = self.writer.begin();
        let outcome = change_users(&mut txn, &mut meta, &change).unwrap();
        assert!(
            matches!(outcome.kind, OutcomeKind::HeaderOnly),
            "{outcome:?}"
        );
        txn.commit(&meta.encode());
        self.front.at(self.now_ns).step(FrontInput::Published);
    }

    /// Grants or revokes the permission of the user `app` for a key.
    fn permit(&mut self, key: &[u8], is_granted: bool) {
        let (role, kind) = ("app".to_owned(), Permission::READ_WRITE);
        let permission = Permission {
            kind,
            key: key.to_vec(),
            range_end: Vec::new(),
        };
        self.change_users(if is_granted {
            Change::Grant { role, permission }
        } else {
            Change::Revoke { role, permission }
        });
    }

    /// Creates a front with authentication. The user `app` has the password `secret`, and the key `own`.
    pub(super) fn guarded() -> Bench {
        Bench::with_users(Bench::new())
    }

    /// Adds the users of [`Bench::guarded`].
    fn with_users(mut bench: Bench) -> Bench {
        for name in ["root", "app"] {
            let hash = bcrypt::hash_with_salt("secret", 4, [0; 16])
                .unwrap()
                .to_string();
            bench.change_users(Change::AddUser {
                user: name.into(),
                hash: Some(hash.into()),
            });
            bench.change_users(Change::AddRole { role: name.into() });
            bench.change_users(Change::GrantRole {
                user: name.into(),
                role: name.into(),
            });
        }
        bench.permit(b"own", true);
        bench.change_users(Change::Enable);
        bench.change_users(Change::SetTokenKey(vec![1; 32]));
        bench
    }

    fn become_follower(&mut self) {
        self.set_local_reads(false);
        self.set_leader(9);
    }

    fn connect_app(&mut self) -> Client {
        let client = self.connect();
        self.front
            .connection(client.id)
            .unwrap()
            .set_common_name("app");
        client
    }

    fn pass_barrier(&mut self, ok: bool) {
        let token = self
            .front
            .take_barrier()
            .expect("a request waits for a barrier");
        self.end_barrier(token, ok);
        self.turn();
    }

    /// Returns the responses to the calls of a connection.
    fn results(&mut self, id: ConnectionId) -> Vec<Result<Vec<u8>, Status>> {
        let responses = self.front.take_responses(id);
        self.front.at(self.now_ns).sent(id, responses.bytes.len());
        let result = |(call, message): (CallResponse, bytes::Bytes)| {
            call.refused.map_or_else(|| Ok(message[5..].to_vec()), Err)
        };
        responses.into_messages().map(result).collect()
    }

    fn log_in(&mut self, id: ConnectionId) -> Vec<u8> {
        self.front.call(
            id,
            1,
            Method::Authenticate,
            b"\x0a\x03app\x12\x06secret",
            self.now_ns,
        );
        assert!(self.front.router.auth().has_job(), "a turn has to follow");
        let job = self.begin_password().unwrap();
        assert!(!self.front.router.auth().has_job());
        self.front
            .at(self.now_ns)
            .step(FrontInput::Password(job.run(|| 0)));
        field(&self.results(id).remove(0).unwrap(), 2)
            .unwrap()
            .bytes()
            .unwrap()
            .to_vec()
    }

    fn get_with(&mut self, id: ConnectionId, token: &[u8]) -> Result<(), Status> {
        let read = b"\x0a\x03own";
        self.front
            .at(self.now_ns)
            .connection(id)
            .unwrap()
            .http()
            .call(Credentials::Token(token), 2, Method::Range, read);
        self.results(id).remove(0).map(drop)
    }
}

fn field(message: &[u8], wanted: u32) -> Option<pb::Value<'_>> {
    let mut fields = pb::Fields::of(message);
    let mut all = std::iter::from_fn(|| fields.field().unwrap());
    all.find(|(number, _)| *number == wanted)
        .map(|(_, value)| value)
}

/// Returns the ids of the replies, each with its error if it is refused for its user.
pub(super) fn denials(client: &mut Client, bench: &mut Bench) -> Vec<(u64, Option<AuthError>)> {
    let mut replies = Vec::new();
    let read = client.read(bench, usize::MAX, |reply| match reply.body {
        wire::Reply::Refused(refusal) => {
            replies.push((reply.id, AuthError::from_code(refusal.code)))
        }
        _ => replies.push((reply.id, None)),
    });
    read.unwrap();
    replies
}

#[test]
fn a_follower_catches_up_before_it_refuses_and_the_writes_keep_their_order() {
    let mut bench = Bench::guarded();
    bench.become_follower();
    let mut client = bench.connect_app();
    for (id, key) in (1..).zip([&b"new"[..], b"own", b"never", b"never", b"own"]) {
        client.put(key, id);
    }
    client.send(&mut bench);
    assert!(bench.batches().is_empty());
    bench.permit(b"new", true);
    bench.pass_barrier(true);
    let batches = bench.batches();
    assert_eq!(
        bench.front.take_barrier(),
        None,
        "one barrier serves for all that had arrived"
    );
    bench.answer(&batches);
    let denied = Some(AuthError::PermissionDenied);
    let expected = [(3, denied), (4, denied), (1, None), (2, None), (5, None)];
    assert_eq!(denials(&mut client, &mut bench), expected);

    client.put(b"never", 6);
    client.send(&mut bench);
    bench.pass_barrier(false);
    assert_eq!(
        client.take(&mut bench),
        [(6, format!("{:?}", Some(Error::NoLeader)))]
    );
    assert_eq!(bench.front.waiting(), (0, 0));
}

#[test]
fn a_read_is_judged_by_the_root_that_it_reads() {
    let mut bench = Bench::guarded();
    bench.become_follower();
    let mut client = bench.connect_app();
    client.get(b"own", 1);
    client.send(&mut bench);
    bench.permit(b"own", false);
    bench.pass_barrier(true);
    assert_eq!(
        denials(&mut client, &mut bench),
        [(1, Some(AuthError::PermissionDenied))]
    );

    bench.change_users(Change::Disable);
    let mut anonymous = bench.connect();
    anonymous.get(b"own", 1);
    anonymous.send(&mut bench);
    bench.change_users(Change::Enable);
    bench.pass_barrier(true);
    assert_eq!(
        denials(&mut anonymous, &mut bench),
        [(1, Some(AuthError::UserEmpty))]
    );
}

#[test]
fn no_event_reaches_a_watch_after_its_permission_is_gone_however_many_watches_there_are() {
    let mut bench = Bench::guarded();
    bench.permit(b"kept", true);
    let (mut client, count) = (bench.connect_app(), 2 * limits::WATCH_REVIEWS_PER_TURN);
    let (mut events, mut cancelled) = (Vec::new(), 0);
    let mut settle = |bench: &mut Bench, client: &mut Client| {
        for _ in 0..100 {
            bench.turn();
            let read = client.read(bench, usize::MAX, |reply| {
                let text = format!("{:?}", reply.body);
                cancelled += usize::from(text.contains("permission denied"));
                events.extend(text.starts_with("WatchEvents").then_some(reply.id));
            });
            read.unwrap();
        }
    };
    for number in 0..=count {
        let (stream, key) = if number == 0 {
            (1, &b"kept"[..])
        } else {
            (2, &b"own"[..])
        };
        let create = WatchCreate {
            key,
            ..WatchCreate::default()
        };
        client
            .raw
            .watch(&WatchRequest::Create(create), stream)
            .unwrap();
    }
    client.send(&mut bench);
    settle(&mut bench, &mut client);
    bench.permit(b"own", false);
    bench.publish(b"own", b"secret");
    bench.publish(b"kept", b"value");
    settle(&mut bench, &mut client);
    assert_eq!((events, cancelled), (vec![1], count));
}

#[test]
fn the_messages_of_a_watch_stream_keep_their_order_while_one_waits() {
    let mut bench = Bench::guarded();
    bench.become_follower();
    let id = bench.front.connect_http(None, 0).unwrap();
    bench.front.connection(id).unwrap().set_common_name("app");
    for message in [b"\x0a\x05\x0a\x03not", b"\x0a\x05\x0a\x03own"] {
        bench.front.call(id, 1, Method::Watch, message, 0);
    }
    assert!(bench.results(id).is_empty());
    bench.pass_barrier(true);
    let responses: Vec<_> = bench.results(id).into_iter().map(Result::unwrap).collect();
    let reasons: Vec<_> = responses.iter().map(|message| field(message, 6)).collect();
    let denied = b"rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    assert_eq!(reasons, [Some(pb::Value::Bytes(denied)), None]);
}

#[test]
fn a_token_lives_while_any_connection_uses_it_and_ends_with_the_password() {
    let mut bench = Bench::guarded();
    let [first, second] = [(); 2].map(|()| bench.front.connect_http(None, 0).unwrap());
    let (used, idle) = (bench.log_in(first), bench.log_in(first));
    let invalid = Err(Status::from(AuthError::InvalidToken));
    for _ in 0..3 {
        bench.later(200_000);
        assert_eq!(bench.get_with(first, &used), Ok(()));
    }
    assert_eq!(bench.get_with(second, &idle), invalid);
    bench.permit(b"other", true);
    assert_eq!(bench.get_with(second, &used), Ok(()));
    for at in 0..used.len() {
        let mut forged = used.clone();
        forged[at] = if forged[at] == b'A' { b'B' } else { b'A' };
        assert_eq!(bench.get_with(second, &forged), invalid, "byte {at}");
    }
    bench.change_users(Change::SetPassword {
        user: "app".into(),
        hash: Vec::new(),
    });
    assert_eq!(bench.get_with(first, &used), invalid);
}

#[test]
fn a_token_in_use_is_valid_on_another_front() {
    let expiries = Arc::default();
    let [(mut first, on_first), (mut second, on_second)] = [(); 2].map(|()| {
        let bench = Bench::configured(|config| config.auth.expiries = Arc::clone(&expiries));
        let mut bench = Bench::with_users(bench);
        let id = bench.front.connect_http(None, 0).unwrap();
        (bench, id)
    });
    let token = first.log_in(on_first);
    for _ in 0..3 {
        first.later(200_000);
        second.later(200_000);
        assert_eq!(first.get_with(on_first, &token), Ok(()));
    }
    assert_eq!(second.get_with(on_second, &token), Ok(()));
    second.later(300_000);
    let invalid = Err(Status::from(AuthError::InvalidToken));
    assert_eq!(second.get_with(on_second, &token), invalid);
}

#[test]
fn logins_beyond_the_budget_of_a_user_or_an_address_are_refused_and_cancelled_ones_free_it() {
    let mut bench = Bench::guarded();
    let id = bench.front.connect_http(None, 0).unwrap();
    let mut streams = 0..;
    let mut accepted = |bench: &mut Bench, message: &[u8]| {
        let is_accepted = |stream: &u64| {
            bench
                .front
                .call(id, *stream, Method::Authenticate, message, 0);
            let refusals = bench.results(id);
            assert!(
                refusals
                    .iter()
                    .all(|refusal| *refusal == Err(Error::TooManyRequests.into()))
            );
            refusals.is_empty()
        };
        streams.by_ref().take_while(is_accepted).count()
    };
    let (app, root) = (b"\x0a\x03app\x12\x01x", b"\x0a\x04root\x12\x01x");
    let (of_user, of_address) = (
        limits::PASSWORDS_WAITING_PER_USER,
        limits::PASSWORDS_WAITING_PER_ADDRESS,
    );
    assert_eq!(accepted(&mut bench, app), of_user);
    assert_eq!(accepted(&mut bench, root), of_address - of_user);
    bench.front.end_call(id, 7);
    assert_eq!(accepted(&mut bench, app), 1);
    bench.front.disconnect(id);
    assert!(bench.begin_password().is_none(), "nobody waits for these");
    assert_eq!(bench.front.waiting(), (0, 0));
}

#[test]
fn a_watch_that_began_without_authentication_is_checked_when_it_is_enabled() {
    let mut bench = Bench::guarded();
    let [named, with_token] = [(); 2].map(|()| bench.front.connect_http(None, 0).unwrap());
    bench
        .front
        .connection(named)
        .unwrap()
        .set_common_name("app");
    let token = bench.log_in(with_token);
    assert_eq!(bench.get_with(with_token, &token), Ok(()));
    let (own, other) = (&b"\x0a\x05\x0a\x03own"[..], b"\x0a\x05\x0a\x03not");
    bench.front.call(named, 5, Method::Watch, own, 0);
    bench.change_users(Change::Disable);
    bench.front.call(named, 5, Method::Watch, other, 0);
    let mut connection = bench.front.at(bench.now_ns).connection(with_token).unwrap();
    connection
        .http()
        .call(Credentials::Token(&token), 5, Method::Watch, own);
    bench.turn();
    assert_eq!(
        [named, with_token].map(|id| bench.results(id).len()),
        [2, 1]
    );
    bench.change_users(Change::Enable);
    bench.publish(b"not", b"secret");
    bench.publish(b"own", b"value");
    bench.turn();
    assert_eq!(bench.results(named), [end_of(AuthError::PermissionDenied)]);
    assert_eq!(bench.results(with_token), [end_of(AuthError::UserEmpty)]);
    // The client has sent this before it has seen the end.
    bench.front.call(named, 5, Method::Watch, own, 0);
    bench.turn();
    assert_eq!(bench.results(named), []);
}

/// Returns the end of a watch stream after which etcd's clients resume.
fn end_of(error: AuthError) -> Result<Vec<u8>, Status> {
    Err(Status::new(Code::Unavailable, error.message()))
}

#[test]
fn a_new_watch_that_meets_the_start_of_authentication_is_resumed_with_its_stream() {
    let mut bench = Bench::guarded();
    bench.change_users(Change::Disable);
    let id = bench.front.connect_http(None, 0).unwrap();
    let create = b"\x0a\x05\x0a\x03own";
    bench.front.call(id, 5, Method::Watch, create, 0);
    bench.turn();
    assert_eq!(bench.results(id).len(), 1);
    bench.change_users(Change::Enable);
    bench.front.call(id, 5, Method::Watch, create, 0);
    bench.turn();
    assert_eq!(bench.results(id), [end_of(AuthError::UserEmpty)]);
}

#[test]
fn a_login_that_a_change_of_its_password_overtakes_is_judged_by_the_new_one() {
    for (password, is_valid) in [("secret", true), ("another", false)] {
        let mut bench = Bench::guarded();
        let id = bench.front.connect_http(None, 0).unwrap();
        let login = b"\x0a\x03app\x12\x06secret";
        bench.front.call(id, 1, Method::Authenticate, login, 0);
        let mut job = bench.begin_password();
        let hash = bcrypt::hash_with_salt(password, 4, [1; 16]).unwrap();
        bench.change_users(Change::SetPassword {
            user: "app".into(),
            hash: hash.to_string().into(),
        });
        while let Some(next) = job {
            bench.front.at(0).step(FrontInput::Password(next.run(|| 0)));
            job = bench.begin_password();
        }
        let outcome = bench.results(id).remove(0).map(|response| {
            let token = field(&response, 2).unwrap().bytes().unwrap();
            bench.get_with(id, token)
        });
        if is_valid {
            assert_eq!(outcome, Ok(Ok(())))
        } else {
            assert_eq!(outcome, Err(AuthError::LoginFailed.into()))
        }
    }
}

#[test]
fn a_member_that_has_never_seen_a_user_catches_up_before_it_changes_the_members() {
    let mut bench = Bench::new();
    bench.become_follower();
    let id = bench.front.connect_http(None, 0).unwrap();
    bench
        .front
        .call(id, 1, Method::MemberRemove, b"\x08\x09", 0);
    let (user, role) = ("root".to_owned(), "root".to_owned());
    bench.change_users(Change::AddUser {
        user: user.clone(),
        hash: None,
    });
    bench.change_users(Change::GrantRole { user, role });
    bench.change_users(Change::Enable);
    bench.pass_barrier(true);
    assert_eq!(bench.results(id), [Err(AuthError::UserEmpty.into())]);
}

#[test]
fn a_member_that_may_have_lost_a_change_of_users_serves_only_after_a_barrier() {
    let mut bench = Bench::configured(|config| config.auth.unapplied_change = Some(9));
    bench.set_local_reads(false);
    let id = bench.front.connect_http(None, 0).unwrap();
    let read = b"\x0a\x01k\x38\x01";
    for (credentials, barrier, is_served) in [
        (Credentials::None, Some(false), false),
        (Credentials::Server, None, true),
        (Credentials::None, Some(true), true),
        (Credentials::None, None, true),
    ] {
        bench
            .front
            .at(bench.now_ns)
            .connection(id)
            .unwrap()
            .http()
            .call(credentials, 1, Method::Range, read);
        if let Some(ok) = barrier {
            bench.pass_barrier(ok);
        }
        assert_eq!(
            bench.results(id).remove(0).is_ok(),
            is_served,
            "{barrier:?}"
        );
    }
}

#[test]
fn a_candidate_who_loses_the_permission_before_its_first_search_leaves_the_line() {
    let mut bench = Bench::guarded();
    let permission = Permission {
        kind: Permission::READ_WRITE,
        key: b"l/".to_vec(),
        range_end: b"l0".to_vec(),
    };
    bench.change_users(Change::Grant {
        role: "app".into(),
        permission: permission.clone(),
    });
    let id = bench.front.connect_http(None, 0).unwrap();
    bench.front.connection(id).unwrap().set_common_name("app");
    bench.publish(b"l/1", b"");
    bench
        .front
        .call(id, 1, Method::Campaign, b"\x0a\x01l\x10\x07", 0);
    bench.publish(b"l/7", b"");
    let creation = bench.next_write();
    bench.change_users(Change::Revoke {
        role: "app".into(),
        permission,
    });
    bench.complete_txn(creation);
    assert!(bench.results(id).is_empty(), "it deletes its key first");
    let deletion = bench.next_write();
    bench.complete_txn(deletion);
    let denied = quoin_etcd::election::election_denial(AuthError::PermissionDenied);
    assert_eq!(bench.results(id), [Err(denied)]);
}

impl Bench {
    /// Returns the waiter of the write that a lock proposes next.
    fn next_write(&mut self) -> quoin_node_base::waiters::WaiterId {
        (0..5).for_each(|_| self.turn());
        Bench::waiters(&self.batches())[0]
    }

    /// Reports that a transaction has succeeded at revision 3.
    fn complete_txn(&mut self, waiter: quoin_node_base::waiters::WaiterId) {
        let response = quoin_protocol::api::Response::Txn(quoin_protocol::api::TxnResponse::new(
            true,
            Vec::new(),
        ));
        let outcome = OutcomeKind::Done(Box::new(response)).at(3);
        self.reply(vec![Reply { waiter, outcome }], 0);
        (0..5).for_each(|_| self.turn());
    }
}

#[test]
fn a_waiter_who_may_no_longer_write_its_key_does_not_get_the_lock() {
    let mut bench = Bench::guarded();
    let grant = |kind| Change::Grant {
        role: "app".into(),
        permission: Permission {
            kind,
            key: b"l/".to_vec(),
            range_end: b"l0".to_vec(),
        },
    };
    bench.change_users(grant(Permission::READ_WRITE));
    let id = bench.front.connect_http(None, 0).unwrap();
    bench.front.connection(id).unwrap().set_common_name("app");
    bench.publish(b"l/1", b"");
    bench
        .front
        .call(id, 1, Method::Lock, b"\x0a\x01l\x10\x07", 0);
    let complete = |bench: &mut Bench| {
        let waiter = bench.next_write();
        bench.complete_txn(waiter);
    };
    bench.publish(b"l/7", b"");
    complete(&mut bench);
    assert!(bench.results(id).is_empty(), "it waits");
    bench.write(|write| write(b"l/1", None));
    bench.change_users(grant(Permission::READ));
    // The call deletes its key.
    complete(&mut bench);
    let denied = quoin_etcd::election::election_denial(AuthError::PermissionDenied);
    assert_eq!(bench.results(id), [Err(denied)]);
}

#[test]
fn a_malformed_login_leaves_the_connection_without_a_user() {
    let mut bench = Bench::guarded();
    let mut client = bench.connect_app();
    client.send(&mut bench);
    let mut frames = Vec::new();
    wire::encode_negotiate(wire::Features::SUPPORTED, 1, &mut frames);
    let start = frames.len();
    wire::encode_login(wire::Login::Token(b""), 2, &mut frames).unwrap();
    frames[start + wire::FRAME_HEADER_BYTES] = 9;
    let crc = crc32fast::hash(&frames[start + 4..]);
    frames[start..start + 4].copy_from_slice(&crc.to_le_bytes());
    bench.front.at(0).received(client.id, &frames);
    client.put(b"own", 3);
    client.send(&mut bench);
    assert!(bench.batches().is_empty());
    let output = bench.front.output(client.id);
    assert!(String::from_utf8_lossy(&output).contains("invalid auth token"));
}

#[test]
fn a_write_that_a_new_password_overtakes_reports_that_its_token_has_ended() {
    let mut bench = Bench::guarded();
    let id = bench.front.connect_http(None, 0).unwrap();
    let token = bench.log_in(id);
    let put = b"\x0a\x03own";
    bench
        .front
        .at(bench.now_ns)
        .connection(id)
        .unwrap()
        .http()
        .call(Credentials::Token(&token), 2, Method::Put, put);
    let waiter = Bench::waiters(&bench.batches())[0];
    bench.change_users(Change::SetPassword {
        user: "app".into(),
        hash: Vec::new(),
    });
    let outcome = OutcomeKind::Denied(AuthError::OldRevision).at(1);
    bench.reply(vec![Reply { waiter, outcome }], 0);
    assert_eq!(bench.results(id), [Err(AuthError::InvalidToken.into())]);
}

#[test]
fn each_get_of_a_run_needs_its_own_permission_before_and_after_the_barrier() {
    let mut bench = Bench::guarded();
    bench.publish(b"own", b"value");
    bench.publish(b"other", b"secret");
    let mut client = bench.connect_app();
    let send = |client: &mut Client, bench: &mut Bench| {
        for (id, key) in (1..).zip([&b"own"[..], b"other", b"own"]) {
            client.get(key, id);
        }
        client.send(bench);
    };
    let expected = [(1, None), (2, Some(AuthError::PermissionDenied)), (3, None)];
    send(&mut client, &mut bench);
    bench.turn();
    assert_eq!(denials(&mut client, &mut bench), expected);

    bench.become_follower();
    bench.permit(b"other", true);
    send(&mut client, &mut bench);
    bench.permit(b"other", false);
    bench.pass_barrier(true);
    assert_eq!(denials(&mut client, &mut bench), expected);
}
