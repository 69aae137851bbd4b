//! The watches of etcd's gRPC proxy, which may be those of any user.

use super::*;
use quoin_etcd::client_library::ClientLibrary;

const STREAM: u64 = 1;

/// Returns a front with the further user `other`, who has the role `other` with a permission.
fn bench_with_other() -> Bench {
    let mut bench = Bench::guarded();
    for change in additions("other") {
        bench.change_users(change);
    }
    bench
}

fn additions(name: &str) -> Vec<Change> {
    let (user, role) = (|| name.to_owned(), || name.to_owned());
    let hash = Some(b"hash".to_vec());
    vec![
        Change::AddUser { user: user(), hash },
        Change::AddRole { role: role() },
        Change::GrantRole {
            user: user(),
            role: role(),
        },
        Change::Grant {
            role: role(),
            permission: permission(Permission::READ),
        },
    ]
}

fn permission(kind: i32) -> Permission {
    let key = b"own".to_vec();
    Permission {
        kind,
        key,
        range_end: Vec::new(),
    }
}

/// Connects a proxy whose stream has the user `app`.
fn connect_proxy(bench: &mut Bench) -> ConnectionId {
    let id = bench.connect_http();
    let mut connection = bench.front.at(bench.now_ns).connection(id).unwrap();
    connection.set_common_name("app");
    let streams = &mut connection.client.connection.watches;
    streams.libraries.insert(STREAM, ClientLibrary::Proxy);
    id
}

fn watch(bench: &mut Bench, id: ConnectionId, key: &[u8]) -> Vec<[i64; 4]> {
    let mut request = Vec::new();
    pb::put_message(&mut request, 1, |create| {
        pb::put_bytes(create, 1, key);
        // The proxy asks for progress notifications and for previous pairs.
        pb::put_u64(create, 4, 1);
        pb::put_u64(create, 6, 1);
    });
    bench.call(id, STREAM, Method::Watch, &request);
    responses(bench, id)
}

/// Returns the id, `created`, `canceled` and `compact_revision` of each response.
fn responses(bench: &mut Bench, id: ConnectionId) -> Vec<[i64; 4]> {
    bench.turn();
    let responses = bench.responses(id).into_iter();
    let numbers = |message: Vec<u8>| pb::numbers_of(&message, [2, 3, 4, 5]).unwrap();
    Vec::from_iter(responses.map(|(_, it)| numbers(it.unwrap())))
}

/// Returns whether these changes, which the front sees at once, end a watch before its next event.
fn ends_watch(changes: Vec<Change>) -> bool {
    let mut bench = bench_with_other();
    let id = connect_proxy(&mut bench);
    assert_eq!(watch(&mut bench, id, b"own"), [[0, 1, 0, 0]]);
    for change in changes {
        bench.change_users(change);
    }
    bench.publish(b"own", b"value");
    match responses(&mut bench, id)[..] {
        [[0, 0, 0, 0]] => false,
        [[0, 0, 1, 2]] => true,
        ref other => panic!("{other:?}"),
    }
}

#[test]
fn any_revocation_ends_the_watches_of_a_proxy() {
    let (user, role) = (|| "other".to_owned(), || "other".to_owned());
    for change in [
        Change::DeleteUser { user: user() },
        Change::SetPassword {
            user: user(),
            hash: b"another".to_vec(),
        },
        Change::RevokeRole {
            user: user(),
            role: role(),
        },
        Change::DeleteRole { role: role() },
        Change::Revoke {
            role: role(),
            permission: permission(Permission::READ),
        },
        Change::Grant {
            role: role(),
            permission: permission(Permission::WRITE),
        },
    ] {
        assert!(ends_watch(vec![change.clone()]), "{change:?}");
        let among_additions = [additions("new"), vec![change.clone()]].concat();
        assert!(ends_watch(among_additions), "{change:?}");
    }
    assert!(ends_watch(vec![Change::Disable, Change::Enable]));
    let deletion = Change::DeleteUser { user: "new".into() };
    assert!(ends_watch([additions("new"), vec![deletion]].concat()));
}

#[test]
fn additions_and_the_same_password_end_no_watch_of_a_proxy() {
    assert!(!ends_watch(additions("new")));
    let (user, hash) = ("other".to_owned(), b"hash".to_vec());
    assert!(!ends_watch(vec![Change::SetPassword { user, hash }]));
}

#[test]
fn enabling_authentication_ends_the_watches_of_a_proxy_with_a_permitted_certificate() {
    let mut bench = Bench::guarded();
    bench.change_users(Change::Disable);
    let id = connect_proxy(&mut bench);
    watch(&mut bench, id, b"own");
    bench.change_users(Change::Enable);
    assert_eq!(responses(&mut bench, id), [[0, 0, 1, 2]]);
}

#[test]
fn a_revocation_ends_no_later_watch_of_a_proxy() {
    let mut bench = bench_with_other();
    let id = connect_proxy(&mut bench);
    let user = "other".to_owned();
    bench.change_users(Change::DeleteUser { user });
    assert_eq!(watch(&mut bench, id, b"own"), [[0, 1, 0, 0]]);
    bench.permit(b"more", true);
    assert!(responses(&mut bench, id).is_empty());
}

#[test]
fn a_denied_watch_of_a_proxy_is_created_and_then_compacted() {
    let mut bench = Bench::guarded();
    let id = connect_proxy(&mut bench);
    assert_eq!(watch(&mut bench, id, b"not"), [[0, 1, 0, 0], [0, 0, 1, 2]]);
    assert_eq!(watch(&mut bench, id, b"own"), [[1, 1, 0, 0]]);
    assert_eq!(watch(&mut bench, id, b"not"), [[2, 1, 0, 0], [2, 0, 1, 2]]);
    bench.publish(b"not", b"secret");
    bench.publish(b"own", b"value");
    bench.front.at(0).step(FrontInput::Published);
    assert_eq!(responses(&mut bench, id), [[1, 0, 0, 0]]);
}
