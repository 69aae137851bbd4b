//! Permissions change while clients use them through the real fronts, leaders change, and members join and
//! fetch snapshots. [`ledger`] has the rules.

mod ledger;

use super::member::{Member, WATCH_FRONT};
use super::scenarios::wait_for;
use super::{Cluster, order};
use crate::{MS, SECOND, budget, number};
use ledger::{APP, AdminCall, Counts, GRANT_CALLS, Grant, Ledger, key, message};
use quoin_etcd::{Method, Status, pb};
use quoin_front::{ConnectionId, Credentials, Front};
use quoin_protocol::api::AuthError;
use quoin_state::rng::Rng;
use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

/// How long the administrator waits for a response.
const PATIENCE: u64 = 3 * SECOND;

/// What a call is for; most name a permission.
#[derive(Debug, Clone, Copy)]
enum Call {
    Admin,
    Login,
    /// A put of the user.
    Write(usize),
    /// A put of root, which the user may see or not.
    Marker,
    Read(usize),
    SerializableRead(usize),
    Watch(usize),
}

/// The connections to one process: one for root and one for the user.
struct Site {
    process: order::Front,
    connections: [ConnectionId; 2],
    /// The calls by their streams, each with the time at which it began.
    calls: BTreeMap<u64, (Call, u64)>,
}

impl Site {
    fn new(member: &mut Member) -> Option<Site> {
        let (process, now_ns) = (member.front(), member.clock_ns);
        let front = member.node.as_mut()?.front(WATCH_FRONT);
        let connections = ["root", APP].map(|name| {
            let id = front
                .at(now_ns)
                .connect(None)
                .expect("below the connection limit");
            let mut connection = front.connection(id).expect("it is new");
            connection.require_http1();
            connection.set_common_name(name);
            id
        });
        Some(Site {
            process,
            connections,
            calls: BTreeMap::new(),
        })
    }

    fn take_responses(
        &self,
        front: &mut Front,
        now_ns: u64,
    ) -> Vec<(u64, Result<Vec<u8>, Status>)> {
        let mut all = Vec::new();
        for id in self.connections {
            let mut connection = front.at(now_ns).connection(id).expect("it stays");
            let responses = connection.http().take_responses();
            connection.sent(responses.bytes.len());
            for (response, message) in responses.into_messages() {
                all.push((
                    response.stream,
                    response
                        .refused
                        .map_or_else(|| Ok(message[5..].to_vec()), Err),
                ));
            }
        }
        all
    }
}

/// The administrator, and the user's clients.
#[derive(Default)]
pub struct PermissionClients {
    sites: BTreeMap<usize, Site>,
    ledger: Ledger,
    setup: VecDeque<AdminCall>,
    /// The stream of the administrator's call, and when it began.
    admin: Option<(u64, u64)>,
    token: Option<Vec<u8>>,
    streams: u64,
}

impl PermissionClients {
    /// Takes the responses of a member, and perhaps begins a call there.
    pub fn run(&mut self, member: &mut Member, now_ns: u64, rng: &mut Rng) {
        let site = self.sites.remove(&member.place);
        let site = site.filter(|site| member.is_up() && site.process == member.front());
        let Some(mut site) = site.or_else(|| Site::new(member)) else {
            return;
        };
        let front = member.node.as_mut().expect("it runs").front(WATCH_FRONT);
        for (stream, result) in site.take_responses(front, member.clock_ns) {
            self.receive(&mut site, front, stream, result, now_ns);
        }
        if self
            .admin
            .take_if(|(_, begun_ns)| now_ns > *begun_ns + PATIENCE)
            .is_some()
        {
            self.repeat();
        }
        if let Some((call, method, message)) = self.choose(now_ns, rng) {
            self.streams += 1;
            if let Call::Admin = call {
                self.admin = Some((self.streams, now_ns));
            }
            site.calls.insert(self.streams, (call, now_ns));
            let is_user = !matches!(call, Call::Admin | Call::Marker);
            let token = self.token.as_deref().filter(|_| is_user && rng.one_in(2));
            let credentials = token.map_or(Credentials::Certificate, Credentials::Token);
            let mut connection = front
                .at(member.clock_ns)
                .connection(site.connections[usize::from(is_user)])
                .expect("it stays");
            connection
                .http()
                .call(credentials, self.streams, method, &message);
        }
        self.sites.insert(member.place, site);
    }

