//! Opens the log and the tree of a member: installs a snapshot that it has received, and stands in
//! for a store that has yet to arrive or cannot be used.

use super::member::OpenedMember;
use crate::config::Config;
use crate::data_dir::fence;
use crate::data_dir::storage::Storage;
use crate::runtime::machine::{allocator, bus_errors, memory};
use crate::runtime::peers::MissingStore;
use crate::runtime::self_managing::StoreAtStart;
use crate::runtime::startup::requirements;
use quoin_data::data_dir::{DataDir, Identity, PLACEHOLDER_STORE, TREE, ids};
use quoin_data::start_error::StartError;
use quoin_etcd::ids::MemberId;
use quoin_node_base::membership::Membership;
use quoin_replica::TreeStateMachine;
use quoin_replica::cluster::install::{InstallError, Installation, MemberFiles, install};
use quoin_replica::consensus::RecoveredLog;
use quoin_state::apply::{BatchLimits, StateMachine, version_floor};
use quoin_state::limits;
use quoin_storage::disk::{Disk, RealDisk};
use quoin_storage::log::{LogOptions, LogWriter};
use quoin_storage::tree::{self, TreeHandle, TreeOptions};
use std::sync::Arc;
use std::time::Instant;

/// An empty file, which says that the last process could not read a page of the tree file.
const UNREADABLE: &str = "unreadable";

/// The directories of the tree and of the log.
pub struct Disks {
    pub data: Arc<dyn Disk>,
    pub log: Arc<dyn Disk>,
    /// The size of the log's new segments, if it is not the usual one.
    pub segment_bytes: Option<u64>,
    /// The size of the tree's reserve.
    pub reserve_bytes: u64,
}

/// A recovered log and tree.
pub struct Store {
    pub log: LogWriter,
    pub recovered: RecoveredLog,
    pub machine: TreeStateMachine,
    pub tree: TreeHandle,
    /// If so, log and tree are only an empty placeholder store, with which the member can answer probes.
    pub missing: Option<MissingStore>,
    /// Whether the member must never vote again with its log.
    pub is_fenced: bool,
    /// What is left to a server that manages itself.
    pub at_start: StoreAtStart,
}

fn tree_options(disks: &Disks) -> TreeOptions {
    TreeOptions {
        dirty_bytes_max: memory::plan(1).dirty_bytes_pause
            + (limits::DIRTY_BYTES_MAX - limits::DIRTY_BYTES_PAUSE),
        reserve_file_bytes: disks.reserve_bytes,
        write_buffer_bytes: memory::plan(1).write_buffer_bytes,
        hint_bytes: memory::plan(1).hint_bytes,
        ..TreeOptions::default()
    }
}

fn log_options(disks: &Disks, identity: &Identity) -> Result<LogOptions, StartError> {
    // The seed of the log must stay secret, so it is a random number of its own: clients can compute
    // other seeds from what they see, such as lease ids.
    let usual = LogOptions::new(identity.segment_id(), ids::random()?);
    Ok(LogOptions {
        segment_bytes: disks.segment_bytes.unwrap_or(usual.segment_bytes),
        ..usual
    })
}

/// Returns the size of the tree's reserve. A temporary server has none: on a full disk, it can be
/// replaced instead of recovered.
pub fn reserve_bytes(config: &Config) -> u64 {
    if config.is_temporary {
        0
    } else {
        limits::TREE_RESERVE_BYTES
    }
}

/// Returns a small size for segments if the server is temporary, or if a test that needs to restart
/// it asks a debug build for that. A new server fills two segments with zeros, which with the usual
/// size is most of what a short test writes.
pub fn small_segment_bytes(config: &Config) -> Option<u64> {
    let is_asked = config.is_temporary
        || cfg!(debug_assertions) && std::env::var_os("QUOIN_TEST_SMALL_LOG").is_some();
    // A segment must hold the longest entry.
    let has_usual_requests = config.request_bytes_max <= limits::REQUEST_BYTES_DEFAULT
        && config.txn_ops_max <= limits::TXN_OPS_DEFAULT;
    (is_asked && has_usual_requests).then_some(4 * limits::MIB as u64)
}

impl Store {
    pub fn open(
        config: &Config,
        dir: &DataDir,
        disks: &Disks,
        member: &mut OpenedMember,
    ) -> Result<Store, StartError> {
        remove_placeholder(dir);
        let mut store = match Store::open_real(config, dir, disks, member) {
            Err(StartError::LostData(why) | StartError::DamagedLog(why))
                if may_rejoin(config, member) =>
            {
                let mut store = placeholder_store(dir, MissingStore::LogLost)?;
                store.at_start.lost_log = Some(why);
                store
            }
            opened => opened?,
        };
        store.is_fenced = fence::is_set(&*disks.data)?;
        Ok(store)
    }

