//! Snapshots: shows and checks them, and restores data directories from them.

use super::backup_file::{Backup, OwnInput, open, read_as_put, read_in_background, snapshot_error};
use super::scratch::private_directory;
use super::show::describe_auth;
use crate::bump_flags::{BumpFlags, report_due_bump};
use crate::compression_flags::ValueCompression;
use crate::error::{CommandError, failed};
use crate::go_text::parse_integer;
use crate::new_cluster::NewCluster;
use crate::output::SnapshotStatus;
use clap::Args;
use quoin_data::data_dir::restore::{self, RestoreError, RestoreOptions};
use quoin_etcd::member::STORAGE_VERSION;
use quoin_state::apply;
use quoin_state::auth::AuthState;
use quoin_storage::snapshot::{FORMAT_UNPADDED, SnapshotHeader, SnapshotReader, SnapshotRecord};
use sha2::{Digest as _, Sha256};
use std::collections::HashSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// Returns the summary of a snapshot's users and roles.
pub fn auth_state(header: &SnapshotHeader) -> Result<AuthState, CommandError> {
    let damaged = "the snapshot is damaged: the header's summary of users and roles is invalid";
    AuthState::decode(header.extra()).map_err(|_| CommandError::Damaged(damaged.to_owned()))
}

fn show(header: &SnapshotHeader, out: &mut dyn Write) -> Result<(), CommandError> {
    writeln!(out, "revision    {}", header.revision)?;
    match header.compacted {
        ..0 => writeln!(out, "compacted   never")?,
        compacted => writeln!(out, "compacted   {compacted}")?,
    }
    writeln!(out, "events      {}", header.events)?;
    writeln!(out, "leases      {}", header.leases)?;
    writeln!(out, "alarms      {}", header.alarms)?;
    let auth = auth_state(header)?;
    if auth != AuthState::default() {
        let state = describe_auth(auth);
        let records = header.auth_records;
        writeln!(out, "auth        {state}, {records} users and roles")?;
    }
    writeln!(out, "bytes       {}", header.file_bytes())?;
    writeln!(out, "cluster id  {:016x}", header.cluster_id)?;
    Ok(writeln!(out, "member id   {:016x}", header.member_id)?)
}

/// Shows the header of a snapshot that is not cut off. The rest is read only if nothing states its length.
pub fn show_header(path: &Path, out: &mut dyn Write) -> Result<(), CommandError> {
    let input = match open(path)? {
        Backup::Own(input) => input,
        Backup::Etcd(snapshot) => return snapshot.show(out),
    };
    let has_stated_length = input.has_stated_length();
    let mut reader = input.reader(path)?;
    if reader.header().format == FORMAT_UNPADDED && !has_stated_length {
        while reader.next_record().map_err(snapshot_error)?.is_some() {}
    }
    show(reader.header(), out)
}

/// Reads a whole snapshot, and counts its keys.
pub fn status(path: &Path) -> Result<SnapshotStatus, CommandError> {
    let (mut reader, _) = match open(path)? {
        Backup::Own(input) => read_as_put(input.reader(path)?)?,
        Backup::Etcd(snapshot) => return snapshot.status(),
    };
    // A long key takes no more memory than a short one.
    let mut keys = HashSet::new();
    while let Some(record) = reader.next_record().map_err(snapshot_error)? {
        if let SnapshotRecord::Event(event) = record {
            let key = Sha256::digest(event.key).first_chunk::<16>().copied();
            if event.tombstone {
                keys.remove(&key)
            } else {
                keys.insert(key)
            };
        }
    }
    Ok(SnapshotStatus {
        // The lower half covers the records, but not the ids in the header.
        hash: reader.checksum() as u32,
        revision: reader.header().revision,
        keys: keys.len() as u64,
        bytes: reader.header().file_bytes(),
        version: STORAGE_VERSION.to_owned(),
    })
}

