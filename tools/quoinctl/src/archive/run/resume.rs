//! Begins a session: chooses the server, and the chain that its changes belong to.

use super::continuity::{Continuity, Strictness, check_space, judge};
use super::history_monitor::HistoryMonitor;
use super::observer::Observer;
use super::recorder::Recorder;
use super::retention;
use super::shared::{Archiver, Flag, Shared, log_line};
use crate::archive::catalog::Catalog;
use crate::archive::chain::Chain;
use crate::archive::histories::{History, Position};
use crate::archive::listing::Marker;
use crate::archive::proof;
use crate::archive::segment::Trailer;
use crate::archive::span::Span;
use crate::archive::storage::random;
use crate::commands::changes::History as ServerHistory;
use crate::commands::kv::Interval;
use crate::context::Context;
use crate::error::{CommandError, bad_arguments, refusal};
use crate::remote::{Connection, Remote};
use quoin_transport::sync::lock;
use std::cmp::Reverse;
use std::time::{Duration, Instant};

/// How long a member may be silent if there are others to ask.
const TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long the other endpoints may be away before a minority's history is archived.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the archiver tries to reach a server whose hash has differed, before it continues with
/// another.
const MISMATCHED_SERVER_TIMEOUT: Duration = Duration::from_secs(10);
/// How many intervals to wait for unreadable files at the end of a chain before starting a new one.
const UNREADABLE_INTERVALS: u32 = 60;

/// A server that has responded.
struct Candidate<'c, 'k> {
    server: ServerHistory<'k>,
    position: Position,
    /// Why it does not have the followed history.
    difference: Option<String>,
    /// Where it continues, if the archive has its history.
    start: Option<Start<'c>>,
}

/// Where a session writes.
enum Start<'c> {
    After(&'c Span),
    /// In a new chain, perhaps with a [`Marker::Branch`], and a line for the log.
    New {
        branch: Option<u64>,
        notice: Option<String>,
    },
}

/// Begins one session after the other.
pub struct Resumer<'a, 'o> {
    context: &'a Context<'o>,
    archiver: &'a Archiver<'a>,
    /// The one to ask first is first.
    remotes: Vec<Remote>,
    /// The chain that cannot continue, and the reason.
    ended: Option<(String, String)>,
    /// Since when only a minority of the endpoints has responded, with another history.
    minority_since: Option<Instant>,
    /// Since when a server with another hash has not responded.
    mismatched_server_since: Option<Instant>,
    /// Since when unreadable files have kept a session from beginning.
    unreadable_since: Option<Instant>,
}

impl<'a, 'o> Resumer<'a, 'o> {
    /// Reads the settings of all endpoints.
    pub fn new(context: &'a Context<'o>, archiver: &'a Archiver<'a>) -> Result<Self, CommandError> {
        let remotes = context
            .endpoints
            .iter()
            .map(|it| context.remote(it))
            .collect::<Result<_, _>>()?;
        Ok(Resumer {
            context,
            archiver,
            remotes,
            ended: None,
            minority_since: None,
            mismatched_server_since: None,
            unreadable_since: None,
        })
    }

    /// Records that the chain of the last session cannot continue.
    pub fn end_chain(&mut self, why: String) {
        self.ended = self.archiver.chain().map(|chain| (chain, why));
    }