    /// Returns the placeholder of a server that manages itself, and has no store.
    pub fn waiting(dir: &DataDir) -> Result<Store, StartError> {
        remove_placeholder(dir);
        placeholder_store(dir, MissingStore::Waiting)
    }

    /// Returns whether the member begins without taking part in its cluster.
    pub fn is_detached(&self, config: &Config) -> bool {
        config.self_managing.is_enabled || self.is_fenced
    }

    fn open_real(
        config: &Config,
        dir: &DataDir,
        disks: &Disks,
        member: &mut OpenedMember,
    ) -> Result<Store, StartError> {
        if !member.identity.initialized {
            fence::lift(&*disks.data)?;
        }
        let is_installed = install_snapshot(disks, &mut member.identity)?;
        let identity = member.identity;
        let mut cluster_file = member.cluster_file.get();
        cluster_file.is_damaged |= std::fs::remove_file(dir.store_path().join(UNREADABLE)).is_ok();
        // A member must start on a full disk. The cluster file is written as soon as that is possible.
        let _ = member
            .cluster_file
            .update(|cluster_file| cluster_file.is_damaged = false);
        if cluster_file.initial_members.is_empty() && !identity.initialized {
            return placeholder_store(dir, MissingStore::Joining);
        }
        let may_repair = identity.initialized
            && cluster_file.members.len() > 1
            && !member.forces_unconditionally(config);
        let opened = if cluster_file.is_damaged && may_repair && !is_installed {
            Err((
                StartError::DamagedTree("the tree file is damaged".into()),
                true,
            ))
        } else {
            Store::recover(dir, disks, member)
                .and_then(|mut store| store.check_members(dir, member).map(|()| store))
                .map_err(|error| (error, false))
        };
        let mut store = match opened {
            Ok(store) => store,
            Err((StartError::DamagedTree(what), can_open)) if may_repair => {
                let log_base = intact_log(disks, &identity, &what)?;
                crate::log_error!("{what}; the log is intact, so this member repairs itself");
                return placeholder_store(dir, MissingStore::Damaged { log_base, can_open });
            }
            Err((error, _)) => return Err(error),
        };
        if may_rejoin(config, member) {
            store.check_log()?;
        }
        requirements::warn_if_tree_is_limited(store.tree.size_limit(), config.quota_bytes);
        store.at_start.awaits_force = store.force_if_due(config, dir, &*disks.data, member)?;
        Ok(store)
    }

    /// Refuses a log that does not continue the tree, as the replica would.
    fn check_log(&self) -> Result<(), StartError> {
        let meta = self.machine.meta();
        let log = &self.recovered;
        let applied = meta.applied_index;
        let has_applied = (log.terms.base().index..=log.last_index).contains(&applied)
            && log.terms.term(applied).unwrap_or(0) == meta.applied_term;
        if log.last_index > 0 && has_applied {
            return Ok(());
        }
        Err(StartError::LostData(format!(
            "the log ends at entry {}, and does not continue the tree file, which has entry {applied}",
            log.last_index
        )))
    }

    fn recover(dir: &DataDir, disks: &Disks, member: &OpenedMember) -> Result<Store, StartError> {
        let started = Instant::now();
        let identity = member.identity;
        let Storage {
            log,
            recovered,
            writer,
            shared,
            is_repaired,
        } = Storage::open(
            dir,
            Arc::clone(&disks.data),
            Arc::clone(&disks.log),
            identity,
            log_options(disks, &identity)?,
            &tree_options(disks),
        )?;
        // The images of the log's segments are freed, and must not add to the memory of the replay.
        allocator::return_freed_memory();
        if is_repaired {
            // Only a metric depends on this record.
            let _ = member
                .cluster_file
                .update(|cluster_file| cluster_file.repairs += 1);
        }
        report_map_errors(&shared, dir)?;
        let machine = StateMachine::open(writer, BatchLimits::default())?;
        let revision = machine.meta().revision;
        let applied = machine.meta().applied_index;
        crate::log_info!(
            "recovered revision {revision} and applied index {applied}; the log has {} entries up \
             to index {}; this took {} ms",
            recovered.last_index - recovered.terms.base().index,
            recovered.last_index,
            started.elapsed().as_millis()
        );
        Ok(Store {
            log,
            recovered,
            machine,
            tree: shared,
            missing: None,
            is_fenced: false,
            at_start: StoreAtStart::default(),
        })
    }

    /// Returns the ids of the members as of the last applied entry.
    pub(super) fn member_ids(&self, member: &OpenedMember) -> Vec<MemberId> {
        // A new member has stored none yet. The replica reports a membership that cannot be decoded.
        let stored = Membership::decode(&self.machine.meta().conf_state);
        stored.map_or_else(
            |_| member.cluster_file.get().initial_members,
            |stored| stored.ids().into_iter().map(MemberId).collect(),
        )
    }

