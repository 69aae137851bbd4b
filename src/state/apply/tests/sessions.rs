//! The rules of sessions, their bounds, and their bytes.

use super::*;
use crate::apply::replicated_limits::{RESULT_BYTES_MAX, SESSION_BYTES_MAX, SESSIONS_COST_MAX};
use crate::auth::AuthContext;
use crate::rng::Rng;
use quoin_protocol::wire::{OwnWrites, Ticket};
use quoin_storage::mvcc::state::{self, StateKind};
use std::collections::BTreeMap;
use std::num::NonZeroU64;

const OUT_OF_ORDER: OutcomeKind = OutcomeKind::Failed(Error::LeaderChanged);
const NOT_KEPT: OutcomeKind = OutcomeKind::Failed(Error::ResponseTooLarge);

fn command(session: u64, ticket: Ticket, action: Action<'_>) -> Command<'_, u64> {
    Command {
        waiter: 0,
        action,
        envelope: Envelope::default().with_tag(Some(SessionTag {
            session,
            ticket,
            version: TagVersion::Four,
        })),
    }
}

fn request(session: u64, number: u64, fresh: u64) -> Command<'static, u64> {
    let attach = SessionCommand::Attach {
        new_id: fresh,
        own_writes: None,
    };
    command(
        session,
        Ticket::new(number, number),
        Action::Session(attach),
    )
}

fn long_request(number: u64, oldest: u64, nonces: &[u64]) -> Command<'static, u64> {
    let own_writes = Some(OwnWrites::new(oldest, nonces.to_vec()));
    let attach = SessionCommand::Attach {
        new_id: 8,
        own_writes,
    };
    with_nonce(
        0,
        command(7, Ticket::new(number, number), Action::Session(attach)),
    )
}

fn close(session: u64, number: u64) -> Command<'static, u64> {
    let action = Action::Session(SessionCommand::Close);
    with_nonce(0, command(session, Ticket::new(number, number), action))
}

/// Makes it a command of cluster version 5; the nonce 0 means none.
fn with_nonce(nonce: u64, mut command: Command<'_, u64>) -> Command<'_, u64> {
    let nonce = NonZeroU64::new(nonce);
    command.envelope.tag.as_mut().unwrap().version = TagVersion::Five { nonce };
    command
}

fn put(session: u64, number: u64, oldest: u64, value: &[u8]) -> Command<'_, u64> {
    let put = PutRequest {
        prev_kv: !value.is_empty(),
        ..PutRequest::new(b"k", value)
    };
    command(
        session,
        Ticket::new(number, oldest),
        Action::Store(Request::Put(put), CommandKind::DeletingTxn),
    )
}

fn by<'c>(user: &'c str, mut command: Command<'c, u64>) -> Command<'c, u64> {
    command.envelope.origin = Origin::Client(AuthContext {
        user,
        revision: 1,
        ..AuthContext::default()
    });
    command
}

impl Server {
    fn run_all(&mut self, commands: Vec<Command<'_, u64>>, mut budget: usize) -> Vec<Outcome> {
        let (entries, mut outcomes) = (
            [Entry {
                commands,
                ..self.next_entry([])
            }],
            Vec::new(),
        );
        while !self
            .machine
            .apply(&entries, &mut budget, &mut outcomes)
            .unwrap()
        {}
        outcomes.into_iter().map(|(_, outcome)| outcome).collect()
    }

    fn run_one(&mut self, command: Command<'_, u64>) -> OutcomeKind {
        self.run_all(vec![command], usize::MAX).remove(0).kind
    }

    fn resume(&mut self, command: Command<'_, u64>) -> SessionReply {
        match self.run_one(command) {
            OutcomeKind::Session(reply) => *reply,
            other => panic!("{other:?}"),
        }
    }

    fn session_records(&self) -> Vec<Vec<u8>> {
        let mut found = Vec::new();
        for kind in [StateKind::SESSION, StateKind::SESSION_REPLY] {
            let visit = &mut |name: &[u8], value: &[u8]| {
                found.push([&[kind.0], name, value].concat());
                true
            };
            state::scan(&self.machine.store().tree, kind, b"", visit).unwrap();
        }
        found
    }
}

