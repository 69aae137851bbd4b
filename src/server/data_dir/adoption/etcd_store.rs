//! The files of an etcd member: whether it is safe to convert them, and the conversion.

use super::etcd_v2::V2Store;
use super::etcd_wal::{self, Effect, Wal};
use quoin_data::data_dir::convert::{NewStore, Progress};
use quoin_data::data_dir::directory::{data_dir_error, lock_exclusive};
use quoin_data::data_dir::member_directory::{MEMBER, SNAP, read_identity};
use quoin_data::data_dir::restore::{RestoreError, RestoreOptions};
use quoin_data::data_dir::{DataDir, NewDirectory};
use quoin_data::etcd_file::EtcdFile;
use quoin_data::start_error::StartError;
use quoin_etcd::Member;
use quoin_etcd::ids::MemberId;
use quoin_replica::cluster::cluster_file::{CLUSTER_FILE, ClusterFile};
use quoin_storage::disk::{Disk, RealDisk};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The time between two log lines on the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The remedy for a database that may lack writes.
const RESTART_ETCD: &str = "start etcd on this directory again, write any key, and stop etcd with \
                            SIGTERM";

/// The database and the log of an etcd member that does not run.
pub struct EtcdStore {
    dir: PathBuf,
    file: EtcdFile,
    wal: Wal,
    /// Holds the lock that etcd takes, so that it does not start meanwhile.
    _locked: File,
}

fn refusal(dir: &Path, what: impl Display) -> StartError {
    StartError::NotConverted {
        path: dir.to_owned(),
        what: what.to_string(),
    }
}

fn unreadable(dir: &Path, error: impl Display) -> StartError {
    let what = format!("member/snap/db cannot be read: {error}; restore a backup");
    refusal(dir, what)
}

impl EtcdStore {
    /// Opens the store in the data directory `dir`; `None` if it lacks a database or a log. `log` is
    /// `--wal-dir`.
    pub fn open(dir: &Path, log: Option<&Path>) -> Result<Option<EtcdStore>, StartError> {
        let member = dir.join(MEMBER);
        let mut wal_dir = None;
        for place in log.into_iter().chain([&*member.join("wal"), dir]) {
            let files = etcd_wal::files(place).map_err(|error| data_dir_error(place, error))?;
            wal_dir = wal_dir.or((!files.is_empty()).then(|| place.to_owned()));
        }
        let database = member.join(SNAP).join("db");
        let failed = |error| data_dir_error(&database, error);
        let has_database = member.join(SNAP).is_dir() && database.try_exists().map_err(failed)?;
        let Some(wal_dir) = wal_dir.filter(|_| has_database) else {
            return Ok(None);
        };
        let locked = File::open(&database).map_err(failed)?;
        if !lock_exclusive(&locked).map_err(failed)? {
            return Err(refusal(dir, "etcd is still running; stop it with SIGTERM"));
        }
        let file = EtcdFile::open(&database).map_err(|error| unreadable(dir, error))?;
        // From 3.6 on, etcd records the version of its database, and keeps everything there.
        let has_v2 = file.summary().storage_version.is_none();
        let v2 = has_v2.then(|| V2Store::read(&member.join(SNAP)));
        let wal = Wal::read(&wal_dir, file.summary().consistent_index, v2).map_err(|what| {
            refusal(
                dir,
                format!("its WAL cannot be read: {what}; {RESTART_ETCD}"),
            )
        })?;
        Ok(Some(EtcdStore {
            dir: dir.to_owned(),
            file,
            wal,
            _locked: locked,
        }))
    }

    /// Returns whether etcd has begun with an empty store, and no client has written a key.
    pub fn is_unused(&self) -> bool {
        self.file.summary().revision <= 1 && !self.wal.is_restored
    }

    /// Returns whether the store has begun as a restored backup.
    pub fn is_restored(&self) -> bool {
        self.wal.is_restored
    }

    /// Checks that the database has everything that its cluster has acknowledged; returns the members.
    pub fn check(&self) -> Result<Vec<Member>, StartError> {
        if self.file.summary().is_corrupt() {
            let what = "it has the CORRUPT alarm: either 'quoinctl migrate' has moved it, and its \
                        directory has the newer data, or etcd has found it damaged; to use it \
                        anyway, start etcd and disarm the alarm";
            return Err(refusal(&self.dir, what));
        }
        let has_never_run = self.wal.is_restored && self.wal.term <= 1;
        let members = self.members(has_never_run);
        if members.len() > 1 && !has_never_run {
            let what = format!(
                "it is one of {} members of a cluster, and the others may have newer data; start \
                 etcd again and move the cluster with 'quoinctl migrate', or restore one snapshot \
                 of it for every member",
                members.len()
            );
            return Err(refusal(&self.dir, what));
        }
        self.check_complete()?;
        if members
            .iter()
            .all(|it| it.id != MemberId(self.wal.member_id))
        {
            let what = "the member does not belong to its cluster, so its data may be outdated; \
                        restore a snapshot of the cluster";
            return Err(refusal(&self.dir, what));
        }
        Ok(members)
    }

    /// Returns the members that etcd itself would find. Up to 3.5 it takes them from its store of
    /// version 2: after a restore, the database may list the members of the old cluster, too.
    fn members(&self, has_never_run: bool) -> Vec<Member> {
        let summary = self.file.summary();
        let stored = summary.members.iter().map(|member| Member {
            id: MemberId(member.id),
            name: member.name.clone(),
            peer_urls: member.peer_urls.clone(),
            ..Member::default()
        });
        let stored: Vec<Member> = stored.collect();
        let find = |id| stored.iter().find(|member| member.id == id);
        let logged = self
            .wal
            .members(|id| has_never_run || find(MemberId(MemberId(id).0)).is_some());
        match logged {
            Some(logged) if has_never_run => logged,
            Some(logged) if summary.storage_version.is_none() && !logged.is_empty() => {
                // Only the database shows a change of URLs.
                let newest = |member: Member| find(member.id).cloned().unwrap_or(member);
                logged.into_iter().map(newest).collect()
            }
            _ => stored,
        }
    }

