//! Prints what `recover` has found, and its advice.

use super::{Member, Message, Printable, Printer, Table, Value, text_list};
use crate::diagnosis::Presence;
use crate::go_text::quote;
use quoin_etcd::ids::HistoryId;
use std::collections::BTreeSet;
use std::io;

/// A server that responds.
#[derive(Debug, Clone, Default)]
pub struct Survivor {
    pub endpoint: String,
    pub cluster: u64,
    pub member: Member,
    /// The term and the index of the last entry of its log; a larger pair is newer.
    pub log_end: (u64, u64),
    /// Whether the server does not report that entry, so that `log_end` is its current term and its
    /// commit index.
    pub is_estimate: bool,
    /// The last entry that its `revision` and its `keys` include.
    pub applied_index: u64,
    pub revision: i64,
    /// Whether it has data; otherwise it waits for a snapshot.
    pub has_store: bool,
    /// Whether it has a leader and serves a linearizable read.
    pub serves: bool,
    /// The members that it knows; empty if it does not say.
    pub members: Vec<Member>,
    /// Whether it has `--initial-cluster-state=auto`.
    pub manages_itself: bool,
    /// For what it waits, in its own words; empty if it does not wait.
    pub waits_for: String,
    /// The kind of that wait, as its metrics name it.
    pub wait_reason: String,
    /// The history of its store, if it manages itself.
    pub history: Option<HistoryId>,
    /// The number of keys in its store.
    pub keys: u64,
    /// Whether it runs the store of another server.
    pub is_misplaced: bool,
    /// The ids of the members to which it has had no connection for a while.
    pub unreachable: Vec<u64>,
    /// The faults between members that it knows.
    pub link_warnings: BTreeSet<String>,
}

impl Survivor {
    /// Returns whether the server belongs to a cluster. One that manages itself may wait outside of any, even
    /// with a store.
    pub fn is_member(&self) -> bool {
        self.cluster != 0 && !["not-wanted", "copy"].contains(&self.wait_reason.as_str())
    }

    /// Returns whether its store was restored under other addresses than those of its `members`.
    pub fn has_moved(&self) -> bool {
        self.wait_reason == "moved"
    }

    /// Returns whether the server can be part of a quorum.
    pub fn can_vote(&self) -> bool {
        self.has_store && !["fenced", "owner", "moved"].contains(&self.wait_reason.as_str())
    }

    /// Returns the id of its history, unless the cluster has yet to choose one, and its own id stands in.
    pub fn chosen_history(&self) -> Option<HistoryId> {
        self.history.filter(|history| history.get() != self.cluster)
    }

    /// Returns whether the server runs as this member.
    pub fn is(&self, member: &Member) -> bool {
        self.is_member() && self.member.id == member.id
    }
}

/// A member or an endpoint that does not respond.
#[derive(Debug, Clone)]
pub struct Silent {
    /// Empty if the member has no client URLs.
    pub endpoint: String,
    /// `None` if no known member has this endpoint.
    pub member: Option<Member>,
    pub presence: Presence,
    pub error: String,
}

impl Silent {
    /// Returns how messages name the member, or else the endpoint.
    pub fn label(&self) -> String {
        let member = self.member.as_ref();
        member.map_or_else(|| self.endpoint.clone(), Member::label)
    }
}

/// The state of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Serves,
    QuorumResponds,
    DifferentClusters,
    NoSurvivor,
    /// A server runs that could not be asked, so any advice could be wrong.
    NotCompared,
    QuorumLost,
}

/// One thing that the operator must do.
#[derive(Debug)]
pub struct Step {
    pub text: String,
    pub commands: Vec<String>,
}

/// The result of `recover`.
#[derive(Debug)]
pub struct Recovery {
    pub survivors: Vec<Survivor>,
    pub silent: Vec<Silent>,
    pub verdict: Verdict,
    /// The verdict in words.
    pub summary: String,
    /// The member with which the cluster should continue.
    pub chosen: Option<u64>,
    pub warnings: Vec<String>,
    pub steps: Vec<Step>,
}

impl Verdict {
    /// Returns the name for scripts.
    fn name(self) -> &'static str {
        match self {
            Verdict::Serves => "serves",
            Verdict::QuorumResponds => "majority-answers",
            Verdict::DifferentClusters => "different-clusters",
            Verdict::NoSurvivor => "no-survivor",
            Verdict::NotCompared => "not-compared",
            Verdict::QuorumLost => "majority-lost",
        }
    }
}

fn id(id: u64, hex: bool) -> Value {
    if hex {
        Value::Text(format!("{id:x}"))
    } else {
        Value::Uint(id)
    }
}

fn message(endpoint: &str, member: Option<&Member>, hex: bool) -> Message {
    let message = Message::default().json_field("endpoint", Value::Text(endpoint.to_owned()));
    match member {
        None => message,
        Some(member) => message
            .json_field("ID", id(member.id, hex))
            .json_field("name", Value::Text(member.name.clone()))
            .json_field("isLearner", Value::Bool(member.is_learner)),
    }
}

fn row(endpoint: &str, member: Option<&Member>, state: &str, rest: [String; 4]) -> Vec<String> {
    let known = member.map(|member| {
        let role = if member.is_learner {
            "learner"
        } else {
            "voter"
        };
        [
            member.name.clone(),
            format!("{:x}", member.id),
            role.to_owned(),
        ]
    });
    let found = [endpoint.to_owned(), state.to_owned()];
    [&known.unwrap_or_default()[..], &found, &rest].concat()
}