#[test]
fn sessions_agree_with_a_model_whatever_a_member_s_budget_is() {
    for seed in 0..20 {
        let (mut rng, mut server, mut poor) = (Rng::new(seed), Server::new(), Server::new());
        let (mut last, mut kept) = (1, BTreeMap::new());
        server.resume(request(0, 1, 7));
        poor.resume(request(0, 1, 7));
        for _ in 0..100 {
            let number = last + [0, 1, 1, 1, 2][rng.below(5) as usize];
            let (oldest, value) = (
                number - rng.below(number.min(6)),
                vec![1; 150 * rng.below(3) as usize],
            );
            let is_request = rng.one_in(6);
            let command = if is_request {
                request(7, number, 8)
            } else {
                put(7, number, oldest, &value)
            };
            let command = if rng.one_in(3) {
                command
            } else {
                with_nonce(rng.below(3), command)
            };
            let revision = server.revision();
            poor.run_all(vec![command.clone()], 0);
            let outcome = server.run_all(vec![command], usize::MAX).remove(0);
            assert_eq!(
                poor.session_records(),
                server.session_records(),
                "members keep different results"
            );
            if number == last || number > last + 1 && oldest < number && !is_request {
                assert_eq!(outcome, OUT_OF_ORDER.at(revision));
                continue;
            }
            last = number;
            if let OutcomeKind::Session(reply) = outcome.kind {
                assert_eq!(
                    BTreeMap::from_iter(
                        reply
                            .results
                            .into_iter()
                            .map(|(ticket, it)| (ticket.number(), it))
                    ),
                    kept
                );
            } else {
                assert_eq!(outcome.revision, revision + 1);
                kept = kept.split_off(&oldest);
                kept.insert(number, outcome);
            }
        }
        server.run_one(put(7, last + 1, last + 1, b""));
        assert_eq!(
            server.session_records().len(),
            2,
            "a long reply was left behind"
        );
    }
}

#[test]
fn no_user_gets_the_results_of_another_or_disturbs_its_session() {
    let mut server = Server::new();
    server.resume(request(0, 1, 7));
    server.run_one(by("alice", put(7, 2, 2, b"secret")));
    assert_eq!(server.run_one(by("bob", put(7, 3, 3, b""))), OUT_OF_ORDER);
    let other = server.resume(by("bob", request(7, 9, 8)));
    assert_eq!((other.session, other.results.len()), (8, 0));
    assert_eq!(server.run_one(by("bob", request(0, 9, 7))), OUT_OF_ORDER);
    assert_eq!(
        server.resume(by("alice", request(7, 3, 9))).results.len(),
        1
    );
}

#[test]
fn results_beyond_the_bounds_are_applied_but_not_kept() {
    let mut server = Server::new();
    server.resume(request(0, 1, 7));
    let value = vec![1; RESULT_BYTES_MAX];
    for number in 2..14 {
        let value = &value[if number == 2 { 0 } else { 1000 }..];
        assert!(matches!(
            server.run_one(put(7, number, 2, value)),
            OutcomeKind::Done(_)
        ));
    }
    let reply = server.resume(request(7, 14, 8));
    let lost = reply.results.iter().filter(|(_, it)| it.kind == NOT_KEPT);
    assert_eq!(
        Vec::from_iter(lost.map(|(ticket, _)| ticket.number())),
        [3, 12, 13]
    );
    let poor = server.run_all(vec![request(7, 15, 8)], SESSION_BYTES_MAX);
    assert_eq!(poor[0].kind, OutcomeKind::Failed(Error::TooManyRequests));
}

#[test]
fn floods_stay_bounded_and_push_out_only_their_own_kind() {
    let value = vec![1; RESULT_BYTES_MAX / 2];
    for (count, value) in [(70_000, &value[..0]), (200, &value[..])] {
        let mut server = Server::new();
        server.resume(request(0, 9, 1));
        server.run_one(put(1, 10, 10, b""));
        let flood = (10..count).flat_map(|id| [request(0, 1, id), put(id, 2, 2, value)]);
        server.run_all(flood.collect(), 0);
        assert!(server.session_records().concat().len() as u64 <= SESSIONS_COST_MAX);
        assert_eq!(
            server.resume(request(1, 11, 2)).results.len(),
            1,
            "a flood has pushed out a session"
        );
        assert_eq!(server.resume(request(count - 1, 3, 3)).session, count - 1);
        // What a frozen member still holds must not bring an evicted session back.
        assert_eq!(server.run_one(put(11, 2, 2, b"")), OUT_OF_ORDER);
        assert_eq!(server.resume(request(11, 3, 4)).session, 4);
    }
}

