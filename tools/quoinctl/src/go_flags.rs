//! Reads flags by the rules of cobra and pflag, the libraries of etcd's tools, and writes them in a
//! form that means the same to clap.
//!
//! By these rules, a flag may stand before its command, the word after a flag is its value even if
//! it begins with `-`, a switch may have a value (`--prefix=false`), and its last value counts.

use clap::{Arg, Command};
use std::collections::VecDeque;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

/// The commands that etcdctl lacks. They have lower priority if an abbreviation is ambiguous, so
/// that `p` means `put`.
const OWN_COMMANDS: [&str; 16] = [
    "archive", "undo", "audit", "certs", "data", "du", "export", "manual", "ping", "recover",
    "shell", "top", "history", "add", "append", "claim",
];

/// A command line, taken apart.
pub struct CommandLine<'c> {
    /// The program, its command, and the subcommand of that.
    path: Vec<&'c Command>,
    /// The flags in their order. A switch may have no value.
    flags: Vec<(&'c Arg, Option<OsString>)>,
    /// All other words in their order, including those that clap will refuse.
    rest: Vec<OsString>,
}

impl<'c> CommandLine<'c> {
    /// Takes apart the words after the name of the program.
    pub fn read(program: &'c Command, words: Vec<OsString>) -> CommandLine<'c> {
        let mut line = CommandLine {
            path: vec![program],
            flags: Vec::new(),
            rest: Vec::new(),
        };
        let mut words = VecDeque::from(words);
        while let Some((at, command)) = line.next_command(&words) {
            words.remove(at);
            line.path.push(command);
        }
        while let Some(word) = words.pop_front() {
            if word == "--" {
                line.rest.push(word);
                line.rest.extend(words);
                break;
            }
            let Some(mut flags) = line.flags_in(&word) else {
                line.rest.push(word);
                continue;
            };
            if let Some((flag, value @ None)) = flags.last_mut()
                && !is_switch(flag)
            {
                *value = words.pop_front();
                if value.is_none() {
                    // At the end of the line, clap reports that the value is missing.
                    line.rest.push(word);
                    continue;
                }
            }
            line.flags.append(&mut flags);
        }
        line
    }

    /// Returns the flags that the command inherits, and that the line does not contain.
    pub fn missing_global_flags(&self) -> Vec<&'c Arg> {
        let is_given = |flag: &Arg| {
            self.flags
                .iter()
                .any(|(given, _)| std::ptr::eq(*given, flag))
        };
        let flags = self.known_flags();
        flags
            .filter(|flag| flag.is_global_set() && !is_given(flag))
            .collect()
    }

    /// Returns the last value of the flag with this name.
    pub fn value(&self, long: &str) -> Option<&OsStr> {
        let mut flags = self.flags.iter();
        let (_, value) = flags.rfind(|(flag, _)| flag.get_long() == Some(long))?;
        value.as_deref()
    }

    /// Adds a flag.
    pub fn add(&mut self, flag: &'c Arg, value: OsString) {
        self.flags.push((flag, Some(value)));
    }

    /// Returns the words for clap, without the name of the program.
    pub fn into_words(self) -> Vec<OsString> {
        let names = self.path[1..].iter().map(|command| command.get_name());
        let mut words: Vec<OsString> = names.map(OsString::from).collect();
        // clap prints the help of a command without its subcommand only if no flag follows.
        if self.rest.is_empty() && self.path.last().is_some_and(|it| it.has_subcommands()) {
            return words;
        }
        for (flag, value) in self.flags {
            let mut word = OsString::from(format!("--{}", flag.get_long().unwrap_or_default()));
            let is_plain_switch = !flag.get_action().takes_values();
            match value.as_deref().map(|value| (value, parse_bool(value))) {
                None => {}
                Some((_, Some(true))) if is_plain_switch => {}
                Some((_, Some(false))) if is_plain_switch => {
                    words.retain(|earlier| *earlier != word);
                    continue;
                }
                Some((value, _)) => word.extend([OsStr::new("="), value]),
            }
            words.push(word);
        }
        words.extend(self.rest);
        words
    }