    /// Refuses to serve alone where the operator expects a cluster, and no change of the members
    /// explains the difference.
    fn check_members(&mut self, dir: &DataDir, member: &OpenedMember) -> Result<(), StartError> {
        let has_changed = version_floor(&self.machine.store_mut().begin())? > 0
            || Membership::decode(&self.machine.meta().conf_state)
                .is_ok_and(|stored| !stored.removed.is_empty())
            || self.recovered.unapplied.last_member_change.is_some();
        let what = if has_changed {
            return Ok(());
        } else if member.is_listed_with_others {
            "a server that runs alone, but the flags list several members"
        } else if self.member_ids(member) != member.cluster_file.get().initial_members {
            "a member that an earlier version has started without the others of its cluster"
        } else {
            return Ok(());
        };
        let path = dir.path().to_owned();
        Err(StartError::OtherCluster { path, what })
    }
}

/// Returns whether a member without a usable log can give up its store, and join its cluster again.
fn may_rejoin(config: &Config, member: &OpenedMember) -> bool {
    config.self_managing.is_enabled && member.cluster_file.get().members.len() > 1
}

/// Installs a snapshot that the last process has received; returns whether there was one.
fn install_snapshot(disks: &Disks, identity: &mut Identity) -> Result<bool, StartError> {
    let files = MemberFiles {
        disk: &disks.data,
        tree: (TREE, &tree_options(disks)),
        log: (&disks.log, &log_options(disks, identity)?),
        has_had_log: identity.initialized,
    };
    let initialized = Identity {
        initialized: true,
        ..*identity
    };
    let installed =
        install(&files, &mut || initialized.store(&*disks.data)).map_err(|error| match error {
            InstallError::Log(error) => error.into(),
            InstallError::Tree(error) => error.into(),
            lost @ InstallError::LogLost => StartError::LostData(lost.to_string()),
        })?;
    match installed {
        Installation::Nothing => {}
        Installation::Discarded => {
            crate::log_warn!("the received snapshot is damaged or too old, and was removed")
        }
        Installation::Installed(index) => {
            crate::log_info!("installed the snapshot up to entry {index}");
            *identity = initialized;
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the entry after which the log begins. Fails if the log is damaged or gone, too: the member
/// has then forgotten its votes, and no snapshot helps. `damage` is that of the tree.
fn intact_log(disks: &Disks, identity: &Identity, damage: &str) -> Result<u64, StartError> {
    let options = LogOptions {
        applied_index: u64::MAX,
        ..log_options(disks, identity)?
    };
    let (_, recovered) = LogWriter::open(Arc::clone(&disks.log), options)?;
    match recovered.last_index {
        0 => Err(StartError::LostData(format!(
            "{damage}; {}",
            InstallError::LogLost
        ))),
        _ => Ok(recovered.terms.base().index),
    }
}

fn remove_placeholder(dir: &DataDir) {
    // There usually is none. One that stays is noticed when the next one is created.
    let _ = std::fs::remove_dir_all(dir.store_path().join(PLACEHOLDER_STORE));
}

fn placeholder_store(dir: &DataDir, missing: MissingStore) -> Result<Store, StartError> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(&dir.store_path().join(PLACEHOLDER_STORE))?);
    let options = TreeOptions {
        address_space_bytes: 64 << 20,
        dirty_bytes_max: 4 << 20,
        reserve_file_bytes: 0,
        ..TreeOptions::default()
    };
    let (writer, tree) = tree::open(Arc::clone(&disk), TREE, options)?;
    let options = LogOptions {
        segment_bytes: 64 << 10,
        ..LogOptions::new(ids::random()?, ids::random()?)
    };
    let (mut log, mut recovered) = RecoveredLog::open(disk, options, limits::LOG_TAIL_BYTES)?;
    recovered.bootstrap(&mut log)?;
    let machine = StateMachine::open(writer, BatchLimits::default())?;
    Ok(Store {
        log,
        recovered,
        machine,
        tree,
        missing: Some(missing),
        is_fenced: false,
        at_start: StoreAtStart::default(),
    })
}

/// Makes a read that fails in the memory map count as damage of the tree file.
fn report_map_errors(shared: &TreeHandle, dir: &DataDir) -> Result<(), StartError> {
    let file = shared.page_file();
    let [path, marker] = [TREE, UNREADABLE].map(|name| dir.store_path().join(name));
    let start = file.map().address();
    bus_errors::handle(start..start + file.map().address_space(), &path, &marker)
        .map_err(StartError::system("the SIGBUS handler cannot be installed"))
}
