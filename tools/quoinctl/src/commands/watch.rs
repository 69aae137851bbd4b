//! `watch`: prints changes as they happen, or runs a command for each.

use super::kv::Interval;
use crate::context::Context;
use crate::credentials::child;
use crate::diagnosis::{Finding, examine_all};
use crate::error::{
    CommandError, NEEDS_A_MAJORITY, bad_arguments, causes, exit, exit_code, line_error, refused,
};
use crate::go_flags::parse_words;
use crate::go_text::{parse_integer, quote, words};
use crate::input::stdin_line;
use crate::output::{Format, WatchReport, event_kind};
use clap::{Args, Parser};
use quoin_client::{BlockingWatchStream, ClientError, WatchEnd, WatchId, WatchMessage};
use quoin_protocol::api::{Error, Header, LeaseTimeToLiveRequest, OwnedEvent, WatchCreate};
use std::collections::HashMap;
use std::env;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

/// How long an interactive watch waits for a message before it checks its input again.
const PAUSE: Duration = Duration::from_millis(50);
/// How long a watch whose server has no leader searches for one.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// The shortest time between two examinations of the endpoints.
const EXAMINATION_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub struct WatchArgs {
    /// The key, or the first key of a range; ETCDCTL_WATCH_KEY if it is not given
    key: Option<OsString>,
    /// The end of the range (exclusive); ETCDCTL_WATCH_RANGE_END if it is not given
    range_end: Option<OsString>,
    /// A command to run for each event; the variables ETCD_WATCH_KEY, ETCD_WATCH_VALUE,
    /// ETCD_WATCH_EVENT_TYPE and ETCD_WATCH_REVISION describe the event
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
    /// Watch all keys with this prefix
    #[arg(long)]
    prefix: bool,
    /// Start watching at this revision
    #[arg(long, value_name = "REVISION", value_parser = parse_integer::<i64>)]
    #[arg(default_value_t = 0, hide_default_value = true)]
    rev: i64,
    /// Also print the previous key-value pair
    #[arg(long)]
    prev_kv: bool,
    /// Periodically report the revision up to which all changes have arrived
    #[arg(long)]
    progress_notify: bool,
    /// Read lines such as 'watch KEY' and 'progress' from standard input
    #[arg(long, short)]
    interactive: bool,
}

/// A line of an interactive watch.
#[derive(Debug, Parser)]
#[command(
    no_binary_name = true,
    args_override_self = true,
    disable_help_flag = true,
    disable_help_subcommand = true
)]
enum Line {
    Watch(WatchArgs),
    Progress,
}

/// The watches of one `watch` command, and the program that each runs for its events.
struct Watches {
    stream: BlockingWatchStream,
    commands: HashMap<WatchId, Vec<OsString>>,
    /// The ids of the server, for the headers of the reports.
    header: Header,
    /// When the endpoints were last examined because the stream has failed.
    examined_at: Option<Instant>,
}

impl Watches {
    fn add(&mut self, arguments: WatchArgs) -> Result<(), CommandError> {
        let from_environment = |name: &str| env::var_os(name).filter(|value| !value.is_empty());
        let (key, range_end) = match arguments.key {
            Some(key) => (key, arguments.range_end),
            None => {
                let key = from_environment("ETCDCTL_WATCH_KEY");
                let key = key.ok_or_else(|| bad_arguments("name the key to watch"))?;
                (key, from_environment("ETCDCTL_WATCH_RANGE_END"))
            }
        };
        let interval = match (range_end, arguments.prefix) {
            (Some(_), true) => {
                let message = "`range_end` and `--prefix` are mutually exclusive";
                return Err(bad_arguments(message));
            }
            (None, true) => Interval::prefix(key.as_bytes()),
            (end, false) => Interval {
                key: key.as_bytes().to_vec(),
                end: end.map_or_else(Vec::new, |end| end.as_bytes().to_vec()),
            },
        };
        let watch = self.stream.watch(&WatchCreate {
            key: &interval.key,
            range_end: &interval.end,
            start_revision: arguments.rev,
            prev_kv: arguments.prev_kv,
            progress_notify: arguments.progress_notify,
            ..WatchCreate::default()
        });
        self.commands.insert(watch, arguments.command);
        Ok(())
    }

