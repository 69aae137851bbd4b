//! Clients that share counters and a queue through add, append and claim, beside all other clients of a random
//! run. Some have sessions, and the others call the real fronts.
//!
//! [`check::check_calls`] decides whether their history is linearizable. Members restart and install snapshots at
//! different times, so their cursors of claims differ. Still they must make the same changes, and keep the same
//! results in sessions, which [`super::checker::StoreHistory`] checks after each turn.

pub mod calls;
pub mod check;
mod model;

use super::client_front::ClientFronts;
use super::clients::BACKGROUND_LEASES;
use super::member::{Member, WATCH_FRONT};
use super::sessions;
use super::sessions::session::{Session, Write};
use super::{Cluster, SECOND, finish, run_with};
use crate::{budget, number};
use calls::{Answer, Call, Claim, Operation, Outcome};
use check::check_calls;
use quoin_client::raw::{Connection, RawReply};
use quoin_node_base::messages::FrontInput;
use quoin_protocol::api::{Error, Response};
use quoin_protocol::wire::Reply;
use quoin_state::rng::Rng;
use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

const SESSIONS: u8 = 2;
/// The most calls without a session that wait at a time.
const WINDOW: usize = 6;
/// After this time such a call no longer counts as waiting. A later reply is still recorded.
const PATIENCE: u64 = SECOND;
/// Clients abandon all but this many claims. The others end with their leases.
const HELD_MAX: usize = 8;

/// The calls of all clients, and the claims that they hold.
#[derive(Default)]
struct Calls {
    operations: Vec<Operation>,
    /// Orders the beginnings and ends of calls.
    clock: u64,
    held: VecDeque<Claim>,
}

impl Calls {
    /// Begins a random call, and returns its number. Consumers are slightly faster than producers, so the queue is
    /// often empty.
    fn begin(&mut self, rng: &mut Rng) -> usize {
        let call = match rng.below(16) {
            0..=1 => Call::Allocate,
            2..=3 => Call::Adjust {
                delta: rng.below(11) as i64 - 5,
            },
            4..=7 => Call::Append,
            8 => Call::Prepend,
            9 => Call::Take {
                limit: 1 + rng.below(6) as u32,
            },
            10..=12 if !self.held.is_empty() => Call::Complete(self.choose_claim(rng)),
            _ => Call::Mark {
                limit: 1 + rng.below(3) as u32,
                lease: 1 + rng.below(BACKGROUND_LEASES) as i64,
            },
        };
        self.clock += 1;
        self.operations.push(Operation {
            call,
            begun: self.clock,
            outcome: Outcome::Unknown,
        });
        self.operations.len() - 1
    }

    /// Returns a claim to complete. Now and then it stays held, so that another call tries the same.
    fn choose_claim(&mut self, rng: &mut Rng) -> Claim {
        let at = rng.below(self.held.len() as u64) as usize;
        let claim = self.held[at].clone();
        if !rng.one_in(4) {
            self.held.remove(at);
        }
        claim
    }

    fn write_of(&self, number: usize) -> Write {
        self.operations[number]
            .call
            .with_request(number, Write::new)
    }

    fn answered(&mut self, number: usize, revision: i64, response: Response) {
        self.clock += 1;
        let answer = Answer {
            ended: self.clock,
            revision,
            response,
        };
        let operation = &mut self.operations[number];
        self.held.extend(operation.call.claims(&answer));
        self.held.drain(..self.held.len().saturating_sub(HELD_MAX));
        operation.outcome = Outcome::Done(answer);
    }

    fn refused(&mut self, number: usize) {
        self.operations[number].outcome = Outcome::Refused;
    }

    fn count(&self, is_counted: impl Fn(&Response) -> bool) -> u64 {
        let answers = self.operations.iter().filter_map(Operation::answer);
        answers.filter(|it| is_counted(&it.response)).count() as u64
    }
}

/// The clients.
pub struct AtomicClients {
    calls: Calls,
    sessions: Vec<Session>,
    fronts: ClientFronts,
    /// When each call without a session began, as long as it waits.
    waiting: BTreeMap<usize, u64>,
    /// How many of those calls have succeeded.
    served_by_fronts: u64,
    rng: Rng,
    /// Whether they begin no more calls.
    pub is_paused: bool,
}

impl AtomicClients {
    fn new(seed: u64) -> AtomicClients {
        let ids = sessions::CLIENTS..sessions::CLIENTS + SESSIONS;
        AtomicClients {
            calls: Calls::default(),
            sessions: ids.map(Session::new).collect(),
            fronts: ClientFronts::new(WATCH_FRONT, Connection::negotiating),
            waiting: BTreeMap::new(),
            served_by_fronts: 0,
            rng: Rng::new(!seed),
            is_paused: false,
        }
    }

