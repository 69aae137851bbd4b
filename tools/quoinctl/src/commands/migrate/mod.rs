//! `migrate`: moves a running etcd cluster into a data directory of quoin.
//!
//! Two rules decide the order of the steps. Work that grows with the data is done while etcd still
//! accepts writes. And the directory becomes one that quoin accepts only after etcd has stopped: a
//! client that still renewed its lease in etcd would keep a lock that quoin gives away.

mod alarm;
mod cluster;
mod console;
mod copy;
mod directory;
mod hashes;
mod leases;
mod shutdown;
mod start;
mod version_2;
mod watch;

use crate::compression_flags::ValueCompression;
use crate::context::Context;
use crate::error::{CommandError, refusal};
use alarm::Alarm;
use clap::Args;
use cluster::{Cluster, UsersVersion};
use console::{Console, megabytes};
use copy::StoreCopy;
use directory::Directory;
use hashes::Remainder;
use leases::Leases;
use shutdown::Shutdown;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

#[derive(Debug, Args)]
pub struct MigrateArgs {
    /// The data directory to create, on this machine; it must be empty or not exist
    #[arg(long, value_name = "DIR", required_unless_present = "dry_run")]
    data_dir: Option<PathBuf>,
    /// Only check whether the migration can start; change nothing
    #[arg(long, conflicts_with = "abort")]
    dry_run: bool,
    /// Follow etcd's changes until Enter is pressed, and only then block its writes
    #[arg(long)]
    confirm: bool,
    /// Clean up after a killed run: let etcd accept writes again, and remove the unfinished copy
    #[arg(long)]
    abort: bool,
    /// Migrate even if etcd has keys of API version 2, which are not copied
    #[arg(long)]
    without_v2_keys: bool,
    #[command(flatten)]
    compression: ValueCompression,
}

/// The directory in the commands of a dry run that names none.
const USUAL_DIRECTORY: &str = "/var/lib/quoin";
/// How often the copy is made, if users or roles keep changing.
const COPIES_MAX: usize = 3;
/// Writes stop when a round of catching up had at most this many revisions, or after `ROUNDS_MAX`.
const SHORT_ROUND: i64 = 64;
const ROUNDS_MAX: usize = 8;

const BACK_WHILE_SERVING: &str = "press Ctrl-C; etcd is unchanged";
const BACK_WHILE_PAUSED: &str =
    "press Ctrl-C; if quoinctl is killed, repeat its command with --abort";

/// Moves the cluster, checks whether it can be moved, or undoes a move that was killed.
pub fn migrate(context: &mut Context<'_>, arguments: &MigrateArgs) -> Result<(), CommandError> {
    let path = arguments.data_dir.as_deref();
    if let Some(path) = path.filter(|_| arguments.abort) {
        return abort(context, path);
    }
    let cluster = Cluster::check(context)?;
    version_2::check(&cluster, arguments.without_v2_keys)?;
    if let Some(path) = path {
        directory::check(path, cluster.file_bytes + cluster.used_bytes)?;
    }
    context.line_now(format_args!(
        "etcd {} can be migrated: {}, {}",
        cluster.version,
        cluster.member_names(),
        megabytes(cluster.used_bytes)
    ))?;
    let commands = start::commands(
        context,
        &cluster,
        path.unwrap_or(Path::new(USUAL_DIRECTORY)),
    );
    context.line_now(format_args!(
        "when the migration is complete, these commands start the cluster:\n\n{commands}"
    ))?;
    let Some(path) = path.filter(|_| !arguments.dry_run) else {
        return context.line("nothing was changed");
    };
    let mut console = Console::new(context)?;
    for _ in 0..COPIES_MAX {
        if attempt(&mut console, &cluster, path, arguments)? {
            return Ok(());
        }
        console.line("users or roles have changed, so the copy starts over")?;
    }
    Err(refusal(
        "users or roles keep changing; stop the client that changes them, and run this command again",
    ))
}

fn abort(context: &mut Context<'_>, path: &Path) -> Result<(), CommandError> {
    // Dropping the directory removes the copy, before etcd can move on from it.
    drop(Directory::open_unfinished(path)?);
    let lifted = context.first_remote(alarm::lift_all)?;
    context.line(match lifted {
        0 => "no migration has blocked writes to etcd",
        _ => "etcd accepts writes again; make sure that no quoin serves a copy of it",
    })
}