    /// Waits for a message, and handles it or the failure of the connection.
    fn advance(
        &mut self,
        context: &mut Context<'_>,
        timeout: Duration,
    ) -> Result<(), CommandError> {
        if let Some(message) = self.stream.next(timeout)? {
            self.handle(context, message)?;
        }
        match self.stream.take_failure() {
            None => Ok(()),
            Some(failure) if failure.auth_error().is_some() => Err(failure.into()),
            Some(failure) if is_no_leader(&failure) => self.end_without_leader(context),
            Some(failure) => self.refuse_other_servers(context, failure),
        }
    }

    /// Ends all watches, unless another endpoint has a leader, or an election succeeds in time.
    fn end_without_leader(&mut self, context: &mut Context<'_>) -> Result<(), CommandError> {
        let client = context.client().with_deadline(LEADER_TIMEOUT);
        let read = match client.get([0]) {
            // A member without a leader refuses in the same way. Every user may ask for a lease.
            Err(error) if error.auth_error().is_some() => {
                let request = LeaseTimeToLiveRequest {
                    id: 1,
                    ..Default::default()
                };
                client.lease_time_to_live(request).map(drop)
            }
            read => read.map(drop),
        };
        if !read.is_err_and(|error| is_no_leader(&error)) {
            return Ok(());
        }
        self.stream = context.watch_stream();
        for watch in self.commands.keys().copied().collect::<Vec<_>>() {
            let reason = Error::NoLeader.to_string();
            let reason = WatchEnd::Refused { reason };
            self.handle(context, WatchMessage::Ended { watch, reason })?;
        }
        eprintln!("{NEEDS_A_MAJORITY}");
        Ok(())
    }

    /// Fails if something else than quoin listens at each endpoint. A watch waits for servers that
    /// are down.
    fn refuse_other_servers(
        &mut self,
        context: &Context<'_>,
        failure: ClientError,
    ) -> Result<(), CommandError> {
        if self
            .examined_at
            .is_some_and(|at| at.elapsed() < EXAMINATION_INTERVAL)
        {
            return Ok(());
        }
        self.examined_at = Some(Instant::now());
        let remotes = context.endpoints.iter().map(|at| context.remote(at));
        let findings = examine_all(&remotes.collect::<Result<Vec<_>, _>>()?);
        if findings
            .iter()
            .all(|it| it.as_ref().is_some_and(Finding::is_lasting))
        {
            Err(failure.into())
        } else {
            Ok(())
        }
    }

    /// Prints a message. For events, also runs the programs of their watches.
    fn handle(
        &mut self,
        context: &mut Context<'_>,
        message: WatchMessage,
    ) -> Result<(), CommandError> {
        let report = WatchReport {
            header: self.header,
            ..WatchReport::default()
        };
        match message {
            WatchMessage::Progress { revision, .. } => {
                context.line_now(format_args!("progress notify: {revision}"))
            }
            WatchMessage::Events { watches, events } => {
                let newest = events.last().map_or(0, |event| event.kv.mod_revision);
                let report = WatchReport {
                    header: Header {
                        revision: newest,
                        ..self.header
                    },
                    events: &events,
                    ..report
                };
                for watch in watches {
                    context.output.print_now(&report)?;
                    if let Some([program, arguments @ ..]) =
                        self.commands.get(&watch).map(Vec::as_slice)
                    {
                        run_for_each(program, arguments, &events, newest)?;
                    }
                }
                Ok(())
            }
            WatchMessage::Ended { watch, reason } => {
                self.commands.remove(&watch);
                let (compact_revision, reason) = match reason {
                    WatchEnd::Compacted { revision } => (revision, Error::Compacted.to_string()),
                    WatchEnd::Refused { reason } => (0, reason),
                    WatchEnd::Cancelled => (0, "context canceled".to_owned()),
                    other => (0, format!("{other:?}")),
                };
                match refused(reason.clone()) {
                    error if error.is_failed_login() => return Err(error),
                    error if error.auth_error().is_some() => {
                        eprintln!(
                            "watch was canceled {}",
                            context.explain(error).in_brackets()
                        )
                    }
                    _ => eprintln!("watch was canceled ({reason})"),
                }
                if compact_revision > 0 {
                    eprintln!("the oldest revision to watch from is {compact_revision}");
                }
                context.output.print_now(&WatchReport {
                    compact_revision,
                    cancelled: true,
                    ..report
                })
            }
            _ => Ok(()),
        }
    }
}