    /// Begins calls, and sends what is due.
    pub fn act(&mut self, members: &mut [Member], now_ns: u64) {
        let AtomicClients { calls, rng, .. } = self;
        for session in &mut self.sessions {
            if !self.is_paused {
                session.begin_calls(rng, |rng| calls.begin(rng));
            }
            session.act(members, now_ns, rng, |number| calls.write_of(number));
        }
        self.waiting
            .retain(|_, begun_ns| now_ns < *begun_ns + PATIENCE);
        let member = &mut members[rng.below(members.len() as u64) as usize];
        let is_due = !self.is_paused && member.is_up() && rng.one_in(10);
        while is_due && self.waiting.len() < WINDOW && !rng.one_in(4) {
            let number = calls.begin(rng);
            let (call, front) = (&calls.operations[number].call, self.fronts.of(member));
            call.with_request(number, |request| front.send(request, number));
            self.waiting.insert(number, now_ns);
        }
    }

    /// Takes the replies of the sessions from `first_inputs`, which a member sends to its first front, and runs the
    /// front of the other clients.
    pub fn receive(
        &mut self,
        member: &mut Member,
        first_inputs: &mut [FrontInput],
        disasters: u64,
    ) {
        for session in &mut self.sessions {
            for (number, result) in session.receive(member, first_inputs, disasters) {
                match result {
                    Some((revision, response)) => self.calls.answered(number, revision, response),
                    None => self.calls.refused(number),
                }
            }
        }
        for (number, result) in self.fronts.run(member, result_of) {
            self.waiting.remove(&number);
            match result {
                Ok((revision, response)) => {
                    self.served_by_fronts += 1;
                    self.calls.answered(number, revision, response);
                }
                Err(error) if error.has_unknown_outcome() => {}
                Err(
                    Error::NoLeader
                    | Error::LeaderChanged
                    | Error::TooManyRequests
                    | Error::NoSpace
                    | Error::LeaseNotFound
                    | Error::ClusterVersionTooLow,
                ) => self.calls.refused(number),
                Err(error) => panic!("no fault explains the error of call {number}: {error}"),
            }
        }
    }

    /// Returns whether no call of a session waits.
    pub fn are_served(&self) -> bool {
        self.sessions.iter().all(Session::is_idle)
    }
}

fn result_of(reply: &RawReply<'_>) -> Result<(i64, Response), Error> {
    if let Reply::Refused(refusal) = &reply.body {
        return Err(refusal.error().expect("the request is well-formed"));
    }
    let response = reply.body.to_response().expect("it answers a request");
    Ok((reply.header.revision, response))
}

/// Runs a seed. Returns how often each case has occurred that the test must cover.
fn run(seed: u64) -> Vec<(&'static str, u64)> {
    let mut cluster = Cluster::varied(seed);
    for member in &mut cluster.members {
        // No front checks the cluster version for the sessions, so all members are upgraded first.
        member.heal();
        // Without a reserve, each claim would wait for a checkpoint.
        member.reserve_bytes = 2 << 20;
    }
    cluster.watches = None;
    cluster.atomic = Some(AtomicClients::new(seed));
    run_with(&mut cluster, seed);

    let clients = cluster.atomic.take().expect("it was set");
    let calls = &clients.calls;
    let unanswered = check_calls(&calls.operations, &cluster.history.shared)
        .unwrap_or_else(|violation| panic!("not linearizable: {violation}"));
    let compacted = |member: &Member| member.replica().state_machine().meta().compacted;
    let is_compacted = cluster.listed().any(|member| compacted(member) > 0);
    let (_, totals) = finish(cluster);
    let recovered = clients.sessions.iter().map(|it| it.recovered);
    let txns = |succeeded: bool| {
        calls.count(|it| matches!(it, Response::Txn(txn) if txn.succeeded == succeeded))
    };
    let out_of_bounds = calls.count(|it| matches!(it, Response::OutOfBounds(_)));
    let empty = calls.count(|it| matches!(it, Response::Claim(claim) if claim.kvs.is_empty()));
    vec![
        ("calls without a session", clients.served_by_fronts),
        ("results that sessions have kept", recovered.sum()),
        ("writes without a reply", unanswered as u64),
        ("sums out of bounds", out_of_bounds),
        ("empty claims", empty),
        ("completed items", txns(true)),
        ("lost claims", txns(false)),
        ("faults", totals.faults),
        ("snapshots", totals.changes[1]),
        ("compacted stores", u64::from(is_compacted)),
    ]
}

#[test]
fn sums_are_exact_and_each_item_is_completed_once() {
    if let Some(seed) = number("QUOIN_SIM_SEED") {
        return println!("{:?}", run(seed));
    }
    let (first, begun) = (number("QUOIN_SIM_FIRST_SEED").unwrap_or(0), Instant::now());
    let mut sums = BTreeMap::<&str, u64>::new();
    for (runs, seed) in (1..).zip(first..) {
        // The output appears only if the test fails.
        println!("QUOIN_SIM_SEED={seed}");
        for (case, count) in run(seed) {
            *sums.entry(case).or_default() += count;
        }
        let has_all = sums.values().all(|sum| *sum > 0);
        assert!(has_all || runs < 40, "a case has not occurred: {sums:?}");
        if has_all && runs >= 4 && begun.elapsed() >= budget() / 3 {
            return println!("{runs} clusters: {sums:?}");
        }
    }
}
