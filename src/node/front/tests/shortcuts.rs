//! Functions for tests: they call a front with the id of a connection, pass it single messages, and
//! run single steps of a turn.

use super::*;
use crate::access::login::passwords::PasswordJob;
use crate::services::watches::WatchState;
use crate::{CallResponses, Credentials, SliceJob};
use quoin_etcd::Method;
use quoin_storage::page::PageRange;
use std::net::IpAddr;

/// Calls a method on what `$part` makes of a [`FrontConnection`](crate::FrontConnection), if the connection exists.
macro_rules! by_id {
    (|$it:ident| $part:expr; $($name:ident($($argument:ident: $kind:ty),*) -> $result:ty;)*) => {
        impl Front {
            $(pub(super) fn $name(&mut self, id: ConnectionId, $($argument: $kind),*) -> $result {
                let mut connection = self.connection(id);
                connection.as_mut().map_or_else(Default::default, |$it| $part.$name($($argument),*))
            })*
        }
    };
}

/// Removes the outputs of one kind from a list, and yields their contents.
macro_rules! take {
    ($outputs:expr, $kind:ident) => {
        $outputs
            .extract_if(.., |output| matches!(output, FrontOutput::$kind(_)))
            .map(|output| match output {
                FrontOutput::$kind(content) => content,
                _ => unreachable!(),
            })
    };
}

/// The jobs of earlier turns, and those that the next turn would begin.
impl Bench {
    fn begin_jobs(&mut self) {
        let Front {
            router,
            clients,
            reader,
            ..
        } = &mut self.front;
        router.begin_jobs(clients, reader, &mut self.outputs);
    }

    pub(super) fn begin_load(&mut self) -> Option<Vec<PageRange>> {
        self.begin_jobs();
        take!(self.outputs, LoadPages).next()
    }

    pub(super) fn begin_password(&mut self) -> Option<Box<PasswordJob>> {
        self.begin_jobs();
        let is_password = |output: &mut _| matches!(output, FrontOutput::Password { .. });
        match self.outputs.extract_if(.., is_password).next()? {
            FrontOutput::Password { job, .. } => Some(job),
            _ => unreachable!(),
        }
    }

    pub(super) fn begin_slices(&mut self) -> Vec<SliceJob> {
        self.begin_jobs();
        take!(self.outputs, Slice).collect()
    }
}

by_id! {
    |connection| connection;
    received(bytes: &[u8]) -> ();
    input_ended() -> ();
    sent(count: usize) -> ();
    can_read() -> bool;
    take_preamble() -> Vec<u8>;
    has_leader() -> bool;
}

by_id! {
    |connection| connection.http();
    require_leader() -> ();
    take_leader_loss() -> bool;
    open_calls(weight: usize) -> bool;
    close_calls(count: usize) -> ();
    charge_input(grown: usize, shrunk: usize) -> bool;
    set_partial_since(since_ns: Option<u64>) -> ();
    can_accept_call() -> bool;
    continue_response(stream: u64) -> ();
    end_call(stream: u64) -> ();
    take_responses() -> CallResponses;
    set_stalled(stream: u64, stalled: bool) -> ();
    replace_taken(taken: crate::connections::output::Taken) -> ();
}

impl Front {
    /// Makes a call without a token.
    pub(super) fn call(
        &mut self,
        id: ConnectionId,
        stream: u64,
        method: Method,
        message: &[u8],
        now_ns: u64,
    ) -> usize {
        self.at(now_ns).connection(id).map_or(0, |mut connection| {
            connection
                .http()
                .call(Credentials::Certificate, stream, method, message)
        })
    }

    pub(super) fn has_responses(&mut self, id: ConnectionId) -> bool {
        let client = self.clients.get(id);
        client.is_some_and(|client| client.connection.output.has_responses())
    }

    pub(super) fn connect_http(
        &mut self,
        peer: Option<IpAddr>,
        now_ns: u64,
    ) -> Option<ConnectionId> {
        let id = self.at(now_ns).connect(peer)?;
        self.connection(id)?.require_http1();
        Some(id)
    }

    pub(super) fn output(&mut self, id: ConnectionId) -> Vec<u8> {
        self.connection(id).unwrap().output().to_vec()
    }

    pub(super) fn socket_action(&mut self, id: ConnectionId) -> SocketAction {
        let connection = self.connection(id);
        connection.map_or(SocketAction::Close, |connection| connection.socket_action())
    }

    /// Begins a turn and runs a quantum, even if the scheduler would first let responses leave.
    pub(super) fn run_quantum(&mut self, now_ns: u64) {
        self.at(now_ns).begin_turn();
        if !self.deliver_and_run_quantum() {
            self.deliver_and_run_quantum();
        }
    }

    pub(super) fn deliver_events(&mut self, now_ns: u64) {
        self.at(now_ns);
        self.deliver_to_watches(limits::LONG_QUANTUM);
    }

    pub(super) fn take_changed(&mut self) -> Vec<ConnectionId> {
        let mut changed = Vec::new();
        self.clients.take_changed(|id| changed.push(id));
        changed
    }

    pub(super) fn take_notices(&mut self) -> Vec<Notice> {
        self.clients.shared.take_notices().collect()
    }

    /// Returns the number of unanswered requests, and the bytes of unread responses.
    pub(super) fn waiting(&self) -> (usize, usize) {
        (
            self.router.pending().len(),
            self.clients.shared.budgets.used().output_bytes,
        )
    }

    pub(super) fn take_batch(&mut self) -> Option<EncodedBatch> {
        self.router.pending_mut().take_batch()
    }

    pub(super) fn take_barrier(&mut self) -> Option<u64> {
        self.router.pending_mut().begin_barrier()
    }

    pub(super) fn take_received_bytes(&mut self) -> Option<usize> {
        self.router.pending_mut().take_received_bytes()
    }

    pub(super) fn take_purge_hold(&mut self) -> Option<bool> {
        self.router.store_mut().streams().take_purge_hold()
    }

    pub(super) fn take_oldest_read(&mut self) -> Option<Option<i64>> {
        let of_watches = self.router.watches().matcher().chunked_reads().next();
        let revisions = self.router.store_mut().streams().revisions();
        revisions.take_oldest_with(of_watches)
    }

    pub(super) fn take_watch_state(&mut self) -> Option<WatchState> {
        self.router.watches_mut().take_state()
    }

    pub(super) fn take_delivered_since(&mut self) -> Option<u64> {
        self.router.watches_mut().take_delivered_since()
    }
}
