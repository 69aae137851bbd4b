//! quoinctl, the command line of quoin. It has the commands of etcdctl, and some of its own.

#![forbid(unsafe_code)]

// This module comes first, because its macros apply only to the modules that follow it.
#[macro_use]
mod screen;

mod archive;
mod bump_flags;
mod certs;
mod cli;
mod commands;
mod compression_flags;
mod context;
mod credentials;
mod data;
mod diagnosis;
mod endpoints;
mod error;
mod etcdutl;
mod go_flags;
mod go_text;
mod identity;
mod input;
mod link_faults;
mod logger;
mod login;
mod new_cluster;
mod output;
mod password;
mod printable;
mod progress;
mod protection;
#[cfg(test)]
mod reference_tests;
mod remote;
mod run;
mod shell;
mod short_forms;
mod signals;
mod sizes;
mod spool;

use clap::error::ErrorKind;
use commands::lock::watchdog;
use error::CommandError;
use std::io::{self, Write};
use std::process::ExitCode;

/// The commit that the program was built from. `QUOIN_GIT_SHA` names it for sources without git.
const COMMIT: &str = match option_env!("QUOIN_GIT_SHA") {
    Some(commit) => commit,
    None => git_version::git_version!(
        args = ["--always", "--abbrev=9", "--exclude=*"],
        fallback = "not provided"
    ),
};

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().collect();
    if arguments.first().is_some_and(|name| name == watchdog::NAME) {
        return watchdog::run();
    }
    match etcdutl::parse(&arguments) {
        Some(Ok(line)) => return finish(|out| etcdutl::run(line, out)),
        Some(Err(error)) => return print_usage(&error, cli::exit_code(&error)),
        None => {}
    }
    let short_form = short_forms::expand(&arguments);
    let parsed = match &short_form {
        // The variables concern only commands for servers.
        Some(decompressed) => cli::parse(decompressed.clone(), |_| None),
        None => cli::parse(arguments, |name| std::env::var_os(name)),
    };
    let mut cli = match parsed {
        Ok(cli) => cli,
        Err(error) if error.kind() == ErrorKind::DisplayVersion => {
            // If standard output is closed, nobody reads the version.
            let _ = writeln!(io::stdout(), "{error}Git SHA: {COMMIT}");
            return ExitCode::SUCCESS;
        }
        Err(error) => {
            let code = match short_form {
                Some(_) => short_forms::exit_code(&error),
                None => cli::exit_code(&error),
            };
            return print_usage(&error, code);
        }
    };
    cli.flags.user.inherit_from_shell();
    logger::start(cli.flags.debug);
    finish(|out| run::run(cli, out))
}

/// Prints the help, or what is wrong with the command line.
fn print_usage(error: &clap::Error, code: u8) -> ExitCode {
    if error.use_stderr() {
        eprint!("{error}")
    } else {
        // If standard output is closed, nobody reads the help.
        drop(error.print())
    }
    ExitCode::from(code)
}

/// Runs a command with standard output, and reports its error.
fn finish(command: impl FnOnce(&mut dyn Write) -> Result<(), CommandError>) -> ExitCode {
    let mut out = screen::output();
    let ended = command(&mut out).and_then(|()| Ok(out.flush()?));
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // Output that was written before the error appears before it.
            let _ = out.flush();
            error.report();
            ExitCode::from(error.exit_code())
        }
    }
}