    /// Connects, and chooses the chain.
    pub fn begin(&mut self) -> Result<(Shared<'a>, Observer), CommandError> {
        let archiver = self.archiver;
        let keys = Interval::prefix(b"");
        // A single server is compared again below, which has the same result.
        let mismatched_server = lock(&archiver.mismatched_server).take();
        if let Some(endpoint) = mismatched_server.filter(|_| self.remotes.len() > 1) {
            let begun = self.begin_branch(&endpoint);
            let since = *self
                .mismatched_server_since
                .get_or_insert_with(Instant::now);
            if begun.is_err() && since.elapsed() < MISMATCHED_SERVER_TIMEOUT {
                *lock(&archiver.mismatched_server) = Some(endpoint);
            } else {
                self.mismatched_server_since = None;
            }
            return begun;
        }
        let catalog = Catalog::newest(&archiver.dir)?;
        let make_space = || {
            let removed = retention::remove_unfinished(&archiver.dir, &catalog);
            archiver.attempt("an unfinished chain was not deleted", removed);
            check_space(&archiver.dir)
        };
        // If unfinished chains are all that shows `probe` a lost cluster, they stay until a server
        // responds.
        let has_history = !catalog.histories.all.is_empty();
        if has_history {
            make_space()?;
        }
        let mut others = Vec::new();
        let (chosen, start) = self.choose(&catalog, &keys, &mut others)?;
        if !has_history {
            make_space()?;
        }
        self.minority_since = None;
        self.unreadable_since = None;
        let followed = catalog.histories.followed().map(History::position);
        // A copy of the followed history may look like it, and differ only in its hash.
        let is_alike = |it: &Candidate<'_, '_>| {
            followed.is_some_and(|ours| it.position.contradiction(&ours).is_none())
        };
        let history_monitor = HistoryMonitor {
            dir: archiver.dir.clone(),
            decisions: catalog.histories.decisions.clone(),
            remotes: self.remotes.clone(),
            archived: chosen.position,
            wanted: followed.filter(|_| {
                chosen.difference.is_some() && !others.iter().chain([&chosen]).any(is_alike)
            }),
            endpoint: chosen.server.connection.remote.endpoint.clone(),
        };
        let (shared, observer) = self.open(chosen.server.connection, chosen.position, start)?;
        history_monitor.start(&shared);
        Ok((shared, observer))
    }

    /// Begins a session that saves the state of a server whose hash has differed. Otherwise another
    /// member would continue the archive, and only one of the two states would be kept.
    fn begin_branch(&self, endpoint: &str) -> Result<(Shared<'a>, Observer), CommandError> {
        let connection = self.context.remote(endpoint)?.connect()?;
        let position = proof::position(&connection)?;
        let start = Start::New {
            branch: Some(random()),
            notice: Some(another_history(
                &format!("{endpoint} has another hash"),
                false,
            )),
        };
        let (mut shared, observer) = self.open(connection, position, start)?;
        shared.ends_with_snapshot = true;
        Ok((shared, observer))
    }

    /// Returns the first server with the followed history, or else one of the majority. The rest are `others`.
    fn choose<'c, 'k>(
        &mut self,
        catalog: &'c Catalog,
        keys: &'k Interval,
        others: &mut Vec<Candidate<'c, 'k>>,
    ) -> Result<(Candidate<'c, 'k>, Start<'c>), CommandError> {
        let mut failure = bad_arguments("no endpoint is given");
        for remote in self.remotes.clone() {
            self.remotes.rotate_left(1);
            // Certificates may have been renewed.
            let connected = self.context.remote(&remote.endpoint)?.connect();
            let (position, connection) =
                match connected.and_then(|it| Ok((settled_position(&it)?, it))) {
                    Ok(found) => found,
                    Err(error) => {
                        failure = if failure.auth_error().is_some() {
                            failure
                        } else {
                            error
                        };
                        continue;
                    }
                };
            let server = ServerHistory::on(self.context, connection, keys);
            let mut candidate = Candidate {
                server,
                position,
                difference: None,
                start: None,
            };
            self.identify(catalog, &mut candidate)?;
            if let Some(how) = &candidate.difference {
                self.archiver.report(format_args!(
                    "warning: {} has another history: {how}",
                    remote.endpoint
                ));
            } else if let Some(start) = candidate.start.take() {
                return Ok((candidate, start));
            }
            others.push(candidate);
        }
        let is_minority = 2 * others.len() <= self.remotes.len();
        if others.is_empty()
            || is_minority
                && self
                    .minority_since
                    .get_or_insert_with(Instant::now)
                    .elapsed()
                    < MAJORITY_TIMEOUT
        {
            return Err(failure);
        }
        let mut chosen = others.remove(majority(others)?);
        let start = chosen
            .start
            .take()
            .unwrap_or_else(|| self.start_new_history(catalog, &chosen));
        Ok((chosen, start))
    }

