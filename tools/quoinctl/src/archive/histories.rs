//! The one rule for which history a command means.
//!
//! 1. Chains with the same id form a *history*. Within it, newer means a higher revision; names and clocks
//!    do not count.
//! 2. To *accept* a history rejects all others, as they are at that moment. The *current* history is the
//!    only one that is not rejected. If there are several, the archive is *undecided*.
//! 3. "Newest" means the current history. A time or a revision means the only history that has it, provided
//!    that this is the followed one or a rejected one. An undo means the history of its server.
//! 4. The archiver *follows* the current history, or the one that was current last.
//! 5. A history is *disputed* if a server has had another hash. Either may be wrong, so nothing of it is
//!    deleted until an operator has accepted a history.
//!
//! Wherever this does not decide, the command fails, and lists the choices.

use super::decision::{Decision, decisions};
use super::listing::{Label, Marker};
use super::parent::Parent;
use super::problems::Problems;
use super::span::{ChainState, Span};
use super::storage::Location;
use crate::error::{CommandError, refusal};
use std::fmt::{self, Display};

/// What a server says about its history.
#[derive(Debug, Clone, Copy)]
pub struct Position {
    /// `None` in the first second of a cluster.
    pub id: Option<u64>,
    /// Only a server that was restored from an archive has it.
    pub parent: Option<Parent>,
    pub cluster_id: u64,
    pub revision: i64,
}

impl Position {
    /// Returns whether two servers may have the same history.
    pub fn agrees_with(&self, other: &Position) -> bool {
        self.cluster_id == other.cluster_id
            && self
                .id
                .zip(other.id)
                .is_none_or(|(ours, theirs)| ours == theirs)
    }

    /// Returns why this server cannot have a history that has reached `archived`, if that is plain.
    pub fn contradiction(&self, archived: &Position) -> Option<String> {
        let (theirs, ours) = (self.cluster_id, archived.cluster_id);
        Some(match self.id.zip(archived.id) {
            _ if ours != 0 && theirs != ours => {
                format!("the server belongs to cluster {theirs:x}, and the archive to {ours:x}")
            }
            Some((theirs, ours)) if theirs != ours => {
                format!("the server has the history {theirs:016x}, and the archive {ours:016x}")
            }
            _ if self.revision < archived.revision => {
                format!(
                    "the server is back at revision {}, and the archive at {}",
                    self.revision, archived.revision
                )
            }
            _ => return None,
        })
    }
}

/// Whether an operator has decided against a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    None,
    /// It was rejected, and has grown since.
    Outdated,
    Rejected,
}

/// Chains with gaps between them, in which a revision always means the same.
#[derive(Debug, Clone)]
pub struct History {
    /// At least one; the oldest first.
    pub chains: Vec<ChainState>,
    verdict: Verdict,
    /// Whether it has a dispute that no operator has settled.
    pub is_disputed: bool,
}

impl History {
    /// Returns the newest chain.
    pub fn newest(&self) -> &ChainState {
        &self.chains[self.chains.len() - 1]
    }

    /// Returns the intervals that can be restored, the oldest first.
    pub fn spans(&self) -> impl DoubleEndedIterator<Item = &Span> {
        self.chains.iter().flat_map(|state| &state.spans)
    }

    /// Returns the interval with the newest state, unless that is lost.
    pub fn open_span(&self) -> Option<&Span> {
        let newest = self.newest();
        // Only the name is left of a chain without any sound segment.
        let may_be_newer =
            |it: &ChainState| it.end.number == 0 && it.chain.sequence > newest.chain.sequence;
        newest
            .open_span()
            .filter(|_| !self.chains.iter().any(may_be_newer))
    }

    /// Returns the label for another chain of this history.
    pub fn label(&self) -> Label {
        Label {
            id: self.chains.iter().find_map(|it| it.label.id),
            ..self.newest().label
        }
    }

    /// Returns how far the history is archived.
    pub fn position(&self) -> Position {
        let end = self.newest().end;
        Position {
            id: self.label().id,
            parent: None,
            cluster_id: end.cluster_id,
            revision: end.revision,
        }
    }

    /// Returns whether an operator has accepted another history instead.
    pub fn is_rejected(&self) -> bool {
        self.verdict == Verdict::Rejected
    }

    /// Like [`History::is_rejected`], and also true if the history has grown since.
    pub fn was_ever_rejected(&self) -> bool {
        self.verdict != Verdict::None
    }