    fn choose(&mut self, now_ns: u64, rng: &mut Rng) -> Option<(Call, Method, Vec<u8>)> {
        if self.admin.is_none() && rng.one_in(20) {
            let (method, message) = self
                .setup
                .front()
                .cloned()
                .unwrap_or_else(|| self.next_change(now_ns));
            return Some((Call::Admin, method, message));
        }
        let newest = self.ledger.permissions.len().checked_sub(1)?;
        let permission = newest.saturating_sub(rng.below(3) as usize);
        let (key, value) = (key(permission), self.ledger.puts_ns.len().to_le_bytes());
        let mut put = || {
            self.ledger.puts_ns.push(now_ns);
            message(&[&key, &value])
        };
        Some(match rng.below(200) {
            0..10 => (Call::Write(permission), Method::Put, put()),
            10..20 => (Call::Marker, Method::Put, put()),
            20..25 => (Call::Read(permission), Method::Range, message(&[&key])),
            // With a filter, here `min_mod_revision`, a read does not travel in a run.
            25..30 => (
                Call::Read(permission),
                Method::Range,
                [&message(&[&key])[..], &[0x50, 1]].concat(),
            ),
            30..40 => (
                Call::SerializableRead(permission),
                Method::Range,
                [&message(&[&key])[..], &[0x38, 1]].concat(),
            ),
            40..42 => (
                Call::Watch(permission),
                Method::Watch,
                message(&[&message(&[&key])]),
            ),
            42 if rng.one_in(10) => (
                Call::Login,
                Method::Authenticate,
                message(&[APP.as_bytes(), b"secret"]),
            ),
            _ => return None,
        })
    }

    /// Returns the next call in the life of the newest permission, or the first of a new one.
    fn next_change(&mut self, now_ns: u64) -> AdminCall {
        let permissions = &mut self.ledger.permissions;
        if permissions
            .last()
            .is_none_or(|permission| permission.removed_ns.is_some())
        {
            permissions.push(Grant::default());
        }
        let at = permissions.len() - 1;
        if permissions[at].done == GRANT_CALLS {
            permissions[at].removal_begun_ns.get_or_insert(now_ns);
        }
        ledger::admin_call(at, permissions[at].done)
    }

    /// Records that the administrator's call has to be made again.
    fn repeat(&mut self) {
        if let Some(permission) = self.ledger.permissions.last_mut() {
            permission.may_return |= permission.done < GRANT_CALLS;
        }
    }

    fn receive(
        &mut self,
        site: &mut Site,
        front: &mut Front,
        stream: u64,
        result: Result<Vec<u8>, Status>,
        now_ns: u64,
    ) {
        let Some(&(call, begun_ns)) = site.calls.get(&stream) else {
            return;
        };
        let response = result.as_deref().unwrap_or_default();
        let mut is_complete = true;
        match call {
            Call::Admin
                if self
                    .admin
                    .take_if(|(current, _)| *current == stream)
                    .is_none() => {}
            Call::Admin if !ledger::is_done(&result) => self.repeat(),
            Call::Admin if self.setup.pop_front().is_some() => {}
            Call::Admin => {
                let permission = self
                    .ledger
                    .permissions
                    .last_mut()
                    .expect("the call is about one");
                permission.done += 1;
                permission.granted_ns = permission
                    .granted_ns
                    .or((permission.done == GRANT_CALLS).then_some(now_ns));
                permission.removed_ns = (permission.done > GRANT_CALLS).then_some(now_ns);
            }
            Call::Login => {
                self.token = fields(response, 2)
                    .next()
                    .map(<[u8]>::to_vec)
                    .or(self.token.take())
            }
            Call::Marker => {}
            Call::Write(permission) => self.ledger.check_call(permission, begun_ns, &result),
            Call::Read(permission) | Call::SerializableRead(permission) => {
                if let Call::Read(_) = call {
                    self.ledger.check_call(permission, begun_ns, &result);
                }
                let values = fields(response, 2).flat_map(|pair| fields(pair, 5));
                values.for_each(|value| self.ledger.check_value(permission, value));
            }
            Call::Watch(permission) => {
                let pairs = fields(response, 11).flat_map(|event| fields(event, 2));
                pairs
                    .flat_map(|pair| fields(pair, 5))
                    .for_each(|value| self.ledger.check_value(permission, value));
                let is_denial =
                    |status: &Status| AuthError::from_message(&status.message).is_some();
                let has_ended =
                    fields(response, 6).next().is_some() || result.as_ref().is_err_and(is_denial);
                self.ledger.counts.ended_watches +=
                    u64::from(has_ended && now_ns > begun_ns + 100 * MS);
                is_complete = has_ended || result.is_err();
                if is_complete {
                    front
                        .connection(site.connections[1])
                        .expect("it stays")
                        .http()
                        .end_call(stream);
                }
            }
        }
        if is_complete {
            site.calls.remove(&stream);
        }
    }
}