/// Moves the cluster. Returns false, with etcd serving, if its users have changed since the snapshot:
/// only a snapshot contains their password hashes.
fn attempt(
    console: &mut Console<'_, '_>,
    cluster: &Cluster,
    path: &Path,
    arguments: &MigrateArgs,
) -> Result<bool, CommandError> {
    let users = cluster.users_version()?;
    let directory = Directory::create(path)?;
    console.step("1/5 copying etcd's store", BACK_WHILE_SERVING)?;
    let compress_values = arguments.compression.compress_values;
    let mut copy = StoreCopy::make(console, cluster, &directory, compress_values)?;

    console.step("2/5 following the changes", BACK_WHILE_SERVING)?;
    copy.catch_up(console, cluster.revision()?)?;
    let mut remainder = Remainder::begin(console, cluster, &copy)?;
    hashes::compare_history(console, cluster, &mut copy)?;
    if arguments.confirm {
        follow_until_confirmed(console, &mut copy)?;
    }
    // Hours may have passed since the first check.
    version_2::check(cluster, arguments.without_v2_keys)?;
    let mut leases = Leases::default();
    leases.read(cluster)?;
    let shutdown = Shutdown::prepare(console, cluster)?;
    for _ in 0..ROUNDS_MAX {
        let before = copy.revision();
        copy.catch_up(console, cluster.revision()?)?;
        remainder.advance(console, &mut copy)?;
        copy.flush()?;
        if copy.revision() - before <= SHORT_ROUND {
            break;
        }
    }
    if cluster.users_version()? != users {
        return Ok(false);
    }

    console.step("3/5 stopping etcd's writes", BACK_WHILE_PAUSED)?;
    let alarm = Alarm::new();
    let mut pause = || -> Result<bool, CommandError> {
        let began = Instant::now();
        alarm.raise(&cluster.source)?;
        if !copy_the_rest(
            console,
            cluster,
            &mut copy,
            &mut remainder,
            &mut leases,
            users,
        )? {
            return Ok(false);
        }
        let milliseconds = began.elapsed().as_secs_f64() * 1e3;
        console.line(format_args!("    this took {milliseconds:.1} ms"))?;
        shutdown.wait(console, cluster, (alarm, copy.revision(), users))?;
        Ok(true)
    };
    match pause() {
        Ok(true) => finish(console, cluster, copy, directory).map(|()| true),
        Ok(false) => alarm
            .lift(cluster.members.iter().map(|member| &member.remote))
            .map(|()| false),
        Err(error) => Err(
            match alarm.lift(cluster.members.iter().map(|member| &member.remote)) {
                Ok(()) => error.with_note("etcd accepts writes again"),
                Err(also) => error.with_note(also),
            },
        ),
    }
}

fn follow_until_confirmed(
    console: &mut Console<'_, '_>,
    copy: &mut StoreCopy,
) -> Result<(), CommandError> {
    console.line("    press Enter to stop etcd's writes")?;
    while console.typed()?.is_none() {
        if console.has_no_more_input() {
            return Err(refusal(
                "--confirm waits for a line, but standard input has ended; etcd is unchanged",
            ));
        }
        if !copy.apply()? {
            thread::sleep(Duration::from_millis(10));
        }
    }
    Ok(())
}

/// Completes the copy while writes are stopped; returns false if the users have changed.
fn copy_the_rest(
    console: &mut Console<'_, '_>,
    cluster: &Cluster,
    copy: &mut StoreCopy,
    remainder: &mut Remainder,
    leases: &mut Leases,
    users: UsersVersion,
) -> Result<bool, CommandError> {
    if cluster.users_version()? != users {
        return Ok(false);
    }
    // The source has applied the alarm, so all that it reports from here on is final.
    let revision = cluster.revision()?;
    copy.catch_up(console, revision)?;
    remainder.compare(console, copy)?;
    leases.read(cluster)?;
    copy.take_over(cluster, &leases.records())?;
    console.line(format_args!(
        "    the remaining changes are equal, up to the last revision, {revision}"
    ))?;
    Ok(true)
}

/// Makes the directory one that quoin accepts, after etcd has stopped.
fn finish(
    console: &mut Console<'_, '_>,
    cluster: &Cluster,
    copy: StoreCopy,
    directory: Directory,
) -> Result<(), CommandError> {
    let moved = copy.complete(cluster).map_err(|error| {
        error.with_note("start etcd again, then repeat this command with --abort")
    })?;
    let path = directory.keep();
    let path = path.display();
    console.line(format_args!(
        "5/5 etcd has stopped: start quoin now on {path}, with the commands above"
    ))?;
    console.line(format_args!(
        "    it has revision {}; leases: {}, users: {}, roles: {}",
        moved.revision, moved.leases, moved.users, moved.roles
    ))?;
    for id in moved.granted_leases {
        console.line(format_args!(
            "    etcd had keys of the lease {id:016x}, but had lost the lease; quoin has granted it again"
        ))?;
    }
    console.line(format_args!(
        "    to go back before quoin has served: move {path} away, start etcd, and repeat this \
         command with --abort\n    \
         to go back later: 'quoinctl snapshot export' writes a snapshot that etcdutl restores"
    ))
}