/// Returns a server on which session 1 waits for a result of 5 KB, before a flood of results of 200 KB.
fn after_flood(convert: impl Fn(Command<'_, u64>) -> Command<'_, u64>) -> Server {
    let mut server = Server::new();
    let value = vec![1; 200_000];
    server.resume(request(0, 9, 1));
    server.run_one(put(1, 10, 10, &value[..5000]));
    server.run_one(put(1, 11, 11, &value));
    for id in 10..100 {
        server.run_one(convert(request(0, 1, id)));
        server.run_one(convert(put(id, 2, 2, &value)));
    }
    assert!(server.session_records().concat().len() as u64 <= SESSIONS_COST_MAX);
    server
}

#[test]
fn large_results_go_before_small_ones_and_before_sessions() {
    let mut server = after_flood(|command| with_nonce(5, command));
    let mut result_of = |session| {
        server
            .resume(request(session, 20, 2))
            .results
            .remove(0)
            .1
            .kind
    };
    assert!(matches!(result_of(1), OutcomeKind::Done(_)));
    assert_eq!(result_of(10), NOT_KEPT);
    assert!(matches!(result_of(99), OutcomeKind::Done(_)));
}

#[test]
fn commands_of_cluster_version_4_evict_as_release_0_4_0_does() {
    let mut server = after_flood(|command| command);
    assert_eq!(server.resume(request(1, 20, 2)).session, 2);
}

#[test]
fn closed_sessions_go_first() {
    let mut server = Server::new();
    server.resume(request(0, 1, 7));
    server.run_one(put(7, 2, 2, &[1; 1000]));
    server.run_one(put(7, 3, 3, b"v"));
    let flood = (10..70_000).flat_map(|id| [with_nonce(0, request(0, 1, id)), close(id, 2)]);
    server.run_all(flood.collect(), 0);
    assert_eq!(server.resume(request(10, 3, 2)).session, 2);
    let results = server.resume(request(7, 4, 3)).results;
    assert!(matches!(results[0].1.kind, OutcomeKind::Done(_)));
}

#[test]
fn a_closed_session_has_no_results_and_executes_nothing() {
    let mut server = Server::new();
    server.resume(request(0, 1, 7));
    server.run_one(by("alice", put(7, 2, 2, &[1; 1000])));
    server.run_one(put(7, 3, 3, b"v"));
    let records = server.session_records();
    server.run_one(close(7, 3));
    server.run_one(by("bob", close(7, 4)));
    assert_eq!(server.session_records(), records);

    server.run_one(close(7, 4));
    assert!(server.session_records().concat().len() < 100);
    assert_eq!(server.run_one(put(7, 5, 5, b"")), OUT_OF_ORDER);
    assert_eq!(server.resume(long_request(6, 6, &[])).session, 0);
}

#[test]
fn a_copy_of_a_client_gets_no_result_and_disturbs_nobody() {
    let mut server = Server::new();
    server.resume(request(0, 1, 7));
    server.run_one(with_nonce(20, put(7, 2, 2, b"")));
    server.run_one(with_nonce(30, put(7, 3, 3, b"")));
    let records = server.session_records();
    let has_same_number = long_request(4, 3, &[31]);
    let needs_forgotten_result = long_request(9, 2, &[20]);
    let is_behind = long_request(2, 2, &[]);
    for copy in [has_same_number, needs_forgotten_result, is_behind] {
        let reply = server.resume(copy);
        assert_eq!((reply.session, reply.results.len()), (0, 0));
        assert_eq!(server.session_records(), records);
    }
    assert_eq!(server.resume(long_request(4, 3, &[30])).results.len(), 1);
    assert_eq!(server.resume(long_request(5, 5, &[])).session, 7);
}

#[test]
fn nonces_are_stored_alike_however_writes_are_grouped() {
    let writes = [
        (2, 2, 5),
        (3, 2, 5),
        (4, 4, 5),
        (5, 4, 5),
        (6, 4, 0),
        (7, 4, 5),
        (8, 5, 6),
    ]
    .map(|(number, oldest, nonce)| with_nonce(nonce, put(7, number, oldest, b"")));
    let [together, apart] = [writes.len(), 1].map(|group| {
        let mut server = Server::new();
        server.resume(request(0, 1, 7));
        for commands in writes.chunks(group) {
            server.run_all(commands.to_vec(), 0);
        }
        // The bytes before these have the index of the last entry.
        server.session_records()[1][25..].to_vec()
    });
    assert_eq!(together, apart);
    assert_eq!(
        together.len(),
        6 + (4 + 3) * 22,
        "four results, three nonces"
    );
}

#[test]
fn golden_bytes_of_cluster_version_5() {
    let mut server = Server::new();
    server.resume(request(0, 1, 7));
    let write = with_nonce(9, put(7, 2, 1, b""));
    let mut tag = Vec::new();
    write.envelope.encode(&mut tag);
    assert_eq!(
        tag,
        b"\x03\x09\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x01\x20\0\0\0\0\0\x80"
    );
    server.run_one(write);
    let record = [
        &b"\x0a\0\0\0\0\0\0\0\x07"[..],
        b"\x02\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x2c\0\0\0\0\0",
        b"\x01\x20\0\0\0\0\0\x80\x02\0\0\0\0\0\0\0\0\0\0\0\0\0",
        b"\0\0\0\0\0\0\0\x80\x09\0\0\0\0\0\0\0\0\0\0\0\0\0",
    ];
    assert_eq!(server.session_records()[1], record.concat());

    let long_body = b"\x08\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0";
    for (command, body) in [
        (long_request(3, 2, &[9]), &long_body[..]),
        (close(7, 3), b""),
    ] {
        let Action::Session(command) = command.action else {
            unreachable!()
        };
        assert_eq!(command.encode(), body);
        assert_eq!(SessionCommand::decode(body), Ok(command));
    }
}

#[test]
fn golden_bytes() {
    let mut server = Server::new();
    server.resume(request(0, 1, 7));
    let write = put(7, 2, 1, b"");
    let mut encoded = Vec::new();
    write.envelope.encode(&mut encoded);
    assert_eq!(encoded, b"\x02\x07\0\0\0\0\0\0\0\x01\x20\0\0\0\0\0\x80");
    server.run_one(by("al", write));
    let record = [
        &b"\x0a\0\0\0\0\0\0\0\x07"[..],
        b"\x02\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x16\0\0\0\x02\0al",
        b"\x01\x20\0\0\0\0\0\x80\x02\0\0\0\0\0\0\0\0\0\0\0\0\0",
    ];
    assert_eq!(
        server.session_records(),
        [b"\x0a\x18\x01\0\0\0\0\0\0".to_vec(), record.concat()]
    );
}

#[test]
fn an_atomic_operation_takes_effect_once_and_its_result_is_kept() {
    let add = AddRequest::new(b"n", -2);
    let claim = ClaimRequest::new(ClaimPrefixes::new(b"q/", b"m/"), 1, ClaimAction::Delete);
    let writes = [
        (Request::Add(add.with_floor(0)), CommandKind::Add),
        (
            Request::Append(AppendRequest::new(b"q/", b"item")),
            CommandKind::Append,
        ),
        (Request::Claim(claim), CommandKind::Claim),
        (Request::Add(add), CommandKind::Add),
    ];
    let (mut server, mut results) = (Server::new(), Vec::new());
    server.resume(request(0, 1, 7));
    for (number, (write, kind)) in (2..).zip(writes) {
        let ticket = Ticket::new(number, 2);
        let write = command(7, ticket, Action::Store(write, kind));
        let outcome = server.run_all(vec![write.clone()], usize::MAX).remove(0);
        assert!(matches!(outcome.kind, OutcomeKind::Done(_)), "{outcome:?}");
        assert_eq!(server.run_one(write), OUT_OF_ORDER);
        results.push((ticket, outcome));
    }
    assert_eq!(server.revision(), 4);
    // The result of the last add: no error, a reply of eight bytes, and the sum.
    let end = b"\0\0\x08\0\0\0\xfe\xff\xff\xff\xff\xff\xff\xff";
    assert!(server.session_records().iter().any(|it| it.ends_with(end)));
    assert_eq!(server.resume(request(7, 6, 8)).results, results);
}
