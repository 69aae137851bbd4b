//! `shell`: a prompt for commands, which completes commands, flags and keys.

use crate::cli::{self, Cli};
use crate::commands::kv::Interval;
use crate::context::{self, GlobalFlags};
use crate::credentials::{child, pass_on};
use crate::error::{CommandError, exit, failed};
use crate::go_text::words;
use crate::input::{stdin_line, stdin_line_number};
use crate::short_forms;
use crate::signals::survive_interrupts;
use clap::{CommandFactory, ValueEnum};
use quoin_client::BlockingClient;
use quoin_etcd::escapes::is_control;
use quoin_protocol::api::RangeRequest;
use rustyline::completion::Completer;
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::{DefaultHistory, History as _};
use rustyline::validate::Validator;
use rustyline::{CompletionType, Config, Context, Editor, Helper};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Write};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::PathBuf;
use std::time::Duration;

/// Runs one command and prints its result.
pub type RunCommand = fn(Cli, &mut dyn Write) -> Result<(), CommandError>;

/// The most keys that a request for completions returns.
const KEYS_MAX: i64 = 100;

/// The most requests for completions of one word.
const REQUESTS_MAX: usize = 100;

/// Reads commands until the input ends. Input that is not a terminal is a script: the first error
/// ends the shell.
pub fn shell(
    flags: &GlobalFlags,
    out: &mut dyn Write,
    run: RunCommand,
) -> Result<(), CommandError> {
    let context = context::Context::new(flags.clone(), out)?;
    let client = context.client();
    let endpoints = context.endpoints.join(",");
    let mut flags = flags.clone();
    flags.user.inherited = context.login;
    if !io::stdin().is_terminal() {
        return run_script(&flags, out, run);
    }
    writeln!(out, "quoin at {endpoints}; 'help' lists the commands")?;
    out.flush()?;
    prompt(&flags, client)
}

/// Returns the words of a line, which are none for a comment; `None` if it ends the shell.
fn command_words(line: &[u8]) -> Result<Option<Vec<OsString>>, CommandError> {
    match String::from_utf8_lossy(line).trim() {
        "exit" | "quit" => Ok(None),
        comment if comment.starts_with('#') => Ok(Some(Vec::new())),
        _ => Ok(Some(words(line, |c| c.is_whitespace()).map_err(failed)?)),
    }
}

fn run_script(
    flags: &GlobalFlags,
    out: &mut dyn Write,
    run: RunCommand,
) -> Result<(), CommandError> {
    loop {
        let Some(line) = stdin_line().map_err(failed)? else {
            return Ok(());
        };
        let number = stdin_line_number();
        let with_line = |error| match &error {
            CommandError::Exit { message, .. } if !message.is_empty() => {
                error.with_note(format_args!("the script stopped at line {number}"))
            }
            _ => error,
        };
        match command_words(&line.bytes)? {
            None => return Ok(()),
            Some(words) if words.is_empty() => {}
            Some(words) => run_here(flags, words, out, run).map_err(with_line)?,
        }
        out.flush()?;
    }
}

fn prompt(flags: &GlobalFlags, client: BlockingClient) -> Result<(), CommandError> {
    survive_interrupts().map_err(failed)?;
    let config = Config::builder()
        .completion_type(CompletionType::List)
        .build();
    let mut editor = Editor::<Words, DefaultHistory>::with_config(config).map_err(failed)?;
    let command = Cli::command();
    editor.set_helper(Some(Words { client, command }));
    let history =
        std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".quoinctl_history"));
    if let Some(history) = &history {
        // The file does not exist at the first start.
        let _ = editor.load_history(history);
    }
    let mut to_save = DefaultHistory::new();
    let result = loop {
        let line = match editor.readline("quoin> ") {
            Ok(line) => line,
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Eof) => break Ok(()),
            Err(error) => break Err(failed(error)),
        };
        let words = match command_words(line.as_bytes()).transpose() {
            None => break Ok(()),
            Some(Ok(words)) if words.is_empty() => continue,
            Some(words) => words,
        };
        // The shell also works without a history.
        let _ = editor.add_history_entry(&line);
        let parsed = words.as_deref().ok().and_then(parse_alone);
        // In a line that is not understood, any word may be a password.
        if parsed.as_ref().is_some_and(|cli| !cli.has_secret()) {
            let _ = to_save.add(&line);
        }
        let has_user = parsed.is_some_and(|cli| cli.flags.user.chooses_user());
        if let Err(error) = words.and_then(|words| run_in_process(flags, words, has_user)) {
            error.report();
        }
    };
    if let Some(history) = history {
        let _ = to_save.append(&history);
    }
    result
}