    /// Returns the path of each marker of a dispute, within the archive.
    fn dispute_markers(&self) -> Vec<String> {
        let mut paths = Vec::new();
        for ChainState { chain, .. } in &self.chains {
            let path = |number| format!("{}/{}", chain.name, Marker::Disputed(number).name());
            paths.extend(chain.files().disputes().map(path));
        }
        paths
    }

    /// Returns the chain with this name.
    pub fn chain(&self, name: &str) -> Option<&ChainState> {
        self.chains.iter().find(|it| it.chain.name == name)
    }
}

/// Returns whether two chains belong to one history. `is_merged` says that the archive has the chains of
/// several directories, whose archivers could not compare them.
fn are_related(one: &ChainState, other: &ChainState, is_merged: bool) -> bool {
    let mut orders = [(one, other), (other, one)].into_iter();
    let in_time =
        orders.find(|(earlier, later)| earlier.end.time < later.start().1.min(later.end.time));
    let rise = in_time.map(|(earlier, later)| later.start().0 - earlier.end.revision);
    one.label.branch == other.label.branch
        && match one.label.id.zip(other.label.id) {
            // A data directory that is put back from a copy keeps its id.
            Some((ours, theirs)) => {
                ours == theirs && !(is_merged && rise.is_some_and(i64::is_negative))
            }
            None => {
                one.end.cluster_id == other.end.cluster_id
                    && rise.is_some_and(|it| it > 0 || is_merged && it == 0)
            }
        }
}

/// Returns whether the archive has the chains of several directories.
fn is_merged(chains: &[ChainState]) -> bool {
    let mut pairs = chains.windows(2);
    pairs.any(|pair| pair[0].chain.sequence == pair[1].chain.sequence)
}

/// Returns whether only their oldest snapshots tell which of these chains belong together.
pub fn needs_beginnings(chains: &[ChainState]) -> bool {
    is_merged(chains) || chains.len() > 1 && chains.iter().any(|it| it.label.id.is_none())
}

/// All histories of an archive.
#[derive(Debug, Default)]
pub struct Histories {
    /// In the order of the names of their first chains.
    pub all: Vec<History>,
    /// See [`decisions`].
    pub decisions: Vec<String>,
    decided: Decision,
}

impl Histories {
    /// Groups chains, which are in the order of their names. `names` are those in the archive's
    /// directory.
    pub fn read(
        dir: &Location,
        names: Vec<String>,
        chains: Vec<ChainState>,
        problems: &mut Problems,
    ) -> Result<Histories, CommandError> {
        let decisions = decisions(names);
        let mut found = Histories {
            all: Vec::new(),
            decided: Decision::read(dir, &decisions, problems)?,
            decisions,
        };
        let is_merged = is_merged(&chains);
        for state in chains {
            let fits = |history: &&mut History| {
                history
                    .chains
                    .iter()
                    .all(|it| are_related(it, &state, is_merged))
            };
            match found.all.iter_mut().rfind(fits) {
                Some(history) => history.chains.push(state),
                None => found.all.push(History {
                    chains: vec![state],
                    verdict: Verdict::None,
                    is_disputed: false,
                }),
            }
        }
        for history in &mut found.all {
            let mut disputes = history.dispute_markers().into_iter();
            history.is_disputed = disputes.any(|it| !found.decided.settled.contains(&it));
            let History {
                chains, verdict, ..
            } = history;
            chains.sort_by_key(|it| (it.end.revision, it.end.time));
            let rejected_at = |it: &ChainState| found.decided.rejected.get(&it.chain.name);
            // A merged copy has older chains that the decision does not name.
            if chains
                .last()
                .is_some_and(|it| rejected_at(it) >= Some(&it.end.revision))
            {
                *verdict = Verdict::Rejected;
            } else if chains.iter().any(|it| rejected_at(it).is_some()) {
                *verdict = Verdict::Outdated;
            }
        }
        Ok(found)
    }

    /// Makes the history of a chain the current one, and settles all disputes.
    pub fn accept(&self, dir: &Location, chain: &str) -> Result<(), CommandError> {
        // A copy of the archive may still have chains that were rejected earlier.
        let accepted = self.named(chain)?;
        let mut rejected = self.decided.rejected.clone();
        let chains = self.all.iter().flat_map(|history| &history.chains);
        rejected.extend(chains.map(|it| (it.chain.name.clone(), it.end.revision)));
        rejected.retain(|name, _| accepted.chain(name).is_none());
        let settled = self.all.iter().flat_map(History::dispute_markers).collect();
        Decision { rejected, settled }.write(dir, &self.decisions)
    }

