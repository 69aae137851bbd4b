//! Adopts what tools have put in the directory `member` before a server opens its data directory: the files
//! of etcd, a store that 0.2.0 has restored, or any store if another one lies beside the directory.

mod etcd_store;
mod etcd_v2;
mod etcd_wal;
mod proto;
mod staging;

use self::etcd_store::EtcdStore;
use self::staging::{Staging, report_replaced};
use quoin_data::data_dir::directory::{data_dir_error, is_data_file, is_segment};
use quoin_data::data_dir::layout::{self, MOVING};
use quoin_data::data_dir::member_directory::{
    self, GUARDED, MEMBER, MIGRATION, MemberDirectory, RESTORED, STAGING, Snap, read_identity,
    refusal,
};
use quoin_data::data_dir::relocation::{Relocated, Relocation};
use quoin_data::data_dir::{DataDir, Identity, MEMBERS, Steps, TREE, ids, paths};
use quoin_data::start_error::StartError;
use quoin_replica::cluster::install::INSTALL;
use quoin_storage::disk::RealDisk;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// How the files of etcd are converted.
#[derive(Debug, Clone, Copy, Default)]
pub struct Conversion {
    /// Whether long values are compressed.
    pub compress_values: bool,
    /// Whether keys of API version 2 may be left behind.
    pub without_v2_keys: bool,
}

/// Returns whether the data directory `dir` may hold a store that [`adopt`] has yet to put in place.
pub fn is_pending(dir: &Path) -> bool {
    let member = MemberDirectory::of(dir).unwrap_or_default();
    member.snap == Snap::Directory
        || member.has_restored
        || [STAGING, MOVING].iter().any(|name| dir.join(name).exists())
        || has_two_stores(dir)
}

/// Makes the store in the directory `member` that of the data directory `dir`, if there is one, and
/// moves what it replaces aside. `log` is `--wal-dir`. Completes an interrupted adoption or move.
pub fn adopt(
    dir: &Path,
    log: Option<&Path>,
    conversion: Conversion,
    steps: Steps<'_>,
) -> Result<(), StartError> {
    if dir.join(MIGRATION).exists() && !layout::has_store(dir) {
        return Err(StartError::UnfinishedMove(dir.to_owned()));
    }
    if !is_pending(dir) {
        return Ok(());
    }
    let _locked = DataDir::lock_unchecked(dir)?;
    let is_with_store = |log: &Path| {
        paths::is_same_directory(dir, log)
            || paths::is_same_directory(&dir.join(MEMBER), log) && contains(log, is_data_file)
    };
    let log = log.filter(|log| log.exists() && !is_with_store(log));
    let _locked_log = log.map(DataDir::lock_unchecked).transpose()?;
    if let Some(log) = log.filter(|log| contains(log, is_data_file)) {
        return Err(StartError::Foreign {
            path: log.to_owned(),
            what: "--wal-dir is for the log alone, but it is a data directory".to_owned(),
        });
    }
    let staging = Staging::new(dir, log, steps);
    let relocation = Relocation { dir, steps };
    staging.recover()?;
    report(relocation.resume()?);
    let member = MemberDirectory::of(dir)?;
    // Beside the marker, a log is only left over from a directory that was deleted.
    let has_data = layout::has_store_inside(dir)
        || !layout::is_marked(dir)
            && (contains(dir, is_store_file) || log.is_some_and(|log| contains(log, is_segment)));
    if member.has_restored {
        adopt_restored(dir, &staging, member.snap, has_data)?;
    } else if let Some(etcd) = EtcdStore::open(dir, log)? {
        adopt_etcd(dir, &staging, &etcd, has_data, conversion)?;
    } else if has_two_stores(dir) {
        check_newer_inside(dir, member.snap)?;
        relocation.begin()?;
    }
    // Opening the data directory refuses what remains of an etcd member.
    relocation.resume().map(report)
}

fn is_store_file(name: &str) -> bool {
    is_data_file(name) || is_segment(name)
}

/// Returns whether there is a store in the directory `member`, and one beside it.
fn has_two_stores(dir: &Path) -> bool {
    layout::has_store_inside(dir) && !layout::is_marked(dir) && contains(dir, is_store_file)
}

fn report(relocated: Relocated) {
    if let Relocated::Aside(aside) = relocated {
        report_replaced(&aside);
    }
}

fn adopt_etcd(
    dir: &Path,
    staging: &Staging<'_>,
    etcd: &EtcdStore,
    has_data: bool,
    conversion: Conversion,
) -> Result<(), StartError> {
    if has_data {
        check_replaced(dir)?;
        if !etcd.is_restored() {
            let what = if etcd.is_unused() {
                UNUSED
            } else {
                NOT_RESTORED
            };
            return Err(refusal_of_files(dir, what));
        }
    }
    let members = etcd.check()?;
    if !conversion.without_v2_keys {
        etcd.check_no_v2_keys()?;
    }
    staging.install(|directory| etcd.convert(directory, &members, conversion.compress_values))
}

/// Checks that the store in the directory `member` is meant to replace the one beside it.
fn check_newer_inside(dir: &Path, snap: Snap) -> Result<(), StartError> {
    let member = dir.join(MEMBER);
    let inside = read_identity(&member)?;
    let beside = read_identity(dir);
    if !dir.join(GUARDED).exists() {
        // The file may be a damaged marker, or that of a newer release.
        return beside.and(Err(refusal(dir, TWO_STORES)));
    }
    if !matches!(snap, Snap::Guard(_)) || !member.join(TREE).exists() {
        return Err(refusal(dir, INCOMPLETE));
    }
    // A damaged identity must not keep a backup from replacing the data.
    if inside.map(|it| it.log_id) == beside.unwrap_or(None).map(|it| it.log_id) {
        Err(refusal(dir, TWO_STORES))
    } else {
        Ok(())
    }
}

