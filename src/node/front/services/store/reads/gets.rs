//! Serves runs of gets, at once or after a barrier.

use super::attempts::Reads;
use crate::connections::clients::Client;
use crate::connections::read_call::ReadCall;
use crate::connections::respond;
use crate::flow_control::turn::{TurnContext, output_cost};
use crate::metrics::timings::Part;
use crate::requests::get::{Get, Gets};
use crate::waiting::waiter::{RequestInfo, Waiter};
use arrayvec::ArrayVec;
use quoin_node_base::loading::Loading;
use quoin_protocol::api;
use quoin_state::apply::with_api_pair;
use quoin_state::audit::Call;
use quoin_storage::mvcc::{Horizon, KeyValue, View};
use quoin_storage::tree::{LOOKUP_BATCH_KEYS, Snapshot};
use std::ops::Range;

/// What a get costs when it arrives and has to wait for a barrier. With this cost, the scheduler finds a pipeline of
/// such gets as heavy as one whose gets are answered at once.
const HELD_GET_COST: usize = 2;

/// No protocol's response to a get has more bytes besides the key and the value.
const RESPONSE_OVERHEAD_MAX: usize = 256;

/// Serves or holds the first gets of a permitted run, and at least one; returns how many. `info` describes the
/// first, and `begin` is called before each.
pub fn dispatch(
    reads: &mut Reads<'_>,
    client: &mut Client<'_>,
    info: &RequestInfo<'_>,
    gets: &[Get<'_>],
    begin: impl Fn(&mut Client<'_>, &Get<'_>),
    turn: &mut TurnContext<'_>,
) -> usize {
    if !reads.pending().has_local_reads() && !gets[0].serializable {
        turn.cost += HELD_GET_COST * gets.len();
        gets.iter().for_each(|get| begin(client, get));
        let run = Waiter::new(client, info).for_gets(gets);
        if let Err(error) = reads.pending().hold_run(client, run) {
            refuse_all(client, gets, error);
        }
        return gets.len();
    }
    let root = turn.pin_again().ok();
    let mut pairs = ShortPairs::new(root.as_ref(), gets);
    for (at, get) in gets.iter().enumerate() {
        if at > 0 && (turn.is_over() || client.connection.must_hold_input()) {
            return at;
        }
        turn.cost += 1;
        begin(client, get);
        client.count_response(get.number, |client| {
            if !pairs.try_send(at, client, turn) {
                read_alone(reads, client, get, ReadCall::new(client, info, false), turn);
            }
        });
    }
    gets.len()
}

/// Continues a run after its barrier. Each get is checked again, by the root that it reads.
pub fn resume(
    reads: &mut Reads<'_>,
    client: &mut Client<'_>,
    run: &Waiter,
    is_confirmed: bool,
    turn: &mut TurnContext<'_>,
) {
    let gets: Gets<'_> = run.gets().collect();
    let root = turn.pin_again().ok();
    let mut pairs = ShortPairs::new(root.as_ref(), &gets);
    for (at, get) in gets.iter().enumerate() {
        if at > 0 && is_confirmed && turn.is_over() {
            if let Err(error) = reads.pending().defer_run(client, run.for_gets(&gets[at..])) {
                refuse_all(client, &gets[at..], error);
            }
            return;
        }
        // `Router::resume` has charged one unit for the whole run, which pays for the first get.
        turn.cost += usize::from(at > 0);
        client.waited(get.number, Part::Barrier, run.since_ns);
        client.count_response(get.number, |client| {
            if !is_confirmed {
                return client.refuse(get.number, api::Error::NoLeader);
            }
            let request = get.request();
            let permit =
                client.check_or_deny(get.number, run.caller.as_ref(), Call::of(&request), turn);
            if permit.is_some() && !pairs.try_send(at, client, turn) {
                read_alone(
                    reads,
                    client,
                    get,
                    ReadCall::after_wait(client, run, false),
                    turn,
                );
            }
        });
    }
}

/// Serves a get like any range, which may wait for pages or memory. `call` describes the first get of its run.
fn read_alone(
    reads: &mut Reads<'_>,
    client: &mut Client<'_>,
    get: &Get<'_>,
    mut call: ReadCall,
    turn: &mut TurnContext<'_>,
) {
    call.number = get.number;
    let served = reads.read(client, call, &get.request(), turn);
    client.refuse_if_failed(get.number, served);
}

#[cold]
fn refuse_all(client: &mut Client<'_>, gets: &[Get<'_>], error: api::Error) {
    for get in gets {
        client.count_response(get.number, |client| client.refuse(get.number, error));
    }
}

/// Looks up the gets of a run together, as they are needed.
struct ShortPairs<'a, 'r> {
    /// `None` if the root is damaged, which [`read_alone`] reports.
    view: Option<View<'a, Snapshot<'r>>>,
    gets: &'a [Get<'a>],
    /// The gets to which `pairs` belong.
    looked_up: Range<usize>,
    pairs: [Option<KeyValue<'a>>; LOOKUP_BATCH_KEYS],
}

impl<'a, 'r> ShortPairs<'a, 'r> {
    #[inline]
    fn new(root: Option<&'a (Snapshot<'r>, Horizon)>, gets: &'a [Get<'a>]) -> Self {
        ShortPairs {
            view: root.map(|(tree, horizon)| View::new(tree, *horizon)),
            gets,
            looked_up: 0..0,
            pairs: [None; LOOKUP_BATCH_KEYS],
        }
    }

    /// Returns the pair for a get if it exists and is short, and the revision of the store.
    #[inline]
    fn find(&mut self, at: usize, loading: &Loading, now_ns: u64) -> Option<(&KeyValue<'a>, i64)> {
        let view = self.view.as_ref()?;
        if !self.looked_up.contains(&at) {
            // A page that is not in memory would block the worker, and only `read_alone` probes for such pages. So
            // while a probe is due, the gets take that path.
            if loading.is_probe_due(now_ns) {
                return None;
            }
            let next = self.gets[at..].iter().take(LOOKUP_BATCH_KEYS);
            let keys: ArrayVec<_, LOOKUP_BATCH_KEYS> = next.map(|get| get.key).collect();
            view.get_together(&keys, &mut self.pairs);
            self.looked_up = at..at + keys.len();
        }
        let pair = self.pairs[at - self.looked_up.start].as_ref()?;
        (!pair.value.is_compressed()).then_some((pair, view.horizon().revision))
    }

    /// Answers a get if its pair is short, and there is memory for it; returns whether it did.
    #[inline]
    fn try_send(&mut self, at: usize, client: &mut Client<'_>, turn: &mut TurnContext<'_>) -> bool {
        let number = self.gets[at].number;
        let Some((pair, revision)) = self.find(at, &client.shared.loading, client.shared.now_ns())
        else {
            return false;
        };
        if pair.key.len() + pair.value.len() + RESPONSE_OVERHEAD_MAX > client.reservable_bytes() {
            return false;
        }
        let header = client.shared.header_at(revision);
        let start = client.begin_output();
        let sent = with_api_pair(pair, |pair| {
            respond::get(client.connection, &header, pair, number)
        });
        turn.cost += output_cost(client.commit_output(start));
        client.mark_changed();
        sent.is_ok()
    }
}