    /// Checks that there are no keys of API version 2, which a conversion leaves out.
    pub fn check_no_v2_keys(&self) -> Result<(), StartError> {
        let keys = self.wal.v2.keys();
        if keys == 0 {
            return Ok(());
        }
        let what = format!(
            "it has up to {keys} keys of etcd's API version 2, which quoin does not serve; start etcd \
             again, move them to version 3 and delete them, or add --without-v2-keys to leave them \
             behind in etcd's files"
        );
        Err(refusal(&self.dir, what))
    }

    /// Checks that the database shows the effect of every entry. Comparing the indexes would refuse
    /// too much: etcd 3.4 stores its index only with changes of keys and users.
    fn check_complete(&self) -> Result<(), StartError> {
        let summary = self.file.summary();
        let last = self.wal.last_index;
        let applied = summary.consistent_index;
        if applied > last {
            let what = format!(
                "its database has entry {applied}, but its WAL ends at entry {last}; check \
                 --wal-dir, or create a data directory from the database alone with 'quoinctl \
                 snapshot restore --skip-hash-check'"
            );
            return Err(refusal(&self.dir, what));
        }
        let leases = self.file.leases();
        let leases = leases.map_err(|error| unreadable(&self.dir, error))?;
        let leases: BTreeSet<i64> = leases.iter().map(|(id, _)| *id).collect();
        let is_member = |id: MemberId| summary.members.iter().any(|member| member.id == id.0);
        // The effects are visited from the last, so these leases are revoked after the current one.
        let mut revoked = BTreeSet::new();
        let is_stored = |(_, effect): &(u64, Effect)| match effect {
            Effect::Nothing => true,
            Effect::GrantsLease(id) => leases.contains(id) || revoked.contains(id),
            Effect::RevokesLease(id) => {
                revoked.insert(*id);
                !leases.contains(id)
            }
            Effect::Compacts(revision) => *revision <= summary.compacted,
            Effect::AddsMember(member) => is_member(member.id),
            Effect::RemovesMember(id) => !is_member(MemberId(*id)),
            Effect::Writes => false,
        };
        let effects = self.wal.effects.iter().rev();
        let mut unapplied = effects.take_while(|(index, _)| *index > applied);
        if self.wal.base_index <= applied && unapplied.all(is_stored) {
            return Ok(());
        }
        let what = format!(
            "its WAL is ahead of its database (entry {last} against {applied}), as after a crash, \
             so the last writes would be lost; {RESTART_ETCD}"
        );
        Err(refusal(&self.dir, what))
    }

    /// Writes a store with the same data and ids to `directory`.
    pub fn convert(
        &self,
        directory: &Path,
        members: &[Member],
        compress_values: bool,
    ) -> Result<(), StartError> {
        let summary = self.file.summary();
        let ids = (self.wal.cluster_id, self.wal.member_id);
        crate::log_info!(
            "converting etcd's data in {}: member {:x} of cluster {:x}, revision {}, {} MiB",
            self.dir.display(),
            ids.1,
            ids.0,
            summary.revision,
            summary.bytes.div_ceil(1 << 20)
        );
        let started = Instant::now();
        let mut logged = Instant::now();
        let mut report = |progress: Progress| {
            if logged.elapsed() >= PROGRESS_INTERVAL {
                let percent = progress.done_bytes.saturating_mul(100) / progress.total_bytes.max(1);
                crate::log_info!("converting etcd's data: {percent}%");
                logged = Instant::now();
            }
        };
        let locked = (
            DataDir::lock_unchecked(directory)?,
            NewDirectory(Vec::new()),
        );
        let converted = NewStore::import_into(&self.file, locked, compress_values, &mut report)
            .and_then(|store| store.complete(&RestoreOptions::default(), Some(ids)));
        let converted = converted.map_err(|error| match error {
            RestoreError::Directory(error) => error,
            RestoreError::EtcdFile(error) => unreadable(&self.dir, error),
            other => refusal(&self.dir, other),
        })?;
        store_members(directory, members)?;
        if !converted.granted_leases.is_empty() {
            crate::log_warn!(
                "keys are attached to {} leases that etcd has lost; they were granted again, and the \
                 keys expire with them",
                converted.granted_leases.len()
            );
        }
        if !summary.alarms.is_empty() {
            crate::log_warn!("etcd had raised an alarm, which the converted store does not have");
        }
        crate::log_info!(
            "converted etcd's data: revision {}, {} events, {} leases and {} users in {} ms",
            converted.revision,
            converted.events,
            converted.leases,
            converted.users,
            started.elapsed().as_millis()
        );
        Ok(())
    }
}

/// Lists the members in the new store, unless its ids show that it runs alone. The flags could not
/// replace that list, because the ids may stem from other URLs and members.
fn store_members(directory: &Path, members: &[Member]) -> Result<(), StartError> {
    let identity = read_identity(directory)?;
    let Some(identity) = identity.filter(|it| members.len() > 1 || !it.is_sole_member()) else {
        return Ok(());
    };
    let mut initial_members = Vec::from_iter(members.iter().map(|member| member.id));
    initial_members.sort_unstable();
    let cluster_file = ClusterFile::new(identity.log_id, initial_members, members.to_vec());
    Ok(RealDisk::open_existing(directory)?.write_small(CLUSTER_FILE, &cluster_file.encode())?)
}