/// Reads a command without the flags of the shell and the environment.
fn parse_alone(words: &[OsString]) -> Option<Cli> {
    let words = [&["quoinctl".into()], words].concat();
    cli::parse(short_forms::expand(&words).unwrap_or(words), |_| None).ok()
}

/// Runs a command; the flags of the shell apply unless the command has others.
fn run_here(
    flags: &GlobalFlags,
    words: Vec<OsString>,
    out: &mut dyn Write,
    run: RunCommand,
) -> Result<(), CommandError> {
    let words = std::iter::once(OsString::from("quoinctl")).chain(words);
    let variables = variables(flags);
    let variable = |name: &str| {
        let found = variables.iter().find(|(known, _)| *known == name);
        found.map(|(_, value)| value.into())
    };
    match cli::parse(words, variable) {
        Ok(mut cli) => {
            if !cli.flags.user.chooses_user() {
                cli.flags.user.inherited.clone_from(&flags.user.inherited);
            }
            run(cli, out)
        }
        Err(error) if cli::exit_code(&error) == 0 => Ok(write!(out, "{error}")?),
        Err(error) => {
            let message = error.to_string();
            let message = message.strip_prefix("error: ").unwrap_or(&message);
            Err(exit(cli::exit_code(&error), message.trim_end()))
        }
    }
}

/// Runs a command in a separate process, so that Ctrl-C ends a command such as `watch`, but not the
/// shell. The process reports its errors itself. It runs as the user of the shell, unless it
/// `has_user` of its own.
fn run_in_process(
    flags: &GlobalFlags,
    words: Vec<OsString>,
    has_user: bool,
) -> Result<(), CommandError> {
    // This path leads to the running program even after an upgrade has replaced its file.
    let mut command = child("/proc/self/exe");
    command.arg0("quoinctl").args(words).envs(variables(flags));
    if let Some(login) = flags.user.inherited.as_ref().filter(|_| !has_user) {
        pass_on(login, &mut command)?;
    }
    let status = command
        .status()
        .map_err(|e| failed(format_args!("the command was not started: {e}")))?;
    if status.signal().is_some() {
        // The terminal has printed ^C; begin a new line after it.
        eprintln!();
    }
    Ok(())
}

/// Returns the flags of the shell as the environment variables that the commands read.
fn variables(flags: &GlobalFlags) -> Vec<(&'static str, OsString)> {
    let format = flags.write_out.to_possible_value();
    let format = format.map_or_else(String::new, |format| format.get_name().to_owned());
    let milliseconds = |time: Duration| format!("{}ms", time.as_millis());
    let mut variables = vec![
        ("QUOINCTL_WRITE_OUT", format),
        ("QUOINCTL_HEX", flags.hex.to_string()),
        ("QUOINCTL_DIAL_TIMEOUT", milliseconds(flags.dial_timeout())),
    ];
    variables.extend(flags.servers.variables());
    let timeout = flags.command_timeout.map(milliseconds);
    variables.extend(timeout.map(|timeout| ("QUOINCTL_COMMAND_TIMEOUT", timeout)));
    let variables = variables
        .into_iter()
        .map(|(name, value)| (name, value.into()));
    variables.chain(flags.tls.variables()).collect()
}