/// Returns the bytes of each occurrence of a field.
fn fields(message: &[u8], wanted: u32) -> impl Iterator<Item = &[u8]> {
    let mut fields = pb::Fields::of(message);
    let all = std::iter::from_fn(move || fields.field().expect("a valid message"));
    all.filter_map(move |(number, value)| value.bytes().filter(|_| number == wanted))
}

/// Runs a seed. Returns the counts, and the numbers of terms and of snapshots.
fn run(seed: u64) -> (Counts, usize, u64) {
    let mut cluster = Cluster::varied(2 * seed + 1);
    cluster.members.iter_mut().for_each(Member::heal);
    // The other clients have no users.
    cluster.clients.pause();
    cluster.watches = None;
    cluster.permissions = Some(PermissionClients {
        setup: ledger::setup().into(),
        ..PermissionClients::default()
    });
    while cluster.now_ns < 60 * SECOND {
        cluster.step();
    }
    cluster
        .faults
        .end(&mut cluster.members, &mut cluster.network);
    let (operator, transfers) = cluster.changes.as_mut().expect("the seed is odd");
    operator.has_left = true;
    let snapshots = transfers.count;
    let counts = |cluster: &Cluster| {
        cluster
            .permissions
            .as_ref()
            .expect("it was set")
            .ledger
            .counts
    };
    let before = counts(&cluster);
    wait_for(
        &mut cluster,
        "permissions are granted and removed again",
        |cluster| {
            counts(cluster).permitted > before.permitted && counts(cluster).denied > before.denied
        },
    );
    (counts(&cluster), cluster.leaders.terms(), snapshots)
}

#[test]
fn a_removed_permission_is_gone_on_every_member() {
    if let Some(seed) = number("QUOIN_SIM_SEED") {
        return println!("{:?}", run(seed));
    }
    let (first, begun) = (number("QUOIN_SIM_FIRST_SEED").unwrap_or(0), Instant::now());
    let (mut seed, mut sums) = (first, [0; 7]);
    while seed < first + 8 || begun.elapsed() < budget() / 3 {
        let Ok((counts, terms, snapshots)) = std::panic::catch_unwind(|| run(seed)) else {
            panic!(
                "run it alone with QUOIN_SIM_SEED={seed} cargo test -p quoin-sim removed_permission"
            );
        };
        let Counts {
            permitted,
            denied,
            overtaken,
            values,
            ended_watches,
        } = counts;
        let added = [
            permitted,
            denied,
            overtaken,
            values,
            ended_watches,
            terms as u64,
            snapshots,
        ];
        (seed, sums) = (seed + 1, std::array::from_fn(|at| sums[at] + added[at]));
    }
    println!(
        "{} clusters; permitted, denied, overtaken, values, ended watches, terms, snapshots: {sums:?}",
        seed - first
    );
    assert!(sums.iter().all(|sum| *sum > 0), "{sums:?}");
}
