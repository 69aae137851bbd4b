//! The calls that search the audit log. A helper thread reads the files, for one call of a front at a time.

use crate::connections::clients::{Client, Clients};
use crate::connections::respond;
use crate::waiting::pending::Pending;
use crate::waiting::waiter::{RequestInfo, Waiter};
use quoin_etcd::{Code, Status, put_response};
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api;
use quoin_state::audit::{Page, Query};
use std::collections::VecDeque;

/// The searches that may wait in a front.
const AUDIT_SEARCHES_WAITING: usize = 16;
/// How long a search may wait and run.
const AUDIT_SEARCH_MS: u64 = 60_000;

/// The searches of a front.
#[derive(Debug, Default)]
pub struct AuditSearches {
    waiting: VecDeque<(WaiterId, Query)>,
    running: Option<WaiterId>,
}

impl AuditSearches {
    /// Serves a call that has been permitted.
    pub fn add(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        info: &RequestInfo<'_>,
        query: &Query,
    ) -> Result<(), api::Error> {
        if client.shared.audit.is_none() {
            let text =
                "quoin: this member has no audit log; ask one that was started with --audit-log";
            let status = Status::new(Code::FailedPrecondition, text);
            client.close_call(info.number, Some(status));
            return Ok(());
        }
        if self.waiting.len() >= AUDIT_SEARCHES_WAITING {
            return Err(api::Error::TooManyRequests);
        }
        let deadline_ns = client.shared.now_ns() + AUDIT_SEARCH_MS * 1_000_000;
        let waiter = pending.add(client, Waiter::new(client, info), deadline_ns)?;
        self.waiting.push_back((waiter, query.clone()));
        Ok(())
    }

    /// Returns the next work for the helper thread, if that has none from this front.
    pub fn begin(&mut self) -> Option<Query> {
        if self.running.is_some() {
            return None;
        }
        let (waiter, query) = self.waiting.pop_front()?;
        self.running = Some(waiter);
        Some(query)
    }

    /// Answers the call for which the helper thread has worked.
    pub fn end(
        &mut self,
        clients: &mut Clients,
        pending: &mut Pending,
        found: Result<Page, String>,
    ) {
        let waiter = self.running.take().expect("a result follows a search");
        let Some((waiter, mut client)) = pending.complete(clients, waiter) else {
            return;
        };
        let header = client.shared.header;
        let number = waiter.request;
        match found {
            Ok(page) if !client.can_send(page.lines.len()) => {
                client.refuse(number, api::Error::TooManyRequests);
            }
            Ok(page) => client.write(|connection| {
                put_response(connection.output.buffer(), Some(&header), |out| {
                    page.encode(out)
                });
                respond::finish(connection, number, None);
            }),
            Err(why) => client.close_call(number, Some(Status::new(Code::Internal, why))),
        }
    }
}