/// Reads a whole snapshot and checks it as `restore` would. Unlike that, it decompresses every value.
pub fn check(path: &Path, out: &mut dyn Write) -> Result<(), CommandError> {
    let snapshot = open(path)?;
    let scratch = private_directory()?;
    let name_scratch = |error| match error {
        CommandError::Failed(what) => failed(format_args!(
            "{what}, in {}; set TMPDIR to use another directory",
            scratch.path().display()
        )),
        damaged => damaged,
    };
    let verdict = match snapshot {
        Backup::Own(input) => {
            let reader = input.reader(path)?;
            let may_have_sum = reader.header().format != FORMAT_UNPADDED;
            let (mut reader, check_sum) = read_as_put(reader)?;
            let checked = restore::check(&mut reader, scratch.path());
            checked.map_err(restore_error).map_err(name_scratch)?;
            show(reader.header(), out)?;
            if may_have_sum {
                sum_verdict(check_sum()?)
            } else {
                "sound, and all its checksums match"
            }
        }
        Backup::Etcd(snapshot) => {
            snapshot.check(scratch.path()).map_err(name_scratch)?;
            snapshot.show(out)?;
            sum_verdict(snapshot.check_sum()?)
        }
    };
    Ok(writeln!(out, "{verdict}")?)
}

fn sum_verdict(has_sum: bool) -> &'static str {
    if has_sum {
        "sound, and its SHA-256 matches"
    } else {
        "sound; it has no SHA-256"
    }
}

fn restore_error(error: RestoreError) -> CommandError {
    match error {
        RestoreError::Contents(apply::RestoreError::Snapshot(error)) => snapshot_error(error),
        other => failed(other),
    }
}

#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// The file that 'snapshot save' wrote
    file: PathBuf,
    /// The data directory to create; NAME.etcd if it is not given
    #[arg(long, value_name = "DIR")]
    data_dir: Option<OsString>,
    #[command(flatten)]
    log: LogDirectory,
    #[command(flatten)]
    bump: BumpFlags,
    /// Disable authentication, but keep users and roles; use this if root's password is lost
    #[arg(long)]
    disable_auth: bool,
    /// Ignore the SHA-256 at the end of the file, which a copy of etcd's database lacks; the
    /// checksums of all blocks are still checked
    #[arg(long)]
    skip_hash_check: bool,
    /// Restore a file of etcd although it has the alarm CORRUPT
    #[arg(long)]
    ignore_corrupt_alarm: bool,
    #[command(flatten)]
    compression: ValueCompression,
    #[command(flatten)]
    cluster: NewCluster,
    /// The size of etcdutl's memory map; it has no effect
    #[arg(long, hide = true, value_parser = parse_integer::<u64>)]
    initial_memory_map_size: Option<u64>,
    /// etcdutl's file lock timeout; it has no effect
    #[arg(long, hide = true)]
    timeout: Option<String>,
}

/// Returns a directory, unless a script has passed an empty value for it.
fn directory(flag: &Option<OsString>) -> Option<PathBuf> {
    flag.as_ref().filter(|dir| !dir.is_empty()).map(Into::into)
}

/// The flag of a restore for a server that keeps its log apart.
#[derive(Debug, Args)]
pub struct LogDirectory {
    /// The server's --wal-dir, which must be empty or not exist; the server creates its log there
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<OsString>,
}

impl LogDirectory {
    /// Fails if the server of a new data directory would find an old log.
    pub fn check(&self, data_dir: &Path) -> Result<(), CommandError> {
        let dir = directory(&self.wal_dir).filter(|dir| dir != data_dir);
        dir.map_or(Ok(()), |dir| check_log_directory(&dir))
    }
}

/// Refuses a directory for the log that has files, as etcdutl does.
fn check_log_directory(dir: &Path) -> Result<(), CommandError> {
    let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
    // The root of a file system contains the directory lost+found.
    if entries.any(|entry| !entry.path().is_dir()) {
        Err(failed(format_args!(
            "--wal-dir {} contains files; move them away, or name another directory",
            dir.display()
        )))
    } else {
        Ok(())
    }
}