/// Like [`refusal`], but never advises to remove a directory that holds a store.
fn refusal_of_files(dir: &Path, what: &'static str) -> StartError {
    refusal(
        dir,
        if layout::has_store_inside(dir) {
            MIXED
        } else {
            what
        },
    )
}

const TWO_STORES: &str = "holds a store, but there is another one beside it, and it is unclear which is current; move away \
    either the directory or the files beside it";
const MIXED: &str = "holds quoin's store, and also files of etcd or a part of a backup; to keep the store, move \
    member/snap, member/restored and member/wal/*.wal away; to restore a backup, replace the whole \
    directory";
const NOT_REPLACED: &str = "lies beside quoin's data, but has not replaced quoin's own directory of that name, so an etcd \
    member may have been started here by accident; to keep quoin's data, move the directory away; to \
    use the directory, move quoin's files away";
const UNUSED: &str = "holds the empty store of an etcd member that was started beside quoin's data; move the directory \
    away";
const NOT_RESTORED: &str = "holds an etcd store that is not a restored backup, so etcd may have been started here by \
    accident; to keep quoin's data, move the directory away; to use the directory, move quoin's \
    files away";
const LEFT_OVER: &str = "holds a backup that is left over from an older copy of the directory; delete member/restored to \
    keep the data, or replace the whole directory to restore a backup";
const INCOMPLETE: &str = "holds only a part of a restored store, or other files besides; delete it, and copy the restored \
    directory again";

fn check_replaced(dir: &Path) -> Result<(), StartError> {
    if dir.join(GUARDED).exists() || layout::has_store_inside(dir) {
        Ok(())
    } else {
        Err(refusal(dir, NOT_REPLACED))
    }
}

fn contains(directory: &Path, is_wanted: impl Fn(&str) -> bool) -> bool {
    paths::names(directory).is_ok_and(|names| names.iter().any(|name| is_wanted(name)))
}

fn adopt_restored(
    dir: &Path,
    staging: &Staging<'_>,
    snap: Snap,
    has_data: bool,
) -> Result<(), StartError> {
    let source = dir.join(MEMBER).join(RESTORED);
    // A damaged identity must not keep a backup from replacing the data.
    let own = read_identity(&dir.join(MEMBER)).unwrap_or(None);
    let own = own.or_else(|| read_identity(dir).unwrap_or(None));
    let restored = read_identity(&source)?;
    let is_own_guard = own.is_some_and(|own| snap == Snap::Guard(Some(own.log_id)));
    // The restore has written to this very directory, so `member` has only hard links.
    if is_own_guard && (restored == own || restored.is_none() && !is_initialized(own)) {
        return member_directory::remove_restored(dir).map_err(|e| data_dir_error(&source, e));
    }
    let is_whole = snap != Snap::Directory && source.join(TREE).exists();
    let Some(restored) = restored.filter(|_| is_whole) else {
        return Err(refusal_of_files(dir, INCOMPLETE));
    };
    if has_data {
        check_replaced(dir)?;
        if snap != Snap::Guard(Some(restored.log_id)) || !member_directory::is_offered(dir) {
            return Err(if is_own_guard {
                refusal(dir, LEFT_OVER)
            } else {
                refusal_of_files(dir, INCOMPLETE)
            });
        }
    }
    crate::log_info!("adopting the restored store in {}", source.display());
    staging.install(|directory| {
        for name in [TREE, MEMBERS] {
            let file = source.join(name);
            if file.exists() {
                take(&file, &directory.join(name)).map_err(|error| data_dir_error(&file, error))?;
            }
        }
        // The same directory may be copied here again. The other members must then notice that this one
        // has lost its votes.
        let log_id = ids::random()?;
        Identity { log_id, ..restored }.write(&RealDisk::open_existing(directory)?)
    })
}

fn is_initialized(identity: Option<Identity>) -> bool {
    identity.is_some_and(|identity| identity.initialized)
}

/// Gives `to` the contents of `from`. A file with several names is copied, because the server must
/// not write to the directory that the restore has created.
fn take(from: &Path, to: &Path) -> io::Result<()> {
    let metadata = from.symlink_metadata()?;
    if !metadata.is_file() || metadata.nlink() > 1 || fs::hard_link(from, to).is_err() {
        fs::copy(from, to)?;
    }
    paths::sync(to)
}

/// Gives a restored store in the directory `member` its log id, at its first start. The same directory may be
/// copied here again; the other members must then notice that this one has lost its votes.
pub fn take_restored(dir: &DataDir) -> Result<(), StartError> {
    if !dir.is_inside() || !member_directory::is_offered(dir.path()) {
        return Ok(());
    }
    let disk = dir.disk()?;
    match dir.identity(&disk)? {
        Some(identity) if identity.initialized => Ok(()),
        Some(restored) if dir.store_path().join(TREE).exists() => {
            // The directory may have been copied over a store that has just received a snapshot.
            Steps::ALL.remove(dir.store_path(), INSTALL)?;
            let log_id = ids::random()?;
            Identity { log_id, ..restored }.write(&disk)
        }
        _ => Err(refusal(dir.path(), INCOMPLETE)),
    }
}
