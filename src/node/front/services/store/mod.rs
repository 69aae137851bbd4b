//! Serves the requests for keys and leases: `reads` from the newest root, `writes` and `leases` through the replica.

mod leases;
pub mod quota;
pub mod read_revisions;
pub mod reads;
pub mod response_size;
pub mod sessions;
pub mod snapshots;
pub mod streams;
pub mod writes;

use crate::config::FrontConfig;
use crate::connections::clients::{Client, Clients};
use crate::connections::read_call::ReadCall;
use crate::flow_control::turn::TurnContext;
use crate::metrics::counts::CompressionCounts;
use crate::requests::operation::StoreCall;
use crate::requests::parked::{Parked, Reason};
use crate::waiting::pending::Pending;
use crate::waiting::waiter::{RequestInfo, Waiter};
use leases::LeaseCalls;
use quoin_etcd::range_chunks::range_stream_error;
use quoin_node_base::messages::{FrontMessage, LeaseResponses};
use quoin_protocol::api::{self, Request};
use quoin_state::apply;
use quoin_storage::tree::Reader;
use reads::attempts::Reads;
use reads::ranges::Ranges;
use streams::ResponseStreams;
use writes::Writes;

/// The services for keys and leases.
pub struct Store {
    ranges: Ranges,
    streams: ResponseStreams,
    writes: Writes,
    leases: LeaseCalls,
}

impl Store {
    pub fn new(config: &FrontConfig) -> Store {
        Store {
            ranges: Ranges::default(),
            streams: ResponseStreams::default(),
            writes: Writes::new(config),
            leases: LeaseCalls::new(config.front),
        }
    }

    /// Returns what serves reads, which may have to wait in `pending`.
    #[inline]
    pub fn reads<'f>(&'f mut self, pending: &'f mut Pending) -> Reads<'f> {
        Reads::new(&mut self.ranges, &mut self.streams, pending)
    }

    /// Returns the responses that take more than one turn.
    pub fn streams(&mut self) -> &mut ResponseStreams {
        &mut self.streams
    }

    #[inline]
    pub fn writes(&mut self) -> &mut Writes {
        &mut self.writes
    }

    /// Passes on a read, a write or a question about leases. Runs of gets and puts do not come here: the gate
    /// passes them on itself.
    pub fn serve(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        info: &RequestInfo<'_>,
        call: &StoreCall<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let request = &call.request;
        let number = info.number;

        match request {
            Request::Range(range) => {
                if call.streamed
                    && let Some(status) = range_stream_error(range)
                {
                    client.close_call(number, Some(status));
                    return Ok(());
                }
                self.reads(pending)
                    .dispatch(client, info, call, range.serializable, turn)
            }
            Request::Txn(txn) if apply::is_read_only(txn) => {
                self.reads(pending)
                    .dispatch(client, info, call, apply::is_serializable(txn), turn)
            }
            Request::LeaseGrant(grant) => {
                let request = Request::LeaseGrant(self.writes.complete_grant(grant));
                let info = RequestInfo {
                    body: None,
                    ..*info
                };
                self.writes.submit(client, pending, &info, &request, turn)
            }
            Request::LeaseKeepAlive(_) | Request::LeaseTimeToLive(_) | Request::Leases => {
                let waiter = Waiter::new(client, info);
                let deadline_ns = info.deadline_ns(
                    request,
                    client.shared.request_limit_ns,
                    client.shared.now_ns(),
                );
                self.leases
                    .queue(client, pending, waiter, request, deadline_ns)
            }
            Request::ClaimWait(_) => unreachable!("the router passes it to its own service"),
            Request::Put(_)
            | Request::Add(_)
            | Request::Append(_)
            | Request::Claim(_)
            | Request::DeleteRange(_)
            | Request::Txn(_)
            | Request::Compact(_)
            | Request::LeaseRevoke(_)
            | Request::LeaseExpire(_)
            | Request::LeaseCheckpoint(_)
            | Request::Alarm(_)
            | Request::PublishMember(_) => self.writes.submit(client, pending, info, request, turn),
        }
    }

    /// Continues a read of keys or leases that was parked.
    #[inline]
    pub fn resume_read(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        mut call: ReadCall,
        request: &Request<'_>,
        parked: &Parked,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        if let Request::Leases | Request::LeaseTimeToLive(_) = request {
            let waiter = call.waiter(client, parked.body.len());
            let deadline_ns = call
                .deadline_ns()
                .min(client.shared.now_ns() + client.shared.request_limit_ns);
            return self
                .leases
                .queue(client, pending, waiter, request, deadline_ns);
        }
        if let Reason::Pages(pages) = parked.reason {
            call.pages = pages;
        }
        self.reads(pending).read(client, call, request, turn)
    }

    /// Passes the replica's responses about leases on to the clients.
    pub fn answer_leases(
        &mut self,
        responses: LeaseResponses,
        clients: &mut Clients,
        pending: &mut Pending,
        reader: &Reader,
    ) {
        self.leases
            .answer(responses, clients, pending, &mut self.streams, reader);
    }

    /// Returns the lease requests that the replica has yet to receive.
    pub fn take_lease_requests(&mut self) -> Option<FrontMessage> {
        self.leases.take().map(FrontMessage::Leases)
    }

    pub fn has_work(&self) -> bool {
        self.leases.has_work() || self.streams.has_work()
    }

    /// Returns whether a long response is incomplete.
    pub fn has_streams(&self) -> bool {
        !self.streams.is_empty()
    }

    /// Returns how much the compression of values has saved.
    pub fn compression(&self) -> CompressionCounts {
        self.writes.compression()
    }

    /// Measures the store for the quota, and forgets what old reads have left.
    pub fn tick(&mut self, reader: &Reader, now_ns: u64) {
        self.writes.quota.measure_store(reader);
        self.ranges.tick(now_ns);
        self.streams.tick(reader);
    }
}
