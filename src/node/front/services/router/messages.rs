//! The messages from and to the replica and the worker.

use super::Router;
use crate::connections::clients::Clients;
use crate::connections::response_streams::slice_job::ReadSlice;
use crate::services::output::FrontOutput;
use crate::services::replies;
use crate::services::watches::WatchState;
use quoin_node_base::messages::{FrontInput, FrontMessage};
use quoin_storage::tree::Reader;

impl Router {
    /// Passes on a message. The front itself handles those that concern no service.
    pub fn step(&mut self, input: FrontInput, clients: &mut Clients, reader: &Reader) {
        let (now_ns, pending) = (clients.shared.now_ns(), &mut self.pending);
        match input {
            FrontInput::Replies(mut received) => {
                let workflows = self.locks.workflows();
                for reply in pending.receive(&mut received, now_ns) {
                    replies::reply(pending, workflows, reply, &received, clients, reader);
                }
            }
            // The end of the turn serves these reads, in `Router::resume`.
            FrontInput::ReadReady { token, ok } => pending.end_barrier(token, ok, clients),
            FrontInput::Leases(responses) => self
                .store
                .answer_leases(responses, clients, pending, reader),
            FrontInput::RaftStatus(status) => {
                pending.set_local_reads(status.local_reads);
                self.cluster.set_raft_status(status, clients);
            }
            FrontInput::MembersChanged(waiter, result) => self
                .cluster
                .member()
                .answer_change(waiter, result, clients, pending, reader),
            // The end of the turn delivers the events, in `Router::deliver_events`.
            FrontInput::Published => self.watches.root_published(now_ns),
            FrontInput::PurgeHeld => self.store.streams().start_snapshots(clients),
            FrontInput::Defragmented { call, result } => self
                .cluster
                .end_defragmentations(call, result, clients, pending, reader),
            FrontInput::Stats {
                total_bytes,
                commit_index,
            } => self.cluster.set_stats(total_bytes, commit_index),
            FrontInput::PagesLoaded(is_read) => {
                clients.shared.loading.end_load(is_read, now_ns);
                self.store
                    .streams()
                    .pages_loaded(&mut clients.shared.scheduler, now_ns);
                self.watches.pages_loaded();
            }
            FrontInput::Password(result) => self.auth.end_job(clients, pending, reader, result),
            FrontInput::AuditPage(found) => {
                clients.shared.refresh_header(reader);
                self.audit_searches.end(clients, pending, *found);
            }
            FrontInput::Time { .. }
            | FrontInput::WindowOpened
            | FrontInput::Tick
            | FrontInput::Stop => unreachable!("the front handles it"),
        }
    }

    /// Lets other threads read slices of long ranges from this time on.
    pub fn lend_slices_from(&mut self, at_ns: u64) {
        self.store.streams().jobs().allow_from(at_ns);
    }

    /// Takes the result of a slice that another thread has read.
    pub fn end_slice(&mut self, slice: ReadSlice, clients: &mut Clients) {
        self.store.streams().end_job(clients, slice);
        self.reads().park_evicted(clients);
    }

    /// Returns the next message for the replica.
    pub fn take_message(&mut self) -> Option<FrontMessage> {
        let front = self.pending.front;
        if let Some(bytes) = self.pending.take_received_bytes() {
            return Some(FrontMessage::ResponsesReceived { front, bytes });
        }
        if let Some(batch) = self.pending.take_batch() {
            return Some(FrontMessage::Propose(batch));
        }
        if let Some(waiters) = self.pending.take_withdrawn() {
            return Some(FrontMessage::Withdraw { front, waiters });
        }
        if let Some(message) = self.store.take_lease_requests() {
            return Some(message);
        }
        if let Some(token) = self.pending.begin_barrier() {
            return Some(FrontMessage::ReadBarrier { front, token });
        }
        if let Some(message) = self.cluster.take_message(front) {
            return Some(message);
        }
        if self.store.writes().quota.take_purge_request() {
            return Some(FrontMessage::WritesNeedPurge);
        }
        let of_watches = self.watches.matcher().chunked_reads();
        if let Some(message) = self.store.streams().take_message(front, of_watches) {
            return Some(message);
        }
        if let Some(WatchState { on, seen }) = self.watches.take_state() {
            return Some(FrontMessage::WatchState { front, on, seen });
        }
        self.watches.take_filter(front)
    }

    /// Adds the work for other threads to `out`.
    pub fn begin_jobs(
        &mut self,
        clients: &mut Clients,
        reader: &Reader,
        out: &mut Vec<FrontOutput>,
    ) {
        if let Some(job) = self.auth.begin_job(clients, &mut self.pending, reader) {
            let (job, waiting) = (Box::new(job), self.auth.waiting());
            out.push(FrontOutput::Password { job, waiting });
        }
        if let Some(query) = self.audit_searches.begin() {
            out.push(FrontOutput::AuditSearch(Box::new(query)));
        }
        if let Some(pages) = clients.shared.loading.begin_load() {
            out.push(FrontOutput::LoadPages(pages));
        }
        out.extend(
            self.store
                .streams()
                .jobs()
                .take_new()
                .map(FrontOutput::Slice),
        );
    }

    /// Adds the latencies that this turn has measured to `out`.
    pub fn report(&mut self, out: &mut Vec<FrontOutput>) {
        out.extend(
            self.watches
                .take_delivered_since()
                .map(FrontOutput::Delivered),
        );
        out.extend(
            self.pending
                .take_write_waits_ns()
                .map(FrontOutput::WriteWaited),
        );
    }
}