    /// Returns a sentence for each disputed history.
    pub fn disputes(&self) -> impl Iterator<Item = String> {
        self.all.iter().filter(|it| it.is_disputed).map(|history| {
            let chain = &history.newest().chain.name;
            format!("disputed: {chain} and a server had different hashes, and either may be wrong")
        })
    }

    /// Fails if a history is disputed.
    pub fn refuse_disputes(&self) -> Result<(), CommandError> {
        if self.disputes().next().is_none() {
            return Ok(());
        }
        Err(self.choices(
            "the archive and a server had different hashes; find the right state, and accept it with 'quoinctl archive accept'",
        ))
    }

    /// Returns whether a history has the id that a server has.
    pub fn has_id_of(&self, server: &Position) -> bool {
        server.id.is_some() && self.all.iter().any(|it| it.label().id == server.id)
    }

    /// Returns the history of a chain.
    pub fn named(&self, chain: &str) -> Result<&History, CommandError> {
        let found = self
            .all
            .iter()
            .find(|history| history.chain(chain).is_some());
        found.ok_or_else(|| {
            self.choices(format_args!(
                "the archive has no chain '{chain}' that can be restored"
            ))
        })
    }

    /// Returns the current history.
    pub fn current(&self) -> Result<&History, CommandError> {
        match Vec::from_iter(self.all.iter().filter(|it| !it.is_rejected()))[..] {
            [one] => Ok(one),
            _ if self.all.is_empty() => Err(refusal(
                "the archive is empty; 'quoinctl archive run' fills it",
            )),
            [] => Err(self.choices(
                "the accepted history is missing from the archive; accept \
             another with 'quoinctl archive accept'",
            )),
            _ => Err(self.choices(
                "the archive has several histories, for example after a wipe or a restore; \
                 accept the right one with 'quoinctl archive accept'",
            )),
        }
    }

    /// Returns the history of a chain, or without one the current history.
    pub fn chosen(&self, chain: Option<&str>) -> Result<&History, CommandError> {
        match chain {
            Some(chain) => self.named(chain),
            None if self.all.is_empty() => self.current(),
            None => self
                .current()
                .map_err(|error| error.with_step("or add one of these flags to this command")),
        }
    }

    /// Returns the history for which an archiver looks first.
    pub fn followed(&self) -> Option<&History> {
        self.all.iter().min_by_key(|history| history.verdict)
    }

    /// Returns whether this is the [followed](Histories::followed) history.
    pub fn is_followed(&self, history: &History) -> bool {
        self.followed().is_some_and(|it| std::ptr::eq(it, history))
    }

    /// Returns what a time or a revision means, given what each history has for it.
    pub fn only<T>(
        &self,
        wanted: &str,
        mut found: Vec<(&History, T)>,
    ) -> Result<Option<T>, CommandError> {
        let who = match found[..] {
            [(history, _)] if !history.is_rejected() && !self.is_followed(history) => {
                "only an unaccepted history has"
            }
            [] | [_] => return Ok(found.pop().map(|(_, it)| it)),
            _ => "several histories have",
        };
        Err(self.choices(format_args!("{who} {wanted}; specify which one you mean")))
    }

    /// Returns the history of a server.
    pub fn of_server(&self, server: &Position) -> Result<&History, CommandError> {
        let contradiction = |history: &History| server.contradiction(&history.position());
        let mut fitting = Vec::from_iter(self.all.iter().filter(|it| contradiction(it).is_none()));
        if fitting.len() > 1 {
            fitting.retain(|it| !it.is_rejected());
        }
        match (&fitting[..], self.followed().map(contradiction)) {
            ([one], _) => Ok(one),
            (_, None) => self.current(),
            ([], Some(Some(how))) => Err(self.choices(format_args!(
                "--from does not match this server's history: {how}\nif the server was restored \
                 from one of these histories, name it"
            ))),
            _ => Err(self.choices("several histories could match the server; specify one")),
        }
    }

    /// Returns an error that continues with a line for each history.
    pub fn choices(&self, why: impl Display) -> CommandError {
        let lines = self
            .all
            .iter()
            .map(|it| format!("\n  --chain {}  {it}", it.newest().chain.name));
        refusal(format_args!("{why}{}", String::from_iter(lines)))
    }
}

impl Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (revision, time) = self.chains[0].start();
        let end = self.newest().end;
        write!(
            f,
            "{time} to {}  revisions {revision} to {}  cluster {:x}",
            end.time, end.revision, end.cluster_id
        )?;
        self.label()
            .id
            .map_or(Ok(()), |id| write!(f, "  history {id:016x}"))?;
        f.write_str(if self.is_rejected() {
            "  (rejected)"
        } else {
            ""
        })
    }
}
