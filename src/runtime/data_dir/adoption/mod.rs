//! Adopts the store in the folder `member` before a server opens its data directory: the files of
//! etcd, or a restored store that a tool has copied there.

mod etcd_store;
mod etcd_wal;
mod staging;

use self::etcd_store::EtcdStore;
use self::staging::Staging;
use crate::runtime::data_dir::directory::{data_dir_error, is_data_file, is_segment};
use crate::runtime::data_dir::member_folder::{
    self, GUARDED, MEMBER, MIGRATION, MemberFolder, RESTORED, Snap, link_or_copy, read_identity,
    refusal,
};
use crate::runtime::data_dir::{DataDir, IDENTITY, Identity, MEMBERS, TREE, ids, paths};
use crate::runtime::start_error::StartError;
use quoin_storage::disk::RealDisk;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Returns whether the data directory `dir` may hold a store that [`adopt`] has yet to put in place.
pub fn is_pending(dir: &Path) -> bool {
    let member = MemberFolder::of(dir).unwrap_or_default();
    member.snap == Snap::Folder || member.has_restored || dir.join(staging::FOLDER).exists()
}

/// Makes the store in the folder `member` that of the data directory `dir`, if there is one, and
/// moves what it replaces aside. `log` is `--wal-dir`. Completes an interrupted adoption.
///
/// `may_continue` is called before each step that changes a directory. If it returns false from some
/// call on, the files stay as a crash at that point would leave them.
pub fn adopt(
    dir: &Path,
    log: Option<&Path>,
    may_continue: &dyn Fn() -> bool,
) -> Result<(), StartError> {
    if dir.join(MIGRATION).exists() && !dir.join(IDENTITY).exists() {
        return Err(StartError::UnfinishedMove(dir.to_owned()));
    }
    if !is_pending(dir) {
        return Ok(());
    }
    let _locked = DataDir::lock_unchecked(dir)?;
    let log = log.filter(|log| log.exists() && !paths::is_same_directory(dir, log));
    let _locked_log = log.map(DataDir::lock_unchecked).transpose()?;
    if let Some(log) = log.filter(|log| contains(log, is_data_file)) {
        return Err(StartError::Foreign {
            path: log.to_owned(),
            what: "--wal-dir is for the log alone, but it is a data directory".to_owned(),
        });
    }
    let staging = Staging::new(dir, log, may_continue);
    staging.recover()?;
    let has_data = contains(dir, |name| is_data_file(name) || is_segment(name))
        || log.is_some_and(|log| contains(log, is_segment));
    let member = MemberFolder::of(dir)?;
    if member.has_restored {
        return adopt_restored(dir, &staging, member.snap, has_data);
    }
    let Some(etcd) = EtcdStore::open(dir, log)? else {
        // Opening the data directory refuses what remains of an etcd member.
        return Ok(());
    };
    if has_data {
        check_replaced(dir)?;
        if etcd.is_unused() {
            return Err(refusal(dir, UNUSED));
        }
        if !etcd.is_restored() {
            return Err(refusal(dir, NOT_RESTORED));
        }
    }
    let members = etcd.check()?;
    staging.install(|folder| etcd.convert(folder, &members))
}

const NOT_REPLACED: &str = "lies beside quoin's data, but has not replaced quoin's own folder of \
    that name, so an etcd member may have been started here by accident; to keep quoin's data, move \
    the folder away; to use the folder, move quoin's files away";
const UNUSED: &str = "holds the empty store of an etcd member that was started beside quoin's data; \
    move the folder away";
const NOT_RESTORED: &str = "holds a store of etcd that is no restored backup, so etcd may have been \
    started here by accident; to keep quoin's data, move the folder away; to use the folder, move \
    quoin's files away";
const LEFT_OVER: &str = "holds a backup that is left over from an older copy of the directory; delete \
    member/restored to keep the data, or replace the whole folder to restore a backup";
const INCOMPLETE: &str = "holds only a part of a restored store, or other files besides; delete it, \
    and copy the restored folder again";

fn check_replaced(dir: &Path) -> Result<(), StartError> {
    match dir.join(GUARDED).exists() {
        true => Ok(()),
        false => Err(refusal(dir, NOT_REPLACED)),
    }
}

fn contains(folder: &Path, is_wanted: impl Fn(&str) -> bool) -> bool {
    paths::names(folder).is_ok_and(|names| names.iter().any(|name| is_wanted(name)))
}

fn adopt_restored(
    dir: &Path,
    staging: &Staging<'_>,
    snap: Snap,
    has_data: bool,
) -> Result<(), StartError> {
    let source = dir.join(MEMBER).join(RESTORED);
    // A damaged identity must not keep a backup from replacing the data.
    let (restored, own) = (read_identity(&source)?, read_identity(dir).unwrap_or(None));
    let is_own_guard = own.is_some_and(|own| snap == Snap::Guard(Some(own.log_id)));
    // The restore has written to this very directory, so the folder has only second names.
    if is_own_guard && (restored == own || restored.is_none() && !is_initialized(own)) {
        return member_folder::remove_restored(dir).map_err(|e| data_dir_error(&source, e));
    }
    let is_whole = snap != Snap::Folder && source.join(TREE).exists();
    let Some(restored) = restored.filter(|_| is_whole) else {
        return Err(refusal(dir, INCOMPLETE));
    };
    if has_data {
        check_replaced(dir)?;
        if snap != Snap::Guard(Some(restored.log_id)) || !member_folder::is_offered(dir) {
            return Err(refusal(
                dir,
                if is_own_guard { LEFT_OVER } else { INCOMPLETE },
            ));
        }
    }
    crate::log_info!("adopting the restored store in {}", source.display());
    staging.install(|folder| {
        for name in [TREE, MEMBERS] {
            let file = source.join(name);
            if file.exists() {
                take(&file, &folder.join(name)).map_err(|error| data_dir_error(&file, error))?;
            }
        }
        // The same folder may be copied here again. The other members must then notice that this one
        // has lost its votes.
        let log_id = ids::random()?;
        Identity { log_id, ..restored }.write(&RealDisk::open_existing(folder)?)
    })
}

fn is_initialized(identity: Option<Identity>) -> bool {
    identity.is_some_and(|identity| identity.initialized)
}

/// Gives `to` the contents of `from`. A file with several names is copied, because the server must
/// not write to the directory that the restore has created.
fn take(from: &Path, to: &Path) -> io::Result<()> {
    let metadata = from.symlink_metadata()?;
    match metadata.is_file() && metadata.nlink() == 1 {
        true => link_or_copy(from, to),
        false => fs::copy(from, to).and_then(|_| paths::sync(to)),
    }
}
