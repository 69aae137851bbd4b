//! Asks the members for their reports, and answers their questions.
//!
//! Each question has its own connection and thread, so a dead member delays no other answer. Failures
//! are not logged: the connections for messages have the same ones, and log them.

use super::connection::{read_opening, send_opening};
use super::failure::PeerFailure;
use super::introduction::connect;
use super::link_monitor::LinkMonitor;
use super::local::LocalMember;
use super::own_report::OwnReport;
use super::process::Process;
use super::stream::PeerStream;
use crate::runtime::machine::cores::ThreadRole;
use crate::runtime::machine::spawn::start_thread;
use crate::runtime::observability::reports::{ROUND, Reports};
use quoin_etcd::ids::MemberId;
use quoin_replica::peer::frame::Hello;
use quoin_replica::peer::member_frame::{Opening, Purpose};
use quoin_replica::peer::report::Report;
use quoin_transport::sync::lock;
use std::sync::Arc;
use std::time::Instant;

pub struct Reporter {
    pub local: Arc<LocalMember>,
    pub process: Arc<Process>,
    pub own: OwnReport,
}

impl Reporter {
    fn reports(&self) -> &Reports {
        &self.process.metrics.reports
    }

    /// Begins the rounds, for the life of the process.
    pub fn run(self: Arc<Self>, mut monitor: LinkMonitor) {
        loop {
            let is_requested = self.reports().wait_for_request(ROUND);
            monitor.review(&self.local, &self.process.metrics);
            if !is_requested && !self.sends_own() {
                continue;
            }
            let roster = self.local.roster();
            let members = Vec::from_iter(roster.members.iter().map(|member| member.id.0));
            for member in self.reports().begin_round(&members) {
                let reporter = Arc::clone(&self);
                let ask = move || {
                    reporter
                        .reports()
                        .finish(member, reporter.ask(MemberId(member)))
                };
                if start_thread("quoin-question", ThreadRole::Other, ask).is_err() {
                    self.reports().finish(member, None);
                }
            }
        }
    }

    /// Returns whether this member sends its report without being asked. Without a store it accepts no
    /// connections, so the others could not show the progress of its snapshot. With a fault in its
    /// connectivity, they may be unable to dial it.
    fn sends_own(&self) -> bool {
        let is_fetching =
            self.own.missing_store.is_some() && lock(&self.reports().transfer).is_some();
        is_fetching || lock(&self.reports().connectivity).has_fault()
    }

    fn ask(&self, member: MemberId) -> Option<Report> {
        if member == self.local.id {
            return self.own.measure(&self.process);
        }
        let urls = self.local.urls_of(self.local.roster().member(member)?);
        let opened = connect(&urls, &self.local, member).ok()?;
        let sends_own = self.sends_own();
        let stream = opened.state(&self.local, Purpose::Report(sends_own)).ok()?;
        if sends_own {
            self.send(&stream, &self.local.hello(member))?;
        }
        self.receive(&stream).ok()
    }

    /// Answers the member to which this one has sent `hello`. If `has_own`, its report comes first.
    pub fn answer(&self, stream: &PeerStream, hello: &Hello, has_own: bool) {
        if has_own {
            let Ok(report) = self.receive(stream) else {
                return;
            };
            // Only the reports of known members are stored. Otherwise each unknown id would add a
            // report, without a bound.
            if self.local.roster().member(hello.to).is_some() {
                self.reports().insert(hello.to.0, report);
            }
        }
        self.send(stream, hello);
    }

    fn send(&self, stream: &PeerStream, hello: &Hello) -> Option<()> {
        let report = Box::new(self.own.measure(&self.process)?);
        send_opening(stream, hello, &Opening::Report(report)).ok()
    }

    fn receive(&self, stream: &PeerStream) -> Result<Report, PeerFailure> {
        match read_opening(stream, Instant::now() + self.local.limits.introduction)? {
            Opening::Report(report) => Ok(*report),
            _ => Err(PeerFailure::Unexpected),
        }
    }
}