/// Copies a snapshot to a temporary file if it is a pipe, which can be read only once.
fn copy_of_pipe(path: &Path) -> Result<Option<NamedTempFile>, CommandError> {
    if !fs::metadata(path).is_ok_and(|it| !it.is_file() && !it.is_dir()) {
        return Ok(None);
    }
    let copy = || {
        let mut copy = NamedTempFile::with_prefix("snapshot-from-pipe-")?;
        io::copy(&mut File::open(path)?, &mut copy).map(|_| Some(copy))
    };
    copy().map_err(|error| {
        failed(format_args!(
            "{} could not be copied to a temporary file: {error}; set TMPDIR to use another directory",
            path.display()
        ))
    })
}

/// Creates a data directory from a snapshot.
pub fn restore(arguments: &RestoreArgs, out: &mut dyn Write) -> Result<(), CommandError> {
    let options = RestoreOptions {
        disable_auth: arguments.disable_auth,
        compress_values: arguments.compression.compress_values,
        ..arguments
            .bump
            .applied_to(arguments.cluster.restore_options()?)
    };
    let default_dir = || format!("{}.etcd", arguments.cluster.name).into();
    let dir = directory(&arguments.data_dir).unwrap_or_else(default_dir);
    arguments.log.check(&dir)?;
    let copy = copy_of_pipe(&arguments.file)?;
    let file = copy.as_ref().map_or(&*arguments.file, NamedTempFile::path);
    let skip_hash_check = arguments.skip_hash_check;
    let (revision, auth) = match open(file)? {
        Backup::Own(input) => restore_own(input.reader(file)?, &dir, &options, skip_hash_check)?,
        Backup::Etcd(snapshot) => {
            if !arguments.ignore_corrupt_alarm {
                snapshot.refuse_if_corrupt()?;
            }
            snapshot.restore(&dir, &options, skip_hash_check)?
        }
    };
    writeln!(out, "restored revision {revision} to {}", dir.display())?;
    report_due_bump(&options, out)?;
    report_auth(auth, options.disable_auth, out)
}

/// Restores a snapshot that quoin has written; returns the revision of the new store, and the state of
/// authentication in the file.
fn restore_own(
    reader: SnapshotReader<OwnInput>,
    dir: &Path,
    options: &RestoreOptions,
    skip_hash_check: bool,
) -> Result<(i64, AuthState), CommandError> {
    let (mut input, check_sum) = read_in_background(reader).map_err(failed)?;
    let verify = || {
        if skip_hash_check {
            return Ok(());
        }
        check_sum().map(drop).map_err(|error| match error {
            CommandError::Damaged(what) => io::Error::new(io::ErrorKind::InvalidData, what),
            other => io::Error::other(other.to_string()),
        })
    };
    let header =
        restore::restore_verified(&mut input, dir, options, verify).map_err(restore_error)?;
    Ok((
        header.revision + options.bump_revision,
        auth_state(&header)?,
    ))
}

