//! Begins a stream whose headers have arrived, or refuses it.

use super::connection::{Http2, Services};
use super::head::{CallHead, ContentType, Head};
use super::route_events::RouteEvent;
use super::sender::{Content, Outgoing};
use super::stream::{Call, Incoming, Kind, Phase, Route, Stream};
use crate::access::call_token::CallToken;
use crate::metrics::call_counters::client_version_index;
use crate::metrics::timed_call::TimedCall;
use http::header::EXPECT;
use quoin_etcd::Method;
use quoin_etcd::timeout::NO_DEADLINE_NS;
use quoin_http2::{ErrorCode, Fields, StreamId};
use quoin_protocol::api;
use quoin_state::limits;

/// A request for the routes counts as this many open calls, because the runtime keeps more memory for it than a gRPC
/// call needs. Long headers add to that weight.
const ROUTE_WEIGHT: usize = 6;

impl Http2<'_> {
    /// Begins a call or a request, as far as the listener serves them. `ends` says that it has no body.
    pub(super) fn open(&mut self, id: StreamId, fields: &Fields, ends: bool) {
        if fields.is_too_large() {
            return self.send_last_headers(id, &[(b":status", b"431")]);
        }
        let Some(head) = Head::read(fields) else {
            return self.reset(id, ErrorCode::Protocol);
        };
        let opened = match (self.state.settings.services, head.content_type()) {
            (Services::Routes, _) | (Services::All, Err(_)) => {
                self.open_route(id, &head, fields, ends)
            }
            (Services::Grpc, Err(status)) => {
                return self.refuse_call(id, b"415", &ContentType::default(), &status);
            }
            (_, Ok(content_type)) => self.open_call(id, &head, fields, content_type),
        };
        if let Some((kind, weight, content)) = opened {
            let mut incoming = Incoming::default();
            incoming.has_ended = ends;
            let outgoing = Outgoing::new(content);
            let stream = Stream {
                kind,
                weight,
                incoming,
                outgoing,
                has_head: false,
                is_stalled: false,
            };
            self.state.streams.insert(id, stream);
            self.review_input(id);
            self.plan_surplus_check();
        }
    }

    fn open_call(
        &mut self,
        id: StreamId,
        head: &Head<'_>,
        fields: &Fields,
        content_type: ContentType,
    ) -> Option<(Kind, usize, Content)> {
        let client = &mut self.front.client;
        if client.connection.upgrade_to_http2()
            && self.front.router.member().close_if_behind(client)
        {
            self.reset(id, ErrorCode::RefusedStream);
            return None;
        }
        // A browser presents its client certificate for the pages of any site, so the certificate must not name the
        // user of a call that a page has made. A page can make a browser send gRPC only if `--cors` allows its site, so
        // only those origins have to be recognized.
        let origins = &self.state.settings.origins;
        let is_from_page = head
            .origin
            .is_some_and(|site| origins.iter().any(|it| it == "*" || it.as_bytes() == site));
        let token = CallToken::new(head.token(), is_from_page);
        let weight = token.weight();
        let (status, error) = match head.call(self.front.has_leader()) {
            Ok(call) if self.count_call(call.method, weight) => {
                let content = match call.method {
                    Method::LeaseKeepAlive => Content::Renewals,
                    method if method.is_subscription() => Content::Events,
                    _ => Content::Other,
                };
                let counters = &self.front.client.shared.metrics.call_counters;
                counters.record_start(call.method, client_version_index(head.version));
                let call = self.begin_call(id, call, fields, content_type, token);
                return Some((Kind::Call(call), weight, content));
            }
            Ok(_) => (&b"200"[..], api::Error::TooManyRequests.into()),
            Err(refusal) => refusal,
        };
        self.refuse_call(id, status, &content_type, &error);
        None
    }

    fn begin_call(
        &mut self,
        id: StreamId,
        head: CallHead,
        fields: &Fields,
        content_type: ContentType,
        token: CallToken,
    ) -> Box<Call> {
        let now_ns = self.now_ns();
        let deadline_ns = head
            .timeout_ns
            .map_or(NO_DEADLINE_NS, |ns| now_ns.saturating_add(ns));
        if deadline_ns != NO_DEADLINE_NS {
            self.state.deadlines.insert((deadline_ns, id));
        }
        if head.requires_leader {
            self.front.http().require_leader();
        }
        let sample = self
            .front
            .client
            .shared
            .metrics
            .timings
            .sample_call(|name| fields.get(name));
        Box::new(Call {
            timed: TimedCall::new(head.method, sample, now_ns),
            needs_page: matches!(head.method, Method::MetricsPage | Method::PrefixesPage),
            head,
            content_type,
            token,
            phase: Phase::Opened,
            deadline_ns,
            active_ns: now_ns,
            unanswered: 0,
            missing_bytes: 0,
            error: None,
            needs_chunk: false,
        })
    }

    /// Counts a call against the limits. If it does not fit, ends idle watch streams and tries once more. Returns
    /// `false` if the call has to be refused.
    fn count_call(&mut self, method: Method, weight: usize) -> bool {
        // A client at its limit on streams holds back further calls, so the last places must not go to leaked streams.
        if method.is_open_ended() && self.state.streams.len() >= self.open_ended_streams_usual() {
            self.end_idle_watch_streams();
        }
        self.front.http().open_grpc_call(method, weight)
            || self.end_idle_watch_streams() && self.front.http().open_grpc_call(method, weight)
    }

    fn open_route(
        &mut self,
        id: StreamId,
        head: &Head<'_>,
        fields: &Fields,
        ends: bool,
    ) -> Option<(Kind, usize, Content)> {
        let route = head.request(fields).map(|(parts, body_bytes)| {
            (
                parts,
                Route {
                    body_bytes,
                    ..Route::default()
                },
            )
        });
        let weight = ROUTE_WEIGHT + fields.list_bytes() / limits::TOKEN_BYTES_PER_CALL;
        match route.filter(|(_, route)| route.has_valid_length(ends)) {
            None => self.reset(id, ErrorCode::Protocol),
            Some(_) if self.front.gate.is_stopping() => self.reset(id, ErrorCode::RefusedStream),
            Some(_) if !self.front.http().open_calls(weight) => self.refuse_route(id),
            Some((parts, route)) => {
                let expects = parts.headers.get(EXPECT);
                if expects.is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"100-continue")) {
                    self.state
                        .session
                        .send_headers(id, &[(b":status", b"100")], false);
                }
                self.state
                    .events
                    .push_back(RouteEvent::Request(id, Box::new(parts)));
                return Some((Kind::Route(route), weight, Content::Other));
            }
        }
        None
    }
}