impl Recovery {
    /// Returns a line for each server that waits, or runs the store of another one.
    pub fn waits(&self) -> impl Iterator<Item = String> {
        let waiting = self.survivors.iter().filter(|it| !it.waits_for.is_empty());
        let misplaced = self.survivors.iter().filter(|it| it.is_misplaced);
        let swaps = misplaced.map(|it| format!("{} has the volume of another server", it.endpoint));
        let waits = waiting.map(|it| format!("{} waits: {}", it.endpoint, it.waits_for));
        waits.chain(swaps)
    }

    fn servers(&self) -> Table {
        let survivors = self.survivors.iter().map(|it| {
            let state = match (it.has_store, it.serves) {
                _ if !it.is_member() => "waits",
                (false, _) => "no store",
                _ if it.wait_reason == "fenced" => "fenced",
                (true, true) => "serves",
                (true, false) => "answers",
            };
            if !it.is_member() {
                return row(&it.endpoint, None, state, Default::default());
            }
            let (term, index) = it.log_end;
            let rest = [
                format!("{:x}", it.cluster),
                term.to_string(),
                index.to_string(),
                it.revision.to_string(),
            ];
            row(&it.endpoint, Some(&it.member), state, rest)
        });
        let silent = self.silent.iter();
        let silent = silent.map(|it| {
            row(
                &it.endpoint,
                it.member.as_ref(),
                "no answer",
                Default::default(),
            )
        });
        let names = [
            "name",
            "ID",
            "role",
            "endpoint",
            "state",
            "cluster",
            "log term",
            "log index",
            "revision",
        ];
        Table {
            header: names.map(str::to_owned).to_vec(),
            rows: survivors.chain(silent).collect(),
        }
    }
}

impl Printable for Recovery {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        self.servers().write(to.to)?;
        // The reason tells a dead member from a wrong certificate.
        self.silent
            .iter()
            .try_for_each(|silent| to.line(&silent.error))?;
        self.waits().try_for_each(|wait| to.line(wait))?;
        to.line(format_args!("\n{}", self.summary))?;
        for warning in &self.warnings {
            to.line(format_args!("Warning: {warning}"))?;
        }
        for (number, step) in (1..).zip(&self.steps) {
            to.line(format_args!("\n{number}. {}", step.text))?;
            for command in &step.commands {
                to.line(format_args!("     {command}"))?;
            }
        }
        Ok(())
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.field("Verdict", quote(self.verdict.name().as_bytes()))?;
        to.field("Summary", quote(self.summary.as_bytes()))?;
        self.chosen.map_or(Ok(()), |id| to.id_field("Chosen", id))?;
        for silent in &self.silent {
            to.field("Silent", quote(silent.error.as_bytes()))?;
        }
        for wait in self.waits() {
            to.field("Waits", quote(wait.as_bytes()))?;
        }
        let mut warnings = self.warnings.iter();
        warnings.try_for_each(|warning| to.field("Warning", quote(warning.as_bytes())))
    }

    fn json(&self, hex: bool) -> Value {
        let survivors = self.survivors.iter().map(|it| {
            message(&it.endpoint, Some(&it.member), hex)
                .json_field("clusterID", id(it.cluster, hex))
                .json_field("logTerm", Value::Uint(it.log_end.0))
                .json_field("logIndex", Value::Uint(it.log_end.1))
                .json_field("revision", Value::Int(it.revision))
                .json_field("keys", Value::Uint(it.keys))
                .json_field(
                    "history",
                    it.history
                        .map_or(Value::Null, |id| Value::Text(id.to_string())),
                )
                .json_field("hasStore", Value::Bool(it.has_store))
                .json_field("serves", Value::Bool(it.serves))
                .json_field("waitsFor", Value::Text(it.waits_for.clone()))
        });
        let silent = self.silent.iter().map(|it| {
            message(&it.endpoint, it.member.as_ref(), hex)
                .json_field("error", Value::Text(it.error.clone()))
        });
        let steps = self.steps.iter().map(|step| {
            Message::default()
                .json_field("text", Value::Text(step.text.clone()))
                .json_field("commands", text_list(&step.commands))
        });
        let report = Message::default()
            .json_field("verdict", Value::Text(self.verdict.name().to_owned()))
            .json_field("summary", Value::Text(self.summary.clone()))
            .json_field("chosen", self.chosen.map_or(Value::Null, |it| id(it, hex)))
            .json_field(
                "survivors",
                Value::List(survivors.map(Value::Message).collect()),
            )
            .json_field("silent", Value::List(silent.map(Value::Message).collect()))
            .json_field("warnings", text_list(&self.warnings))
            .json_field("steps", Value::List(steps.map(Value::Message).collect()));
        Value::Message(report)
    }

    fn table(&self) -> Option<Table> {
        Some(self.servers())
    }
}

/// The result of `recover --keep`.
#[derive(Debug)]
pub struct Kept {
    pub history: HistoryId,
    /// The result in words.
    pub text: String,
}

impl Printable for Kept {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.line(&self.text)
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.field("Kept", quote(self.history.to_string().as_bytes()))
    }

    fn json(&self, _hex: bool) -> Value {
        let history = Value::Text(self.history.to_string());
        Value::Message(Message::default().json_field("kept", history))
    }
}
