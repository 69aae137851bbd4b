//! The state of an HTTP/2 connection, and the handle through which the runtime uses it.

use super::lanes::{Lane, Lanes};
use super::route_events::RouteEvent;
use super::sender::Sender;
use super::stream::{Kind, Phase, Stream};
use super::uploads::Uploads;
use crate::connections::clients::Client;
use crate::connections::connection::SocketAction;
use crate::protocols::connection::FrontConnection;
use quoin_etcd::{Code, Status};
use quoin_http2::{Fields, Keepalive, Pings, Session, Settings, StreamId};
use quoin_protocol::api;
use quoin_state::limits;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// What the listener of a connection serves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Services {
    /// gRPC, and the runtime's routes for all other requests.
    #[default]
    All,
    /// Only gRPC.
    Grpc,
    /// Only the routes.
    Routes,
}

/// What the operator has set for a connection.
#[derive(Debug, Clone, Default)]
pub struct Http2Settings {
    /// What it serves.
    pub services: Services,
    /// The most streams at a time. The front's memory may allow fewer.
    pub streams_max: Option<u32>,
    /// The pings to a silent client, if any.
    pub keepalive: Option<Keepalive>,
    /// The sites whose pages may make a browser call the server; `*` stands for all.
    pub origins: Arc<[String]>,
}

/// How far a connection is from its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    Serving,
    /// The client was asked to send its further calls to other servers.
    Announced,
    /// No further call is accepted. The open streams continue.
    Draining,
    /// No stream is left, and nothing follows the output.
    Ended,
}

/// A long compressed message that another thread decompresses. A connection has only one at a time, so the memory for
/// the results stays bounded however much its messages expand.
#[derive(Debug)]
pub struct Decompression {
    pub stream: StreamId,
    /// The bytes of the copy and of the result, which are charged to the budget for input.
    pub charged: usize,
    pub result: Option<Result<Vec<u8>, Status>>,
}

/// Received frames that were not decoded yet. These bytes are charged to the budget for input.
#[derive(Debug, Default)]
pub struct KeptFrames {
    /// Normally the beginning of one incomplete frame. While `is_held`, any number of frames.
    pub bytes: Vec<u8>,
    /// Whether decoding has stopped at a limit, so that the socket must not be read.
    pub is_held: bool,
    /// When the first frame began to arrive.
    pub since_ns: u64,
}

/// The state of one connection.
#[derive(Debug)]
pub struct State {
    pub settings: Http2Settings,
    pub streams_max: u32,
    pub stage: Stage,
    pub session: Session,
    /// The bytes of the session's output that the socket has accepted.
    pub sent_bytes: usize,
    pub kept: KeptFrames,
    pub streams: BTreeMap<StreamId, Stream>,
    /// Whether the server has stopped reading the socket, and when it last had. That time is not the client's.
    pub is_paused: bool,
    pub free_ns: u64,
    pub uploads: Uploads,
    pub lanes: Lanes,
    /// Whether each lane had waiting streams and was at a limit when it was last served. Sending can lift such a limit
    /// without any other event, so [`Http2::has_work`] compares this with the present state. Otherwise the lane's
    /// streams would go on waiting.
    pub was_lane_full: [bool; Lane::ALL.len()],
    /// The calls of each lane that are [`Phase::Started`].
    pub started: [usize; Lane::ALL.len()],
    pub decompression: Option<Decompression>,
    pub sender: Sender,
    pub deadlines: BTreeSet<(u64, StreamId)>,
    /// The calls that end in the next turns because of a change of the server, each with its error.
    pub failing: Vec<(StreamId, api::Error)>,
    pub pings: Pings,
    /// When to look for surplus streams; set once the connection is near its limit on streams.
    pub surplus_check_ns: Option<u64>,
    /// No search for idle streams to replace begins before this time.
    pub next_search_ns: u64,
    pub events: VecDeque<RouteEvent>,
}

/// The HTTP/2 connections of a front.
#[derive(Default)]
pub struct Http2Connections {
    by_slot: Vec<Option<Box<State>>>,
    fields: Fields,
}

/// An HTTP/2 connection of a front; see [`Front::http2`](crate::Front::http2).
///
/// Whenever the front reports the connection as changed, its socket is ready, or [`Http2::due_ns`] has passed, the
/// runtime calls [`Http2::receive`], with or without bytes, and then [`Http2::output`]. It repeats that while
/// [`Http2::has_work`].
pub struct Http2<'f> {
    pub(super) front: FrontConnection<'f>,
    pub(super) state: &'f mut State,
    /// The buffer for decoded headers, which all connections share.
    pub(super) fields: &'f mut Fields,
}