    /// Returns the start of a chain for a server that continues none of the archived histories.
    fn start_new_history<'c>(&self, catalog: &Catalog, chosen: &Candidate<'_, '_>) -> Start<'c> {
        let may_accept =
            self.archiver.arguments.accept_restores && chosen.position.parent.is_some();
        let notice = chosen
            .difference
            .as_deref()
            .map(|how| another_history(how, may_accept));
        let is_alike = catalog
            .histories
            .all
            .iter()
            .any(|it| it.position().agrees_with(&chosen.position));
        Start::New {
            branch: is_alike.then(random),
            notice,
        }
    }

    /// Finds the history of a server. A gap proves nothing, so of several that it may have, it is the one that
    /// it provably continues, or else the one that was archived last.
    fn identify<'c>(
        &mut self,
        catalog: &'c Catalog,
        candidate: &mut Candidate<'c, '_>,
    ) -> Result<(), CommandError> {
        let histories = &catalog.histories;
        let mut all = Vec::from_iter(&histories.all);
        let mut found = None;
        all.sort_by_key(|it| (it.is_rejected(), Reverse(it.newest().end.time)));
        for history in all {
            match self.start_in(catalog, history, candidate)? {
                Ok(start @ Start::After(_)) => {
                    found = Some((history, start));
                    break;
                }
                Ok(gap) => found = found.or(Some((history, gap))),
                Err(how) if histories.is_followed(history) => candidate.difference = Some(how),
                Err(_) => {}
            }
        }
        if let Some((history, start)) = found {
            candidate.difference = (!histories.is_followed(history))
                .then(|| format!("it continues {}", history.newest().chain.name));
            candidate.start = Some(start);
        }
        Ok(())
    }

    /// Returns how a server continues a history, or why it does not.
    fn start_in<'c>(
        &mut self,
        catalog: &Catalog,
        history: &'c History,
        candidate: &Candidate<'_, '_>,
    ) -> Result<Result<Start<'c>, String>, CommandError> {
        if let Some(how) = candidate.position.contradiction(&history.position()) {
            return Ok(Err(how));
        }
        let why = match self.continuity(catalog, history, candidate) {
            Ok(Continuity::Continues) => {
                let span = history.open_span().expect("it was compared");
                return Ok(Ok(Start::After(span)));
            }
            Ok(Continuity::Differs(how)) => return Ok(Err(how)),
            Ok(Continuity::Gap(why)) => why,
            Err(CommandError::Unreadable(why)) if self.has_waited_for_files() => why,
            Err(error) => return Err(error),
        };
        if history.is_disputed {
            // The server's state must not pass for the newest one of this history.
            return Ok(Err(format!("the hashes differed, and {why}")));
        }
        let notice = Some(format!(
            "the archive has a gap, and a new chain begins: {why}"
        ));
        Ok(Ok(Start::New {
            branch: history.label().branch,
            notice,
        }))
    }

    fn continuity(
        &self,
        catalog: &Catalog,
        history: &History,
        candidate: &Candidate<'_, '_>,
    ) -> Result<Continuity, CommandError> {
        let newest = &history.newest().chain.name;
        if let Some((_, why)) = self.ended.as_ref().filter(|(chain, _)| chain == newest) {
            return Ok(Continuity::Gap(why.clone()));
        }
        if let Some(span) = history.open_span() {
            let strictness = match catalog.histories.disputes().next() {
                Some(_) => Strictness::WholeStore,
                None => Strictness::Usual,
            };
            return judge(&candidate.server, span, strictness);
        }
        let mut unreadable = catalog.problems.unreadable();
        if unreadable.any(|file| history.chain(&file.chain).is_some()) {
            let why = catalog.problems.unreadable_texts().join("; ");
            return Err(CommandError::Unreadable(why));
        }
        let why = "the newest files are damaged or missing";
        Ok(Continuity::Gap(why.to_owned()))
    }

    fn has_waited_for_files(&mut self) -> bool {
        let interval = self.archiver.arguments.interval;
        let since = self.unreadable_since.get_or_insert_with(Instant::now);
        since.elapsed() >= interval.saturating_mul(UNREADABLE_INTERVALS)
    }

    fn open(
        &self,
        server: Connection,
        position: Position,
        start: Start<'_>,
    ) -> Result<(Shared<'a>, Observer), CommandError> {
        let (observer, mark) = Observer::begin(&server)?;
        let dir = &self.archiver.dir;
        let (chain, end, snapshot, branch) = match start {
            // The last archiver may have ended before it could record its snapshot.
            Start::After(span) => (
                span.chain.clone(),
                span.end,
                span.newest_base().number.max(span.end.snapshot),
                None,
            ),
            Start::New { branch, notice } => {
                let end = Trailer {
                    cluster_id: position.cluster_id,
                    revision: mark.revision,
                    ..Trailer::default()
                };
                notice.iter().for_each(log_line);
                (Chain::create(dir)?, end, 0, branch)
            }
        };
        write_markers(&chain, end.number + 1, branch, &position)?;
        log_line(format_args!(
            "archiving {} into {}, after revision {}",
            server.remote.endpoint, chain.dir, end.revision
        ));
        self.archiver.set_chain(&chain);
        let chain = chain.reopen(dir);
        let mut recorder = Recorder::new(
            chain.clone(),
            end,
            self.archiver.arguments.compression.is_on(),
        );
        recorder.add_snapshot(snapshot);
        recorder.add_mark(mark);
        let has_others = self.remotes.len() > 1 && self.context.flags.command_timeout.is_none();
        let shared = Shared {
            archiver: self.archiver,
            timeout: if has_others {
                TIMEOUT
            } else {
                server.remote.timeout
            },
            server,
            chain,
            parent: position.parent,
            recorder: recorder.into(),
            is_downloading: false.into(),
            needs_snapshot: false.into(),
            ends_with_snapshot: false,
            outdated: Flag::default(),
            ended: Flag::default(),
        };
        Ok((shared, observer))
    }
}

