//! Clients with sessions: each sends puts of its own key. The previous pair in each result shows what has taken
//! place, and in which order.

pub mod session;

use super::history::LEASED;
use super::member::Member;
use crate::values::{value, writer_of};
use quoin_node_base::messages::FrontInput;
use quoin_protocol::api::{PutRequest, Request, Response};
use quoin_state::rng::Rng;
use session::{Session, Write};

/// The number of these clients. Other clients with sessions have their ids from here on.
pub const CLIENTS: u8 = 3;

/// How a call has ended.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Ending {
    /// With the call that wrote the previous pair, and its version.
    Done(Option<(usize, i64)>),
    Refused,
    Unknown,
}

struct Client {
    key: [u8; 1],
    session: Session,
    calls: Vec<Ending>,
}

impl Client {
    /// Checks that the calls have taken place once and in order, and no others but those that are unknown.
    fn check(&self) {
        let (mut last, mut version, mut unknown) = (None, 0, Vec::new());
        for (call, ending) in self.calls.iter().enumerate() {
            match *ending {
                Ending::Refused => {}
                Ending::Unknown => unknown.push(call),
                Ending::Done(previous) => {
                    let (writer, found) = (previous.map(|it| it.0), previous.map_or(0, |it| it.1));
                    let is_possible = match unknown.iter().position(|it| Some(*it) == writer) {
                        Some(at) => (1..=at as i64 + 1).contains(&(found - version)),
                        None => (writer, found) == (last, version),
                    };
                    assert!(
                        is_possible,
                        "write {call} of a session follows {previous:?}, not {last:?} with version {version}"
                    );
                    (last, version, unknown) = (Some(call), found + 1, Vec::new());
                }
            }
        }
    }
}

/// The clients.
pub struct SessionClients {
    clients: Vec<Client>,
    rng: Rng,
    /// Whether they begin no more calls.
    pub is_paused: bool,
}

impl SessionClients {
    pub fn new(seed: u64) -> SessionClients {
        let client = |id: u8| Client {
            key: [LEASED + 50 + id],
            session: Session::new(id),
            calls: Vec::new(),
        };
        SessionClients {
            clients: (0..CLIENTS).map(client).collect(),
            rng: Rng::new(seed),
            is_paused: false,
        }
    }

    /// Begins calls, and sends what is due.
    pub fn act(&mut self, members: &mut [Member], now_ns: u64) {
        for client in &mut self.clients {
            if !self.is_paused {
                client.session.begin_calls(&mut self.rng, |_| {
                    client.calls.push(Ending::Unknown);
                    client.calls.len() - 1
                });
            }
            let key = client.key;
            client.session.act(members, now_ns, &mut self.rng, |call| {
                Write::new(&Request::Put(PutRequest {
                    prev_kv: true,
                    ..PutRequest::new(&key, &value(call))
                }))
            });
        }
    }

    /// Takes their replies from what a member sends to its first front.
    pub fn receive(&mut self, member: &Member, inputs: &mut [FrontInput], disasters: u64) {
        for client in &mut self.clients {
            for (call, result) in client.session.receive(member, inputs, disasters) {
                client.calls[call] = match result {
                    Some((_, Response::Put(put))) => {
                        Ending::Done(put.prev_kv.map(|it| (writer_of(&it.value), it.version)))
                    }
                    Some((_, other)) => panic!("nobody has asked for {other:?}"),
                    None => Ending::Refused,
                };
            }
        }
    }

    /// Returns whether no call waits.
    pub fn are_served(&self) -> bool {
        self.clients.iter().all(|it| it.session.is_idle())
    }

    /// Checks all results; returns how many of them a session has kept for a lost reply.
    pub fn check(&self) -> u64 {
        self.clients.iter().for_each(Client::check);
        self.clients.iter().map(|it| it.session.recovered).sum()
    }
}