impl Http2Connections {
    pub fn add(&mut self, client: &Client<'_>, settings: Http2Settings) {
        let (id, memory) = (client.id, &client.shared.budgets.limits);
        let streams_max = memory
            .streams_max()
            .min(settings.streams_max.unwrap_or(u32::MAX));
        let announced = Settings {
            streams_max,
            list_bytes_max: limits::HEADER_BYTES_MAX,
        };
        let state = State {
            pings: Pings::new(settings.keepalive, client.shared.now_ns()),
            settings,
            streams_max,
            stage: Stage::Serving,
            session: Session::new(announced),
            sent_bytes: 0,
            kept: KeptFrames::default(),
            streams: BTreeMap::new(),
            is_paused: false,
            free_ns: 0,
            uploads: Uploads::default(),
            lanes: Lanes::default(),
            was_lane_full: Default::default(),
            started: Default::default(),
            decompression: None,
            sender: Sender::default(),
            deadlines: BTreeSet::new(),
            failing: Vec::new(),
            surplus_check_ns: None,
            next_search_ns: 0,
            events: VecDeque::new(),
        };
        if self.by_slot.len() <= id.slot() {
            self.by_slot.resize_with(id.slot() + 1, || None);
        }
        let earlier = self.by_slot[id.slot()].replace(Box::new(state));
        assert!(earlier.is_none(), "HTTP/2 begins once on a connection");
    }

    pub fn get<'f>(&'f mut self, front: FrontConnection<'f>) -> Option<Http2<'f>> {
        let state = self
            .by_slot
            .get_mut(front.client.id.slot())?
            .as_deref_mut()?;
        Some(Http2 {
            front,
            state,
            fields: &mut self.fields,
        })
    }

    /// Drops the state of a connection that is being removed, which releases the budgets for its calls and their bytes.
    pub fn remove(&mut self, client: &mut Client<'_>) {
        let Some(state) = self
            .by_slot
            .get_mut(client.id.slot())
            .and_then(Option::take)
        else {
            return;
        };
        for (id, stream) in state.streams {
            if let Kind::Call(mut call) = stream.kind
                && call.phase != Phase::Ended
            {
                client.record_end(&mut call.timed, id.0.into(), Code::Canceled);
            }
        }
    }
}

impl Http2<'_> {
    pub(super) fn now_ns(&self) -> u64 {
        self.front.client.shared.now_ns()
    }

    /// Lends the session a buffer for its output. An idle connection has none.
    pub(super) fn begin(&mut self) {
        let now_ns = self.now_ns();
        let shared = &mut *self.front.client.shared;
        let output = self.state.session.output_mut();
        if output.capacity() == 0 {
            *output = shared.buffer();
        }
        let budgets = &shared.budgets;
        let has_spare = budgets.used().input_bytes < budgets.limits.input_bytes.budget(0, 0) / 2;
        self.state.uploads.limit(&budgets.limits, has_spare, now_ns);
    }

    /// Returns whether the runtime should read from the socket now.
    pub fn can_read(&self) -> bool {
        !self.state.kept.is_held
    }

    /// Returns what to do with the socket, after sending what it accepts of [`Http2::output`].
    pub fn socket_action(&self) -> SocketAction {
        match self.front.socket_action() {
            SocketAction::Close => SocketAction::Close,
            _ if self.state.stage == Stage::Ended && self.state.session.output().is_empty() => {
                SocketAction::CloseWrite
            }
            _ => SocketAction::Open,
        }
    }

    /// Returns whether the connection can continue without anything else happening.
    pub fn has_work(&self) -> bool {
        let state = &*self.state;
        let has_opened =
            |lane: &Lane| state.was_lane_full[*lane as usize] && !self.is_full_for(*lane);
        !state.events.is_empty()
            || !state.failing.is_empty()
            || state.stage < Stage::Ended && state.session.has_ended()
            || self.front.client.connection.output.has_responses()
            || state.sender.has_work(&state.session)
            || self.due_ns().is_some_and(|due_ns| due_ns <= self.now_ns())
            || !self.front.client.connection.account.is_queued()
                && (state.kept.is_held && self.may_decode() || Lane::ALL.iter().any(has_opened))
    }
}