/// The commands whose arguments are keys.
const TAKE_KEYS: [&str; 11] = [
    "get", "put", "del", "add", "append", "claim", "watch", "history", "du", "export", "top",
];

/// Completes the words of a line.
struct Words {
    client: BlockingClient,
    command: clap::Command,
}

impl Words {
    /// Returns the subcommands and flags that may follow these words and begin with `start`.
    fn names(&self, before: &[&str], start: &str) -> BTreeSet<String> {
        let mut command = &self.command;
        for word in before {
            command = command.find_subcommand(word).unwrap_or(command);
        }
        let is_visible = |flag: &&clap::Arg| !flag.is_hide_set();
        let own = command.get_arguments().filter(is_visible);
        let global = self.command.get_arguments().filter(is_visible);
        let flags = own.chain(global).filter_map(|flag| flag.get_long());
        let subcommands = command
            .get_subcommands()
            .filter(|inner| !inner.is_hide_set())
            .map(|inner| inner.get_name().to_owned());
        subcommands
            .chain(flags.map(|flag| format!("--{flag}")))
            .filter(|name| name.starts_with(start))
            .collect()
    }

    /// Returns the keys that begin with `start`, each up to the next slash.
    fn keys(&self, start: &str) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        let mut left = Interval::prefix(start.as_bytes());
        for _ in 0..REQUESTS_MAX {
            let response = self.client.range(RangeRequest {
                key: &left.key,
                range_end: &left.end,
                limit: KEYS_MAX,
                keys_only: true,
                serializable: true,
                ..RangeRequest::default()
            });
            // Without a server there is nothing to propose.
            let Ok(response) = response else { break };
            for kv in response.body.kvs {
                let rest = &kv.key[start.len()..];
                let slash = rest.iter().position(|byte| *byte == b'/');
                // The next request skips the other keys below the same slash.
                let part = match slash {
                    Some(slash) => &kv.key[..=start.len() + slash],
                    None => &kv.key,
                };
                left.key = match slash {
                    Some(_) => Interval::prefix(part).end,
                    None => [part, b"\0"].concat(),
                };
                found.extend(String::from_utf8(part.to_vec()));
            }
            if !response.body.more {
                break;
            }
        }
        found.retain(|key| !key.contains(|c: char| c.is_whitespace() || is_control(c)));
        found
    }
}

impl Completer for Words {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        position: usize,
        _context: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<String>)> {
        let line = &line[..position];
        let word = line.rsplit(char::is_whitespace).next().unwrap_or_default();
        let start = line.len() - word.len();
        let before: Vec<&str> = line[..start].split_whitespace().collect();
        let takes_key = before.first().is_some_and(|name| TAKE_KEYS.contains(name));
        let found = if takes_key && !word.starts_with('-') {
            self.keys(word)
        } else {
            self.names(&before, word)
        };
        Ok((start, found.into_iter().collect()))
    }
}

impl Helper for Words {}
impl Highlighter for Words {
    fn highlight_prompt<'b, 's: 'b, 'p: 'b>(&'s self, prompt: &'p str, _: bool) -> Cow<'b, str> {
        format!("\x1b[1m{prompt}\x1b[0m").into()
    }
}
impl Validator for Words {}
impl Hinter for Words {
    type Hint = String;
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_client::ClientOptions;

    /// Some keyboards type a no-break space, which has two bytes.
    #[test]
    fn a_word_begins_after_any_white_space() {
        let words = Words {
            client: BlockingClient::new(["127.0.0.1:1"], ClientOptions::default()),
            command: Cli::command(),
        };
        let history = DefaultHistory::new();
        for line in ["member li", "member\u{a0}li", "member \u{3000}li"] {
            let completed = words.complete(line, line.len(), &Context::new(&history));
            let (start, found) = completed.expect("it needs no server");
            assert_eq!((&line[start..], found), ("li", vec!["list".to_owned()]));
        }
    }
}
