//! quoin: the server.

use quoin_data::troubleshooting;
use quoin_server::config::{self, Command};
use quoin_server::logger;
use quoin_server::runtime::{restrict_huge_pages, save_address_space, server};
use quoin_server::version;
use std::process::ExitCode;

/// The commit that the program was built from. `QUOIN_GIT_SHA` names it for sources without git.
const COMMIT: &str = match option_env!("QUOIN_GIT_SHA") {
    Some(commit) => commit,
    None => git_version::git_version!(
        args = ["--always", "--abbrev=9", "--exclude=*"],
        fallback = "not provided"
    ),
};

/// The allocator is jemalloc. Values are often freed by another thread than the one that allocated
/// them, and glibc's allocator then needs much more memory (docs/internals/decisions/runtime.md).
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    restrict_huge_pages();
    save_address_space();
    abort_after_panics();
    let mut args = Vec::new();
    for arg in std::env::args_os().skip(1) {
        match arg.into_string() {
            Ok(arg) => args.push(arg),
            // The argument may contain a password.
            Err(_) => {
                eprintln!("quoin: argument {} is not UTF-8", args.len() + 1);
                return ExitCode::FAILURE;
            }
        }
    }
    let command = config::decode_variables(std::env::vars_os())
        .and_then(|variables| config::parse(args, &variables, config::read_file));
    let config = match command {
        Ok(Command::Serve(config)) => config,
        Ok(Command::Version) => {
            print!("{}", version::text(COMMIT));
            return ExitCode::SUCCESS;
        }
        Ok(Command::Help) => {
            print!("{}", config::help());
            return ExitCode::SUCCESS;
        }
        Ok(Command::Explain(title)) => {
            print!("{}", troubleshooting::explain(&title));
            return ExitCode::SUCCESS;
        }
        Err(error) => {
            eprintln!("quoin: {error}");
            return ExitCode::FAILURE;
        }
    };
    let started = logger::start(
        config.log_level,
        config.log_format,
        &config.log_outputs,
        config.log_rotation,
    );
    if let Err(error) = started {
        eprintln!("quoin: {error}");
        return ExitCode::FAILURE;
    }
    match server::serve(*config) {
        Ok(()) => {
            logger::flush();
            ExitCode::SUCCESS
        }
        Err(error) => {
            logger::log(
                logger::Level::Fatal,
                concat!(file!(), ":", line!()),
                format_args!("{error}"),
            );
            logger::flush();
            ExitCode::from(error.exit_code())
        }
    }
}

/// Makes a panic in any thread end the process at once, also in builds for tests, where panics
/// unwind. After a broken invariant, the other threads must not write anything more.
fn abort_after_panics() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
}
