//! Makes a store that `quoinctl` has restored from an archive the store of a server that manages itself.
//!
//! The restore goes to a directory of its own. The identity decides: once the data directory has one, the
//! restored tree file is its store, and each start moves it into place until that is done.

use quoin_data::data_dir::directory::{SPARE, data_dir_error};
use quoin_data::data_dir::layout::MEMBER;
use quoin_data::data_dir::{DataDir, Steps, TREE, ids, paths};
use quoin_data::start_error::StartError;
use quoin_etcd::Member;
use quoin_etcd::ids::MemberId;
use quoin_node_base::cluster_version::MINIMUM;
use quoin_replica::cluster::context;
use quoin_state::apply::{RosterChange, change_roster};
use quoin_storage::disk::RealDisk;
use quoin_storage::tree::{self, TreeOptions};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

/// In the directory of the store: the data directory that `quoinctl` creates.
const STAGED: &str = "from-archive";

/// Returns the data directory to restore to.
pub fn staged(dir: &DataDir) -> PathBuf {
    dir.store_path().join(STAGED)
}

/// Removes what was restored, durably.
pub fn discard(dir: &DataDir) -> Result<(), StartError> {
    let staged = staged(dir);
    if !staged.exists() {
        return Ok(());
    }
    let removed = fs::remove_dir_all(&staged).and_then(|()| paths::sync(dir.store_path()));
    removed.map_err(|error| data_dir_error(&staged, error))
}

/// Opens a vacancy in the restored store for each of these servers. It serves no keys until they vote.
pub fn await_members(dir: &DataDir, others: &[Member]) -> Result<(), StartError> {
    let disk = Arc::new(RealDisk::open_existing(&staged(dir).join(MEMBER))?);
    let (mut writer, _shared) = tree::open(disk, TREE, TreeOptions::default())?;
    let meta = writer.user_data().to_vec();
    let mut txn = writer.begin();
    for other in others {
        let vacancy = Member {
            id: MemberId(ids::random()?.max(1)),
            directory: None,
            is_awaited: true,
            ..other.clone()
        };
        let change = RosterChange {
            member: None,
            vacancy: Some(context::opened(&vacancy)),
            version_floor: MINIMUM,
        };
        change_roster(&mut txn, &change)?;
    }
    txn.commit(&meta);
    writer
        .checkpoint_now()?
        .then_some(())
        .ok_or(StartError::Full)
}

/// Moves a restored tree file into place if the data directory has a new identity, and removes the rest.
pub fn install(dir: &DataDir, steps: Steps<'_>) -> Result<(), StartError> {
    let store = staged(dir).join(MEMBER);
    if store.exists()
        && dir
            .identity(&dir.disk()?)?
            .is_some_and(|identity| !identity.initialized)
    {
        // A reserve without a tree file would mean that the file was lost.
        for name in [TREE, SPARE]
            .into_iter()
            .filter(|name| store.join(name).exists())
        {
            steps.rename(&store.join(name), &dir.store_path().join(name))?;
        }
    }
    discard(dir)
}
