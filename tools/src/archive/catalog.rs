//! What a whole archive can restore, and what it lacks.

use super::chain::Chain;
use super::histories::{Histories, History};
use super::place::Place;
use super::problems::{FileId, Problems};
use super::span::{Base, ChainState, Markers, Span};
use super::time::Time;
use crate::error::{CommandError, refusal};
use std::fmt::{self, Display};

/// The prefix of an empty file whose name goes on with the time of the archiver's last check.
pub const CHECKED: &str = "checked-";
/// How often an archive is read while its problems keep changing.
const ATTEMPTS: usize = 5;

/// Returns the time of the last check, from the names in an archive's folder.
pub fn last_check(names: &[String]) -> Time {
    let times = names
        .iter()
        .filter_map(|name| name.strip_prefix(CHECKED)?.parse().ok());
    Time(times.max().unwrap_or(0))
}

/// The contents of an archive.
#[derive(Debug, Default)]
pub struct Catalog {
    pub histories: Histories,
    /// The chains that are [empty](ChainState::is_empty).
    pub empty: Vec<Chain>,
    pub problems: Problems,
    /// The highest revision that any chain has seen.
    pub highest: i64,
    /// Says so if the last chain cannot be restored yet.
    pub unfinished: Option<String>,
    pub checked: Time,
}

impl Catalog {
    /// Reads the catalog of an archive.
    pub fn read(dir: &Place) -> Result<Catalog, CommandError> {
        Catalog::settled(dir, &Problems::default(), Markers::Trusted)
    }

    /// Like [`Catalog::read`], for a caller that reads the files itself, and has found these damaged.
    pub fn without(dir: &Place, damaged: &Problems) -> Result<Catalog, CommandError> {
        Catalog::settled(dir, damaged, Markers::Ignored)
    }

    /// Reads until the problems repeat: an archiver may add, merge or delete files while they are listed.
    fn settled(dir: &Place, damaged: &Problems, markers: Markers) -> Result<Catalog, CommandError> {
        let mut seen = damaged.clone();
        for _ in 1..ATTEMPTS {
            match Catalog::once(dir, damaged.clone(), markers) {
                Ok(catalog) if catalog.problems != seen && catalog.problems != *damaged => {
                    seen = catalog.problems
                }
                Err(CommandError::Failed(_)) => {}
                read => return read,
            }
        }
        Catalog::once(dir, damaged.clone(), markers)
    }

    fn once(dir: &Place, problems: Problems, markers: Markers) -> Result<Catalog, CommandError> {
        let names = dir.names()?;
        let chains = Chain::among(dir, names.clone());
        let mut catalog = Catalog {
            problems,
            checked: last_check(&names),
            ..Catalog::default()
        };
        catalog
            .problems
            .0
            .retain(|id, _| chains.iter().any(|it| it.name == id.chain));
        let (mut states, mut next) = (Vec::new(), 0);
        for chain in chains {
            if !states.is_empty() && next < chain.sequence {
                let chain = format!("chain-{next:04}-*");
                let text = format!("{} is missing", dir.join(&chain));
                catalog.problems.0.insert(
                    FileId {
                        chain,
                        number: 0,
                        extension: "",
                    },
                    text,
                );
            }
            next = chain.sequence.saturating_add(1);
            let state = ChainState::read(chain, &mut catalog.problems, markers)?;
            let (name, revision) = (&state.chain.name, state.end.revision);
            catalog.highest = catalog.highest.max(state.highest);
            catalog.unfinished = (state.is_empty() && revision > 0).then(|| {
                format!("{name} has reached revision {revision}, but has no snapshot yet")
            });
            match state.is_empty() {
                true => catalog.empty.push(state.chain),
                false => states.push(state),
            }
        }
        catalog.histories = Histories::read(dir, names, states)?;
        Ok(catalog)
    }

    /// Returns the intervals of all histories.
    pub fn spans(&self) -> impl DoubleEndedIterator<Item = &Span> {
        self.histories.all.iter().flat_map(History::spans)
    }

    /// Prints what the archive lacks, for a command that goes on without it.
    pub fn warn(&self) {
        for problem in self
            .problems
            .texts()
            .into_iter()
            .chain(self.unfinished.as_deref())
        {
            eprintln!("Warning: {problem}");
        }
    }

    /// Returns an error that goes on with what can be restored.
    pub fn refusal(&self, why: impl Display) -> CommandError {
        refusal(format_args!("{why}\n{self}"))
    }
}

impl Display for Catalog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.spans().next() {
            None => "nothing can be restored",
            Some(_) => "these intervals can be restored:",
        })?;
        for (number, history) in self.histories.all.iter().enumerate() {
            for (at, Span { chain, bases, end }) in history.spans().enumerate() {
                f.write_str(match (number, at) {
                    (0, 0) => "",
                    (_, 0) => "\n  (another history)",
                    _ if history.chains.iter().all(|it| it.label.id.is_some()) => "\n  (a gap)",
                    _ => "\n  (a gap, or another history)",
                })?;
                let (name, Base { revision, time, .. }) = (&chain.name, bases[0]);
                write!(
                    f,
                    "\n  {name}  {time} to {}  revisions {revision} to {}",
                    end.time, end.revision
                )?;
                f.write_str(if history.is_rejected() {
                    "  (rejected)"
                } else {
                    ""
                })?;
            }
        }
        self.unfinished
            .iter()
            .try_for_each(|text| write!(f, "\n{text}"))?;
        self.problems
            .texts()
            .iter()
            .try_for_each(|problem| write!(f, "\ndamaged: {problem}"))
    }
}
