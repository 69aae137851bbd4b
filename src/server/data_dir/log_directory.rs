//! Gives a store the log that belongs to it. Tools delete and replace the directory `member` without
//! regard to `--wal-dir`, so that directory may hold another log, which is set aside.

use quoin_data::data_dir::directory::{STOP_RECORD, is_segment};
use quoin_data::data_dir::steps::{Steps, names_in};
use quoin_data::data_dir::stop_record::{self, StopRecord};
use quoin_data::data_dir::{DataDir, Identity, ids, layout};
use quoin_data::start_error::StartError;
use quoin_replica::cluster::cluster_file::{CLUSTER_FILE, CLUSTER_FILE_BYTES_MAX, ClusterFile};
use quoin_storage::disk::Disk;
use quoin_storage::log::{self, LogError, LogOptions, LogWriter};
use quoin_storage::tree::TreeHandle;
use std::sync::Arc;

/// The locked directories of a server.
#[derive(Debug)]
pub struct Directories {
    /// The data directory.
    pub data: DataDir,
    /// The directory of the log, unless the log is with the store.
    pub log: Option<DataDir>,
}

/// Returns the error for a log that lies in `--wal-dir` of a data directory that has never been used.
pub(super) fn log_of_other_data() -> StartError {
    StartError::Storage(
        "the data directory is new, but the log belongs to other data: check whether the disk of the \
         data directory is mounted; only if you do not need that data, empty the log's directory, or \
         choose another with --wal-dir"
            .into(),
    )
}

impl Directories {
    /// Returns the directory that holds the log.
    pub fn log_dir(&self) -> &DataDir {
        self.log.as_ref().unwrap_or(&self.data)
    }

    /// Refuses to found a cluster if the log shows that the data directory had a store, and nothing
    /// shows that someone has deleted it.
    pub fn check_before_bootstrap(&self) -> Result<(), StartError> {
        let is_unused =
            !layout::has_store(self.data.path()) && !layout::is_marked(self.data.path());
        if is_unused && !segments(self.log_dir())?.is_empty() {
            Err(log_of_other_data())
        } else {
            Ok(())
        }
    }

    /// Makes the log that of the store with this identity, if the store has what that takes: it is new,
    /// or has a stop record. Otherwise opening the log finds out whether it fits.
    pub fn prepare_log(&self, identity: &mut Identity, steps: Steps<'_>) -> Result<(), StartError> {
        let store = self.data.disk()?;
        let log = self.log_dir().disk()?;
        if !identity.initialized {
            if self.data.is_inside() && is_other_log(&log, identity)? {
                set_aside(self.log_dir(), steps)?;
            }
            return steps.remove(self.data.store_path(), STOP_RECORD);
        }
        let mut record = StopRecord::read(&store, identity)?;
        // The directory comes from a server without --wal-dir.
        let has_own_log = record.is_none()
            && self.log.is_some()
            && self.data.is_inside()
            && !segments(&self.data)?.is_empty()
            && (segments(self.log_dir())?.is_empty() || is_foreign(&log, identity));
        if has_own_log && stop_record::record(&store, &store, identity)? {
            record = StopRecord::read(&store, identity)?;
            set_aside(&self.data, steps)?;
        }
        if let Some(record) = record
            && !record.is_end_of(&log, identity)?
        {
            let cluster_file = store
                .read_small(CLUSTER_FILE, CLUSTER_FILE_BYTES_MAX)?
                .and_then(|it| ClusterFile::decode(&it));
            if cluster_file.is_some_and(|cluster_file| cluster_file.members.len() > 1)
                && record.is_behind(&log, identity)
            {
                // The other members rely on the votes and acknowledgements in that log.
                crate::log_warn!(
                    "the log in --wal-dir is newer than the directory 'member', and this member \
                     continues with it; to restore a whole cluster from copies, empty --wal-dir on \
                     all members"
                );
            } else {
                self.renew_log(&record, identity, steps)?;
            }
        }
        // From now on the log may get entries that the record lacks.
        steps.remove(self.data.store_path(), STOP_RECORD)?;
        // An earlier process may have removed the record, and ended before it could sync.
        Ok(store.sync_dir()?)
    }

