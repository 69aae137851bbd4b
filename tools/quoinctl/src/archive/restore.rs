//! `archive restore`: creates a data directory for a moment, and says what is uncertain about it.

use super::catalog::Catalog;
use super::moment::{Moment, Target};
use super::parent::Parent;
use super::storage::Location;
use crate::bump_flags::{BumpFlags, report_due_bump};
use crate::compression_flags::ValueCompression;
use crate::data::snapshots::{LogDirectory, report_auth};
use crate::error::{CommandError, failed};
use crate::new_cluster::NewCluster;
use clap::Args;
use quoin_data::data_dir::convert::{NewStore, StoreUse};
use quoin_data::data_dir::restore::{RestoreError, RestoreOptions};
use quoin_storage::mvcc::lease::LeaseRecord;
use std::io::{self, Write};
use std::path::PathBuf;

/// The seconds of a lease that the archiver has never seen. With a long time, a lock would stay held.
const UNKNOWN_TTL: i64 = 60;

/// The arguments of `archive restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// The archive: a directory or s3://BUCKET/PREFIX
    dir: PathBuf,
    /// The data directory to create
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    #[command(flatten)]
    log: LogDirectory,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    bump: BumpFlags,
    /// Disable authentication, but keep users and roles; use this if root's password is lost
    #[arg(long)]
    disable_auth: bool,
    #[command(flatten)]
    compression: ValueCompression,
    #[command(flatten)]
    cluster: NewCluster,
}

/// Runs the command.
pub fn restore(arguments: &RestoreArgs, out: &mut dyn Write) -> Result<(), CommandError> {
    let mut options = RestoreOptions {
        disable_auth: arguments.disable_auth,
        ..arguments
            .bump
            .applied_to(arguments.cluster.restore_options()?)
    };
    arguments.log.check(&arguments.data_dir)?;
    let (moment, catalog) = arguments.target.find(&Location::open(&arguments.dir)?)?;
    catalog.warn();
    let (replay, revision) = (&moment.replay, moment.replay.revision);
    let purpose = StoreUse::Server {
        compress_values: arguments.compression.compress_values,
    };
    let mut store =
        NewStore::create(&arguments.data_dir, replay.base.compacted, purpose).map_err(failed)?;
    let compacts = arguments.bump.compacts();
    if compacts {
        store.allow_compaction(revision);
    }
    replay.fill(&mut store)?;
    let unknown_leases = add_leases(&mut store, &moment).map_err(failed)?;
    let users = moment.state.users.clone().unwrap_or_default();
    store
        .add_users(users.summary, &users.records)
        .map_err(failed)?;
    let label = catalog.histories.named(&replay.chain.name)?.label();
    if let Some(record) = (Parent { label, revision }).encode() {
        store.set_parent(&record).map_err(failed)?;
    }
    if options.is_bump_due || options.bump_revision > 0 {
        // Clients may have seen any revision of the archive.
        let highest_above = catalog.highest - revision;
        options.bump_revision = options.bump_revision.saturating_add(highest_above);
    }
    if compacts {
        store
            .compact(revision)
            .and_then(|()| store.purge())
            .map_err(failed)?;
    }
    let restored = store.complete(&options, None).map_err(failed)?;
    let when = when(&moment);
    let dir = arguments.data_dir.display();
    writeln!(out, "replayed {} changes", restored.events)?;
    writeln!(out, "restored revision {revision} {when} to {dir}")?;
    report_first_revision(&options, restored.revision, out)?;
    report_history(&catalog, &replay.chain.name, out)?;
    report_auth(users.summary, options.disable_auth, out)?;
    if restored.leases > 0 {
        writeln!(out, "not exact: each lease restarts with its full TTL")?;
    }
    if unknown_leases > 0 {
        writeln!(
            out,
            "not exact: the archiver has not seen {unknown_leases} of the leases; they get {UNKNOWN_TTL} seconds"
        )?;
    }
    Ok(report_uncertainty(&moment, &arguments.target, out)?)
}

/// Says what clients of the old store will notice of a store that has been restored with this revision.
fn report_first_revision(
    options: &RestoreOptions,
    revision: i64,
    out: &mut dyn Write,
) -> io::Result<()> {
    if options.is_bump_due {
        report_due_bump(options, out)
    } else if options.mark_compacted {
        writeln!(
            out,
            "the store begins at revision {revision}, which is marked compacted"
        )
    } else {
        writeln!(
            out,
            "clients of the old store will not notice the restore, so keep them away"
        )
    }
}

/// Names the chain, if the archive has others.
fn report_history(catalog: &Catalog, chain: &str, out: &mut dyn Write) -> Result<(), CommandError> {
    if catalog.spans().any(|span| span.chain.name != chain) {
        writeln!(
            out,
            "this is the history of {chain}; 'quoinctl archive status' shows the others"
        )?;
    }
    if catalog.histories.named(chain)?.is_rejected() {
        writeln!(
            out,
            "not the current history: an operator has accepted another one"
        )?;
    }
    Ok(())
}

/// Says when the store had the revision of a moment.
fn when(moment: &Moment) -> String {
    let (time, revision) = (moment.state.time, moment.replay.revision);
    match &moment.next {
        _ if moment.state.revision == revision => format!("of {time}"),
        Some(next) => format!("from between {time} and {}", next.time),
        None => format!("from after {time}"),
    }
}

/// Grants the leases of the moment; returns the number of those whose time is unknown.
fn add_leases(store: &mut NewStore, moment: &Moment) -> Result<usize, RestoreError> {
    let record = |(&id, &ttl)| {
        (
            id,
            LeaseRecord {
                ttl,
                remaining: 0,
                granted_at: 0,
            },
        )
    };
    store.set_leases(&Vec::from_iter(moment.state.leases.iter().map(record)))?;
    let mut unknown = 0;
    store.grant_missing_leases(|id| {
        let seen_later = moment.next.as_ref().and_then(|next| next.leases.get(&id));
        unknown += usize::from(seen_later.is_none());
        seen_later.copied().unwrap_or(UNKNOWN_TTL)
    })?;
    Ok(unknown)
}

/// Says what has happened between the marks around the moment, and so may belong to it.
fn report_uncertainty(moment: &Moment, target: &Target, out: &mut dyn Write) -> io::Result<()> {
    let (state, time) = (&moment.state, moment.state.time);
    if moment.has_clock_jumped {
        writeln!(
            out,
            "not exact: the archiver's clock has jumped over this time; this is the state when \
             it passed that time normally"
        )?;
    }
    if let Some(before) = moment.other_users {
        writeln!(
            out,
            "not exact: users or roles have changed at this revision; for the earlier ones, use --time {before}"
        )?;
    }
    let Some(next) = &moment.next else {
        return writeln!(
            out,
            "not exact: the archive is complete only up to {time}, {}",
            time.age()
        );
    };
    let mut later = state.clone();
    later.advance(next.clone());
    let revisions = format!("the later changes up to revision {}", later.revision);
    for (has_changed, what) in [
        (
            target.time.is_some() && later.revision > state.revision,
            &*revisions,
        ),
        (later.users != state.users, "changes of users or roles"),
        (
            later.leases != state.leases,
            "grants, revocations or expiries of leases without keys",
        ),
    ] {
        if has_changed {
            writeln!(
                out,
                "not exact: {what} are left out; they lie between {time} and {}",
                later.time
            )?;
        }
    }
    Ok(())
}