    fn known_flags(&self) -> impl Iterator<Item = &'c Arg> {
        let innermost_first = self.path.iter().rev().enumerate();
        innermost_first.flat_map(|(depth, command)| {
            let flags = command.get_arguments();
            flags.filter(move |flag| depth == 0 || flag.is_global_set())
        })
    }

    /// Returns the flags of a word such as `--limit=1` or `-iwjson`; `None` for other words.
    fn flags_in(&self, word: &OsStr) -> Option<Vec<(&'c Arg, Option<OsString>)>> {
        let owned = |value: &[u8]| OsStr::from_bytes(value).to_owned();
        if let Some(long) = word.as_bytes().strip_prefix(b"--") {
            let mut parts = long.splitn(2, |byte| *byte == b'=');
            let name = std::str::from_utf8(parts.next()?).ok()?;
            let flag = self.known_flags().find(|it| it.get_long() == Some(name))?;
            return Some(vec![(flag, parts.next().map(owned))]);
        }
        let mut letters = word.as_bytes().strip_prefix(b"-")?;
        let mut flags = Vec::new();
        loop {
            let (&letter, rest) = letters.split_first()?;
            let flag = self
                .known_flags()
                .find(|it| it.get_short() == Some(letter.into()))?;
            let value = match rest {
                [b'=', value @ ..] => Some(owned(value)),
                [_, ..] if !is_switch(flag) => Some(owned(rest)),
                _ => None,
            };
            let is_last = value.is_some() || rest.is_empty();
            flags.push((flag, value));
            if is_last {
                return Some(flags);
            }
            letters = rest;
        }
    }

    /// Returns the position of the next subcommand, and its definition.
    fn next_command(&self, words: &VecDeque<OsString>) -> Option<(usize, &'c Command)> {
        let mut at = 0;
        loop {
            let word = words.get(at).filter(|word| *word != "--")?;
            if !word.as_bytes().starts_with(b"-") {
                return Some((at, subcommand(self.path.last()?, word.to_str()?)?));
            }
            let value_follows = match self.flags_in(word).as_deref() {
                Some([.., (flag, value)]) => value.is_none() && !is_switch(flag),
                // A flag of a subcommand has a value, as far as cobra knows at this point.
                _ => !word.as_bytes().contains(&b'='),
            };
            at += 1 + usize::from(value_follows);
        }
    }
}

/// Returns the subcommand with this name, or the one that the word abbreviates.
fn subcommand<'c>(parent: &'c Command, word: &str) -> Option<&'c Command> {
    if let Some(command) = parent.find_subcommand(word) {
        return Some(command);
    }
    let begins = |command: &&Command| !word.is_empty() && command.get_name().starts_with(word);
    let mut found: Vec<&Command> = parent.get_subcommands().filter(begins).collect();
    // clap adds the command `help` later.
    if found.len() > 1 || "help".starts_with(word) {
        found.retain(|command| !OWN_COMMANDS.contains(&command.get_name()));
    }
    (found.len() == 1).then(|| found[0])
}

/// Whether a flag has a value only after `=`.
fn is_switch(flag: &Arg) -> bool {
    !flag.get_action().takes_values() || flag.is_require_equals_set()
}

fn parse_bool(value: &OsStr) -> Option<bool> {
    match value.to_str()? {
        "1" | "t" | "T" | "TRUE" | "true" | "True" => Some(true),
        "0" | "f" | "F" | "FALSE" | "false" | "False" => Some(false),
        _ => None,
    }
}

/// Reads the words of an input line, such as a request of `txn`.
pub fn parse_words<P: clap::Parser>(words: Vec<OsString>) -> Result<P, clap::Error> {
    P::try_parse_from(CommandLine::read(&P::command(), words).into_words())
}
