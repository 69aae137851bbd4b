//! Runs a command.

use crate::archive;
use crate::certs;
use crate::cli::{Cli, Command, ServerCommand};
use crate::commands::audit;
use crate::commands::{
    admin, atomic, check, cluster, history, kv, lease, lock, member, migrate, recover, role,
    snapshot, top, transfer, txn, undo, usage, user, watch,
};
use crate::context::{self, Context};
use crate::data;
use crate::error::{CommandError, failed};
use crate::shell;
use clap::CommandFactory;
use quoin_etcd::go_duration;
use std::io::Write;
use std::time::Instant;

/// The release of etcd's API that the commands follow.
const API_VERSION: &str = "3.7";

/// Runs a command and prints its result to `out`.
pub fn run(cli: Cli, out: &mut dyn Write) -> Result<(), CommandError> {
    match cli.command {
        Command::Data(command) => data::run(&command, out),
        Command::Snapshot(command) => snapshot::snapshot(cli.flags, &command, out),
        Command::Archive(command) => archive::archive(cli.flags, &command, out),
        Command::Certs(arguments) => certs::certs(&arguments, out),
        Command::Shell => shell::shell(&cli.flags, out, run),
        Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "quoinctl", &mut script);
            Ok(out.write_all(&script)?)
        }
        Command::Manual { dir } => {
            clap_mangen::generate_to(Cli::command(), &dir).map_err(|error| {
                let dir = dir.display();
                failed(format_args!(
                    "no manual pages were written to {dir}: {error}"
                ))
            })
        }
        Command::Version => {
            writeln!(out, "quoinctl version: {}", env!("CARGO_PKG_VERSION"))?;
            Ok(writeln!(out, "API version: {API_VERSION}")?)
        }
        Command::Options => {
            let help = Cli::command().render_help().to_string();
            let start = help.find(context::HEADING).unwrap_or(0);
            Ok(out.write_all(&help.as_bytes()[start..])?)
        }
        Command::Server(ServerCommand::Member(member::MemberCommand::Want(arguments)))
            if arguments.drops_nobody()? =>
        {
            eprintln!("all previous members are still listed, so none is removed");
            Ok(())
        }
        Command::Server(command) => {
            let mut context = Context::new(cli.flags, out)?;
            run_on_server(&mut context, command).map_err(|error| context.explain(error))
        }
    }
}

/// Runs a command that needs a server.
fn run_on_server(context: &mut Context<'_>, command: ServerCommand) -> Result<(), CommandError> {
    match command {
        ServerCommand::Get(arguments) => kv::get(context, &arguments),
        ServerCommand::Put(arguments) => kv::put(context, &arguments),
        ServerCommand::Del(arguments) => kv::del(context, &arguments),
        ServerCommand::Add(arguments) => atomic::add(context, &arguments),
        ServerCommand::Append(arguments) => atomic::append(context, arguments),
        ServerCommand::Claim(arguments) => atomic::claim(context, arguments),
        ServerCommand::Txn(arguments) => txn::txn(context, &arguments),
        ServerCommand::Watch(arguments) => watch::watch(context, arguments),
        ServerCommand::Compaction(arguments) => kv::compaction(context, &arguments),
        ServerCommand::Lease(command) => lease::lease(context, &command),
        ServerCommand::Endpoint(arguments) => cluster::endpoint(context, &arguments),
        ServerCommand::Member(command) => member::member(context, &command),
        ServerCommand::Recover(arguments) => recover::recover(context, &arguments),
        ServerCommand::MoveLeader(arguments) => cluster::move_leader(context, &arguments),
        ServerCommand::Alarm(command) => cluster::alarm(context, &command),
        ServerCommand::Defrag(arguments) => cluster::defrag(context, &arguments),
        ServerCommand::Auth(command) => admin::auth(context, &command),
        ServerCommand::User(command) => user::user(context, &command),
        ServerCommand::Role(command) => role::role(context, &command),
        ServerCommand::Downgrade(command) => admin::downgrade(context, &command),
        ServerCommand::Lock(arguments) => lock::lock(context, &arguments),
        ServerCommand::Elect(arguments) => lock::elect(context, &arguments),
        ServerCommand::Check(command) => check::check(context, &command),
        ServerCommand::MakeMirror(arguments) => transfer::make_mirror(context, &arguments),
        ServerCommand::Migrate(arguments) => migrate::migrate(context, &arguments),
        ServerCommand::Export(arguments) => transfer::export(context, &arguments),
        ServerCommand::Import(arguments) => transfer::import(context, &arguments),
        ServerCommand::History(arguments) => history::history(context, &arguments),
        ServerCommand::Undo(arguments) => undo::undo(context, &arguments),
        ServerCommand::Audit(arguments) => audit::audit(context, &arguments),
        ServerCommand::Du(grouping) => usage::du(context, &grouping),
        ServerCommand::Top(arguments) => top::top(context, &arguments),
        ServerCommand::Ping => ping(context),
    }
}

/// Measures the latency of one call. An earlier call opens the connection, so the latency does not
/// include that.
fn ping(context: &mut Context<'_>) -> Result<(), CommandError> {
    let client = context.client();
    client.ping()?;
    let began = Instant::now();
    let revision = client.ping()?.revision;
    let took = go_duration::format(began.elapsed());
    context.line(format_args!("answered in {took}, at revision {revision}"))
}