/// Writes the markers that a chain needs before it receives the segment `next`.
fn write_markers(
    chain: &Chain,
    next: u64,
    branch: Option<u64>,
    position: &Position,
) -> Result<(), CommandError> {
    let markers = [
        branch.map(Marker::Branch),
        position.id.map(Marker::History),
        (next == 1).then_some(Marker::First(1)),
        (!chain.files().is_timed_from(next)).then_some(Marker::Timed(next)),
    ];
    for marker in markers.into_iter().flatten() {
        chain.mark(marker)?;
    }
    Ok(())
}

/// Asks a server for its history. Fails for a restored cluster that has no id yet: it may have the
/// cluster id of its parent and a higher revision, and would pass for that history after a gap.
fn settled_position(server: &Connection) -> Result<Position, CommandError> {
    let position = proof::position(server)?;
    if position.parent.is_some() && position.id.is_none() {
        return Err(refusal(format_args!(
            "{} was restored, and its leader has not chosen an id for the new history yet",
            server.remote.endpoint
        )));
    }
    Ok(position)
}

/// Returns the line for the log; `may_accept` says that `--accept-restores` applies.
fn another_history(how: &str, may_accept: bool) -> String {
    let next = if may_accept {
        "the archiver decides on it after its first snapshot"
    } else {
        "'quoinctl archive status' fails until you run 'quoinctl archive accept'"
    };
    format!("another history begins: {how}; {next}")
}

/// Returns the first of the servers with which most of them agree.
fn majority(servers: &[Candidate<'_, '_>]) -> Result<usize, CommandError> {
    let agreeing = |one: &Candidate<'_, '_>| {
        servers
            .iter()
            .filter(|it| it.position.agrees_with(&one.position))
            .count()
    };
    servers.iter().position(|it| 2 * agreeing(it) > servers.len()).ok_or_else(|| {
        let line = |Candidate { server, position, .. }: &Candidate<'_, '_>| {
            format!("\n{} has revision {} of cluster {:x}", server.connection.remote.endpoint, position.revision, position.cluster_id)
        };
        let lines = String::from_iter(servers.iter().map(line));
        bad_arguments(format_args!("the servers have different histories; name only the right ones with --endpoints{lines}"))
    })
}