/// Says who can use the restored store, whose backup has this state.
pub fn report_auth(
    saved: AuthState,
    disable: bool,
    out: &mut dyn Write,
) -> Result<(), CommandError> {
    match (saved.is_enabled, disable) {
        (true, false) => writeln!(
            out,
            "authentication is enabled, with the users, roles and passwords of the backup"
        )?,
        (true, true) => {
            writeln!(out, "authentication is disabled; users and roles are kept")?;
            eprintln!(
                "WARNING: every client that reaches this server can read and change all keys. Keep \
                 other clients away until you have run 'quoinctl user passwd root' and \
                 'quoinctl auth enable'"
            );
        }
        (false, false) if saved == AuthState::default() => {}
        (false, _) => writeln!(out, "authentication is disabled, as it was in the backup")?,
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::FromArgMatches;
    use quoin_storage::disk::{Disk, RealDisk};
    use quoin_storage::mvcc::{Meta, View, WriteTxn};
    use quoin_storage::snapshot::SnapshotWriter;
    use quoin_storage::tree::{self, TreeOptions};
    use std::sync::Arc;

    /// Creates a snapshot file as `etcdctl` saves it.
    fn saved(dir: &Path) -> Vec<u8> {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::open_existing(dir).unwrap());
        let (mut writer, shared) = tree::open(disk, "t", TreeOptions::default()).unwrap();
        let mut meta = Meta::default();
        for n in 0..500u32 {
            let mut txn = writer.begin();
            let mut write = WriteTxn::begin(&mut txn, &mut meta);
            write.put(&(n % 100).to_le_bytes(), &[7; 900], 0).unwrap();
            write.finish();
            txn.commit(&meta.encode());
        }
        let reader = shared.reader().unwrap();
        let snapshot = reader.pin();
        let mut snapshots = SnapshotWriter::begin(&snapshot, &meta, 1, 2).unwrap();
        let view = View::new(&snapshot, meta.horizon());
        let mut file = Vec::new();
        while snapshots.remaining() > 0 {
            snapshots.step(&view, &meta, (1, 100), &mut file).unwrap();
        }
        let sum = Sha256::digest(&file);
        file.extend_from_slice(&sum);
        file
    }

    /// Reads the arguments of `snapshot restore`.
    fn restore_args(given: &[&str]) -> RestoreArgs {
        let command = RestoreArgs::augment_args(clap::Command::new("restore").no_binary_name(true));
        let matches = command
            .try_get_matches_from(given)
            .expect("valid arguments");
        RestoreArgs::from_arg_matches(&matches).expect("complete arguments")
    }

    fn text(
        call: impl FnOnce(&mut dyn Write) -> Result<(), CommandError>,
    ) -> Result<String, CommandError> {
        let mut out = Vec::new();
        call(&mut out).map(|()| String::from_utf8(out).expect("text"))
    }

    #[test]
    fn a_snapshot_is_checked_and_becomes_a_data_directory() {
        let parent = private_directory().unwrap();
        let bytes = saved(parent.path());
        let path = parent.path().join("backup.db");
        fs::write(&path, &bytes).unwrap();
        let (file, dir) = (path.to_str().unwrap(), parent.path().join("new.etcd"));
        let dir = dir.to_str().unwrap();
        let shown = status(&path).expect("sound");
        assert_eq!((shown.revision, shown.keys), (501, 100));
        let checked = text(|out| check(&path, out)).expect("sound");
        assert!(
            checked.ends_with("sound, and its SHA-256 matches\n"),
            "{checked}"
        );
        let arguments = restore_args(&[file, "--data-dir", dir, "--bump-revision=99"]);
        let restored = text(|out| restore(&arguments, out)).expect("restored");
        assert!(restored.starts_with("restored revision 600 "), "{restored}");
        let again = text(|out| restore(&arguments, out));
        assert!(matches!(again, Err(CommandError::Failed(_))));

        for (at, place) in [
            (200, "block 0"),
            (100_000, "block 1"),
            (bytes.len() - 1, "SHA-256"),
        ] {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            fs::write(&path, &damaged).unwrap();
            let Err(CommandError::Damaged(what)) = text(|out| check(&path, out)) else {
                panic!("byte {at}: a flipped bit was not noticed");
            };
            assert!(what.contains(place), "{what}");
            let other = parent.path().join("other.etcd");
            let arguments = restore_args(&[file, "--data-dir", other.to_str().unwrap()]);
            assert!(matches!(
                text(|out| restore(&arguments, out)),
                Err(CommandError::Damaged(_))
            ));
            assert!(!other.exists(), "nothing is left of a damaged one");
        }
    }

    #[test]
    fn an_impossible_revision_is_refused_with_the_reason() {
        let parent = private_directory().unwrap();
        let mut bytes = saved(parent.path());
        bytes.truncate(bytes.len() - 32);
        let path = parent.path().join("backup.db");
        fs::write(&path, &bytes).unwrap();
        let (file, dir) = (path.to_str().unwrap(), parent.path().join("new.etcd"));
        let dir = dir.to_str().unwrap();
        let bump = "--bump-revision=9000000000000000000";
        let Err(CommandError::Failed(what)) =
            text(|out| restore(&restore_args(&[file, "--data-dir", dir, bump]), out))
        else {
            panic!("there is no such revision");
        };
        assert!(
            what.contains("501 cannot be raised by 9000000000000000000"),
            "{what}"
        );
        assert!(!Path::new(dir).exists(), "nothing is left");
        bytes[16..24].copy_from_slice(&(i64::MAX - 1).to_le_bytes());
        let sum = crc32fast::hash(&bytes[..124]);
        bytes[124..128].copy_from_slice(&sum.to_le_bytes());
        fs::write(&path, &bytes).unwrap();
        let Err(CommandError::Damaged(what)) = text(|out| check(&path, out)) else {
            panic!("no store has such a revision");
        };
        assert!(what.contains("9223372036854775806"), "{what}");
    }

    #[test]
    fn what_is_no_snapshot_is_named() {
        let parent = private_directory().unwrap();
        let snapshot = saved(parent.path());
        let mut etcds = vec![0; 4096];
        etcds[16..20].copy_from_slice(&[0xed, 0xda, 0x0c, 0xed]);
        let tar = [&[b'n'; 257][..], b"ustar\0", &[0; 250]].concat();
        let path = parent.path().join("given.db");
        let given = path.to_str().unwrap();
        for (bytes, expected) in [
            (&etcds[..], &["etcd", "at byte 0", "checksum"][..]),
            (b"\x1f\x8b\x08\0\0\0", &["gzip", "gunzip"]),
            (&tar, &["tar"]),
            (b"quoinid\n123", &["single file"]),
            (b"<html><body>404", &["text", "<html>"]),
            (b"\x01\x02\x03", &["etcdctl snapshot save"]),
            (b"", &["is empty"]),
            (b"quoin", &["truncated"]),
            (&snapshot[..100], &["truncated"]),
            (&snapshot[..100_000], &["truncated", "100000 of"]),
        ] {
            fs::write(&path, bytes).unwrap();
            let dir = parent.path().join("new.etcd");
            let arguments = restore_args(&[given, "--data-dir", dir.to_str().unwrap()]);
            let calls = [
                status(&path).map(|_| String::new()),
                text(|out| check(&path, out)),
                text(|out| restore(&arguments, out)),
            ];
            for refused in calls {
                let Err(CommandError::Damaged(what) | CommandError::Failed(what)) = refused else {
                    panic!("it is none: {expected:?}");
                };
                assert!(what.contains(given), "{what}");
                assert!(expected.iter().all(|part| what.contains(part)), "{what}");
            }
            assert!(!dir.exists());
        }
        for (name, expected) in [
            ("identity", "--data-dir"),
            ("member", "etcd"),
            ("x", "file"),
        ] {
            let dir = parent.path().join(name);
            fs::create_dir(&dir).unwrap();
            fs::write(dir.join(name), "").unwrap();
            let Err(CommandError::Failed(what)) = text(|out| check(&dir, out)) else {
                panic!("it is a directory");
            };
            assert!(what.contains(expected), "{what}");
        }
    }

    /// A snapshot that etcd has made.
    const ETCDS: &[u8] = include_bytes!("../../../../tests/bbolt/etcd-3.7.3.db");

    #[test]
    fn a_snapshot_of_etcd_is_shown_checked_and_restored() {
        let parent = private_directory().unwrap();
        let path = parent.path().join("etcd.db");
        for (name, bytes, verdict) in [
            ("snapshot", ETCDS, "sound, and its SHA-256 matches\n"),
            ("copy", &ETCDS[..49_152], "sound; it has no SHA-256\n"),
        ] {
            fs::write(&path, bytes).unwrap();
            // These are the figures of etcdutl.
            let shown = status(&path).unwrap();
            let figures = (shown.hash, shown.revision, shown.keys, shown.bytes);
            assert_eq!(figures, (2_688_984_236, 124, 18, 49_152));
            assert_eq!(shown.version, "3.7.0");
            let header = "format      etcd 3.7.0\nrevision    124\ncompacted   40\nleases      2\n\
                          alarms      0\nauth        enabled, revision 7, 3 users and roles\n\
                          bytes       49152\n";
            assert_eq!(text(|out| show_header(&path, out)).unwrap(), header);
            assert_eq!(
                text(|out| check(&path, out)).unwrap(),
                [header, verdict].concat()
            );
            let dir = parent.path().join(name);
            let (file, dir) = (path.to_str().unwrap(), dir.to_str().unwrap());
            let mut arguments = restore_args(&[file, "--data-dir", dir, "--bump-revision=76"]);
            if name == "copy" {
                let refused = text(|out| restore(&arguments, out)).unwrap_err();
                assert!(
                    refused.to_string().contains("--skip-hash-check"),
                    "{refused}"
                );
                assert!(!Path::new(dir).exists());
                arguments.skip_hash_check = true;
            }
            let restored = text(|out| restore(&arguments, out)).unwrap();
            assert!(restored.starts_with("restored revision 200 "), "{restored}");
            assert!(restored.contains("authentication is enabled"), "{restored}");
        }
        let locked = File::open(&path).unwrap();
        locked.lock().unwrap();
        let Err(CommandError::Failed(what)) = status(&path) else {
            panic!("etcd may change the file");
        };
        assert!(what.contains("running etcd"), "{what}");
    }

    #[test]
    fn a_damaged_snapshot_of_etcd_is_refused_with_the_place() {
        let parent = private_directory().unwrap();
        let (path, dir) = (
            parent.path().join("etcd.db"),
            parent.path().join("new/x.etcd"),
        );
        let in_value = ETCDS
            .windows(100)
            .position(|part| part == [b'x'; 100])
            .unwrap();
        let changed = |at: usize| [&ETCDS[..at], &[!ETCDS[at]], &ETCDS[at + 1..]].concat();
        for (bytes, place) in [
            (ETCDS[..30_000].to_vec(), "byte 30000: the file is cut off"),
            (ETCDS[..49_160].to_vec(), "byte 49152: the file is cut off"),
            (
                changed(4_096 + 40),
                "byte 4096: the checksum of a meta page",
            ),
            (changed(in_value), "byte 49152: the SHA-256"),
        ] {
            fs::write(&path, bytes).unwrap();
            let arguments =
                restore_args(&[path.to_str().unwrap(), "--data-dir", dir.to_str().unwrap()]);
            for refused in [
                status(&path).map(|_| String::new()),
                text(|out| check(&path, out)),
                text(|out| restore(&arguments, out)),
            ] {
                let Err(CommandError::Damaged(what)) = refused else {
                    panic!("not noticed: {place}");
                };
                assert!(what.contains("etcd.db") && what.contains(place), "{what}");
            }
            assert!(!parent.path().join("new").exists());
        }
    }

    #[test]
    fn a_missing_file_is_named() {
        let missing = restore_args(&["/nowhere/x", "--data-dir", "/nowhere/y"]);
        let Err(CommandError::Failed(what)) = text(|out| restore(&missing, out)) else {
            panic!("there is no such file");
        };
        assert!(what.contains("/nowhere/x"), "{what}");
    }
}
