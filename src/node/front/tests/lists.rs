//! Lists of leases, of a lease's keys, of users and of roles wait for memory, as ranges do.

use super::*;
use quoin_etcd::{Code, Method, Status};
use quoin_node_base::messages::{LeaseResponses, LeaseTtlReply};
use quoin_protocol::api::LeaseTimeToLiveRequest;
use quoin_state::auth::Change;
use quoin_state::limits::{MIB, MemoryPlan};

/// The length of each key and name.
const NAME_BYTES: usize = 1000;
/// Unread responses of other clients that leave each client only its reserve.
const CROWDED_BYTES: usize = limits::OUTPUT_BYTES_PER_FRONT - MIB;

const LISTS: [(Method, &[u8]); 5] = [
    (Method::LeaseLeases, b""),
    (Method::LeaseTimeToLive, b"\x08\x01\x10\x01"),
    (Method::UserList, b""),
    (Method::RoleList, b""),
    (Method::UserGet, b"\x0a\x03app"),
];

fn long_name(number: usize) -> String {
    format!("{number:0NAME_BYTES$}")
}

impl Bench {
    /// Creates a front on which each of [`LISTS`] exceeds a client's reserve. The user `app` has the role `root`.
    fn with_long_lists() -> Bench {
        let mut bench = Bench::guarded();
        bench.grant_leases(4_000);
        bench.attach_keys(20);
        for name in (0..20).map(long_name) {
            bench.change_users(Change::AddRole { role: name.clone() });
            bench.change_users(Change::AddUser {
                user: name,
                hash: None,
            });
        }
        for role in (0..20).map(long_name).chain(["root".into()]) {
            bench.change_users(Change::GrantRole {
                user: "app".into(),
                role,
            });
        }
        bench
    }

    /// Publishes keys with the lease 1.
    fn attach_keys(&mut self, count: usize) {
        let mut meta = Meta::decode(self.writer.user_data()).unwrap();
        let mut txn = self.writer.begin();
        let mut store = WriteTxn::begin(&mut txn, &mut meta);
        for key in (0..count).map(long_name) {
            store.put(key.as_bytes(), b"", 1).unwrap();
        }
        store.finish();
        txn.commit(&meta.encode());
    }

    /// Runs a turn, and answers its lease requests as the replica would. Returns the number of their messages.
    fn turn_with_replica(&mut self) -> usize {
        self.turn();
        let messages = self.lease_requests();
        let count = messages.len();
        for requests in messages {
            let times = requests.times.into_iter();
            let responses = LeaseResponses {
                times: times
                    .map(|request| LeaseTtlReply { request, ttl: 30 })
                    .collect(),
                lists: requests.lists,
                ..LeaseResponses::default()
            };
            self.front
                .at(self.now_ns)
                .step(FrontInput::Leases(responses));
        }
        count
    }

    fn call_as_app(&mut self, method: Method, message: &[u8]) -> ConnectionId {
        let id = self.connect_http();
        self.front.connection(id).unwrap().set_common_name("app");
        self.call(id, 1, method, message);
        id
    }

    /// Returns the result of a connection's only call; `None` if it waits.
    fn result(&mut self, id: ConnectionId) -> Option<Result<Vec<u8>, Status>> {
        let messages: usize = (0..200).map(|_| self.turn_with_replica()).sum();
        assert!(messages <= 1, "the replica was asked {messages} times");
        Some(self.responses(id).pop()?.1)
    }

    fn set_unread_bytes(&mut self, bytes: usize) {
        self.front.clients.shared.budgets.used_mut().output_bytes = bytes;
    }
}

#[test]
fn a_list_waits_until_there_is_memory() {
    let mut bench = Bench::with_long_lists();
    for (method, message) in LISTS {
        let id = bench.call_as_app(method, message);
        let expected = bench.result(id).unwrap().unwrap();
        bench.set_unread_bytes(CROWDED_BYTES);
        let id = bench.call_as_app(method, message);
        assert_eq!(bench.result(id), None, "{method:?}");
        bench.set_unread_bytes(0);
        bench.later(1_000);
        assert_eq!(bench.result(id), Some(Ok(expected)), "{method:?}");
        assert_eq!(bench.front.waiting(), (0, 0));
    }
}

#[test]
fn a_list_that_waits_holds_no_memory_and_can_be_cancelled() {
    let mut bench = Bench::with_long_lists();
    bench.set_unread_bytes(CROWDED_BYTES);
    for (method, message) in LISTS {
        let id = bench.call_as_app(method, message);
        assert_eq!(bench.result(id), None, "{method:?}");
        assert!(
            bench.front.router.store_mut().streams().is_empty(),
            "{method:?}"
        );
        bench.front.end_call(id, 1);
        assert_eq!(bench.result(id), Some(Err(Error::Cancelled.into())));
        assert_eq!(bench.front.router.pending().parking().bytes(), 0);
    }
}

#[test]
fn a_list_that_starts_over_keeps_its_reserved_memory() {
    let mut bench = Bench::with_long_lists();
    bench.set_unread_bytes(CROWDED_BYTES);
    let id = bench.call_as_app(Method::LeaseLeases, b"");
    assert_eq!(bench.result(id), None);
    // All other memory is gone again when the replica responds.
    bench.set_unread_bytes(0);
    bench.turn();
    bench.set_unread_bytes(CROWDED_BYTES);
    assert!(bench.result(id).unwrap().is_ok());
}

#[test]
fn a_permission_that_is_revoked_during_the_wait_is_gone() {
    // A user may always read its own roles.
    for (method, message) in LISTS
        .into_iter()
        .filter(|(method, _)| *method != Method::UserGet)
    {
        let mut bench = Bench::with_long_lists();
        bench.set_unread_bytes(CROWDED_BYTES);
        let id = bench.call_as_app(method, message);
        assert_eq!(bench.result(id), None);
        bench.change_users(Change::RevokeRole {
            user: "app".into(),
            role: "root".into(),
        });
        bench.set_unread_bytes(0);
        assert_eq!(
            bench.result(id).unwrap().unwrap_err().code,
            Code::PermissionDenied
        );
    }
}

#[test]
fn the_keys_of_a_lease_reach_clients_that_exceed_the_memory_together() {
    const KEYS: usize = 3_000;
    let mut bench = Bench::new();
    bench.grant_leases(1);
    bench.attach_keys(KEYS);
    bench
        .front
        .limit_memory(MemoryPlan::new(256 << 20, 1).front);
    let request = Request::LeaseTimeToLive(LeaseTimeToLiveRequest {
        id: 1,
        keys: true,
        ..LeaseTimeToLiveRequest::default()
    });
    let mut turns_for = |clients: usize| {
        let mut waiting: Vec<Client> = (0..clients).map(|_| bench.connect()).collect();
        for client in &mut waiting {
            client.raw.request(&request, 1).unwrap();
            client.send(&mut bench);
        }
        let mut answered = 0;
        let last_turn = (1..10_000).find(|_| {
            bench.turn_with_replica();
            for client in &mut waiting {
                let read = client.read(&mut bench, usize::MAX, |reply| match &reply.body {
                    wire::Reply::LeaseTimeToLive(lease) if lease.keys.len() == KEYS => {
                        answered += 1
                    }
                    other => panic!("{}", describe(other)),
                });
                read.unwrap();
            }
            answered == clients
        });
        last_turn.expect("all clients get their responses")
    };
    let (alone, together) = (turns_for(1), turns_for(40));
    assert!(together < 2 * 40 * alone, "{together} turns; {alone} alone");
}