    fn renew_log(
        &self,
        record: &StopRecord,
        identity: &mut Identity,
        steps: Steps<'_>,
    ) -> Result<(), StartError> {
        let log_dir = self.log_dir();
        let path = self.log_dir().store_path();
        set_aside(log_dir, steps)?;
        // The old log may come back, as when its disk is mounted again, and would lack newer writes.
        identity.renewed_log_id = ids::random()?.max(1);
        steps.run(path, || Ok(()))?;
        identity.write(&self.data.disk()?)?;
        steps.run(path, || Ok(()))?;
        let options = LogOptions::new(identity.segment_id(), ids::random()?);
        let (mut log, _) = LogWriter::open(Arc::new(log_dir.disk()?), options)?;
        steps.run(path, || Ok(()))?;
        record.write_to(&mut log)?;
        crate::log_warn!(
            "{} did not hold the log with which the server stopped, so a new log begins there after \
             entry {}, the last one of that stop; unless you have restored or copied the directory \
             'member', check --wal-dir and whether its disk is mounted",
            path.display(),
            record.last_index()
        );
        Ok(())
    }

    /// Returns whether the directory `member` needs a stop record to be complete.
    pub fn needs_stop_record(&self) -> bool {
        self.log.is_some() && self.data.is_inside()
    }

    /// Writes the stop record again if a start has removed it, and has then failed.
    pub fn record_failed_start(&self, bytes_max: usize) {
        if self.needs_stop_record() && !self.data.store_path().join(STOP_RECORD).exists() {
            // The error of the start is the one to report.
            let _ = self.record_stop(None, bytes_max);
        }
    }

    /// Writes the stop record, if it fits into `bytes_max`. The process must never write to the log again.
    /// `open_tree` is the tree file, if this process has it open.
    pub fn record_stop(
        &self,
        open_tree: Option<&TreeHandle>,
        bytes_max: usize,
    ) -> Result<(), StartError> {
        let store = self.data.disk()?;
        let log = self.log_dir().disk()?;
        match self.data.identity(&store)?.filter(|it| it.initialized) {
            Some(identity)
                if !stop_record::record_within(&store, open_tree, &log, &identity, bytes_max)? =>
            {
                Err(StartError::Storage(
                    "the log does not continue the tree file".into(),
                ))
            }
            _ => Ok(()),
        }
    }
}

/// Returns the names of the log's files in a directory.
pub fn segments(dir: &DataDir) -> Result<Vec<String>, StartError> {
    names_in(dir.store_path(), is_segment)
}

/// Checks a log without changing it.
fn check(log: &dyn Disk, identity: &Identity) -> Result<(), LogError> {
    // The second argument is a seed that only new segments use.
    log::check(log, &LogOptions::new(identity.segment_id(), 0)).map(drop)
}

fn is_foreign(log: &dyn Disk, identity: &Identity) -> bool {
    matches!(
        log::check_headers(log, identity.segment_id()),
        Err(LogError::Foreign { .. })
    )
}

/// Returns whether a new store cannot continue the log, as it can that of an interrupted first start.
fn is_other_log(log: &dyn Disk, identity: &Identity) -> Result<bool, StartError> {
    match check(log, identity) {
        Err(LogError::Disk(error)) => Err(error.into()),
        checked => Ok(checked.is_err()),
    }
}

fn set_aside(dir: &DataDir, steps: Steps<'_>) -> Result<(), StartError> {
    let names = segments(dir)?;
    if !names.is_empty() {
        let aside = steps.set_aside(dir.store_path(), &names)?;
        crate::log_warn!(
            "the server does not continue the log that it has found in {}; that log is kept in {}",
            dir.store_path().display(),
            aside.display()
        );
    }
    Ok(())
}