/// Whether one of the servers that were tried has no leader.
fn is_no_leader(error: &ClientError) -> bool {
    let mut roots = causes(error).into_iter().map(ClientError::root);
    roots.any(|root| matches!(root, ClientError::Refused(Error::NoLeader)))
}

/// Runs a command for each event, one after the other.
fn run_for_each(
    program: &OsString,
    arguments: &[OsString],
    events: &[OwnedEvent],
    revision: i64,
) -> Result<(), CommandError> {
    for event in events {
        let status = child(program)
            .args(arguments)
            .env("ETCD_WATCH_REVISION", revision.to_string())
            .env("ETCD_WATCH_EVENT_TYPE", quote(event_kind(event).as_bytes()))
            .env("ETCD_WATCH_KEY", quote(&event.kv.key))
            .env("ETCD_WATCH_VALUE", quote(&event.kv.value))
            .status();
        let what = match status {
            Ok(status) if status.success() => continue,
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };
        let message = format!("command {program:?} error ({what})");
        return Err(exit(exit_code::ERROR, message));
    }
    Ok(())
}

/// Returns the lines of standard input as they arrive.
fn lines_of_stdin() -> Receiver<io::Result<Vec<u8>>> {
    let (sender, lines) = sync_channel(1);
    thread::spawn(move || {
        while let Some(line) = stdin_line().transpose() {
            if sender.send(line.map(|line| line.bytes)).is_err() {
                break;
            }
        }
    });
    lines
}

pub fn watch(context: &mut Context<'_>, arguments: WatchArgs) -> Result<(), CommandError> {
    let header = match context.output.format {
        Format::Simple => Header::default(),
        _ => context.client().ping()?,
    };
    let mut watches = Watches {
        stream: context.watch_stream(),
        examined_at: None,
        commands: HashMap::new(),
        header: Header {
            revision: 0,
            ..header
        },
    };
    if arguments.interactive {
        return watch_interactively(context, &mut watches);
    }
    watches.add(arguments)?;
    while !watches.commands.is_empty() {
        watches.advance(context, Duration::from_secs(1))?;
    }
    let message = "watch is canceled by the server";
    Err(exit(exit_code::INTERRUPTED, message))
}

fn watch_interactively(
    context: &mut Context<'_>,
    watches: &mut Watches,
) -> Result<(), CommandError> {
    let lines = lines_of_stdin();
    loop {
        match lines.try_recv() {
            Ok(line) => {
                let line = line.map_err(|error| exit(exit_code::INVALID_INPUT, error))?;
                let parsed = words(&line, char::is_ascii_whitespace)
                    .and_then(|words| parse_words(words).map_err(|e| line_error(&e)));
                let line = String::from_utf8_lossy(&line);
                match parsed {
                    Ok(Line::Watch(arguments)) => watches.add(arguments)?,
                    Ok(Line::Progress) => watches.stream.request_progress(),
                    Err(what) => {
                        eprintln!(
                            "Invalid command {line} (only support watch and progress)\n{what}"
                        );
                    }
                }
            }
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => {
                let message = "error reading watch request line: EOF";
                return Err(exit(exit_code::INVALID_INPUT, message));
            }
        }
        if watches.commands.is_empty() {
            // Without a watch the stream has nothing to wait for.
            thread::sleep(PAUSE);
        } else {
            watches.advance(context, PAUSE)?;
        }
    }
}
