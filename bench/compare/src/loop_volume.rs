//! Imitates a cloud volume: ext4 on a loop device, and a cgroup that limits the writes to it.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use tempfile::NamedTempFile;

use super::tools::load_tool::output;
use quoin_bench::disk_counters::{Disk, SyncCounter};

/// The size of a volume. Its image is sparse.
const BYTES: u64 = 32 << 30;

/// The hierarchy of cgroup v1 that limits I/O.
const CGROUP_V1: &str = "/sys/fs/cgroup/blkio";
/// The only hierarchy of cgroup v2.
const CGROUP_V2: &str = "/sys/fs/cgroup";

/// Waits for the end of its input, then removes the mount `$1`, and the cgroup `$2` with its server.
/// As a process of its own, it also does so when a signal ends quoin-compare.
const CLEANUP: &str = r#"
read -r _
for _ in $(seq 300); do
    [ -d "$2" ] || break
    xargs -r kill -KILL <"$2/cgroup.procs"
    rmdir "$2" 2>/dev/null || sleep 0.1
done
! mountpoint -q "$1" || umount --lazy "$1"
[ ! -d "$2" ] || rmdir "$2"
"#;

/// What a process may write to its volume in a second; `None` is unlimited.
#[derive(Debug, Clone, Copy)]
pub struct WriteLimit {
    pub operations: Option<u64>,
    pub bytes: Option<u64>,
}

/// A mounted volume; removed with its cgroup when this is dropped.
#[derive(Debug)]
pub struct LoopVolume {
    directory: PathBuf,
    cgroup: PathBuf,
    cleanup: Child,
}

impl LoopVolume {
    /// Mounts an empty volume at `directory`, without a limit.
    pub fn create(directory: &Path) -> Result<LoopVolume, String> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        if !rustix::process::geteuid().is_root() {
            return Err("this row needs root, to create loop devices, mounts and cgroups".into());
        }
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("quoin-bench-{}-{number}", std::process::id());
        let cgroup = cgroup_root()?.join(name);
        let cleanup = Command::new("sh")
            .args(["-c", CLEANUP, "cleanup"])
            .args([directory, &cgroup])
            .stdin(Stdio::piped())
            // Ctrl-C must not reach it.
            .process_group(0)
            .spawn();
        let volume = LoopVolume {
            cleanup: cleanup.map_err(|error| format!("cannot run sh: {error}"))?,
            directory: directory.to_path_buf(),
            cgroup,
        };
        fs::create_dir(&volume.cgroup).map_err(describe(&volume.cgroup))?;
        mount(directory)?;
        Ok(volume)
    }

    /// Writes what is cached, and from then on limits the writes of a process.
    pub fn limit(&self, process: u32, limit: WriteLimit) -> Result<(), String> {
        output(Command::new("sync").arg("-f").arg(&self.directory))?;
        let metadata = fs::metadata(&self.directory).map_err(describe(&self.directory))?;
        let device = metadata.dev();
        let device = format!("{}:{}", libc::major(device), libc::minor(device));
        let set = |name: &str, value: String| {
            let file = self.cgroup.join(name);
            fs::write(&file, value).map_err(describe(&file))
        };
        for (unit, value) in [("iops", limit.operations), ("bps", limit.bytes)] {
            let Some(value) = value else { continue };
            if self.cgroup.starts_with(CGROUP_V1) {
                let name = format!("blkio.throttle.write_{unit}_device");
                set(&name, format!("{device} {value}"))?;
            } else {
                set("io.max", format!("{device} w{unit}={value}"))?;
            }
        }
        set("cgroup.procs", process.to_string())
    }

    /// Returns the number of writes that the device has completed, including those of kernel threads.
    pub fn writes(&self) -> Result<u64, String> {
        let mut disk = Disk::under(&self.directory)?;
        disk.sync_counter = SyncCounter::Writes;
        Ok(disk.read()?.syncs)
    }
}

impl Drop for LoopVolume {
    fn drop(&mut self) {
        // Waiting closes the script's input. It prints its own errors.
        let _ = self.cleanup.wait();
    }
}

fn describe(path: &Path) -> impl Fn(std::io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

/// Returns the cgroup whose children can limit I/O.
fn cgroup_root() -> Result<&'static Path, String> {
    if Path::new(CGROUP_V1).is_dir() {
        return Ok(Path::new(CGROUP_V1));
    }
    let file = format!("{CGROUP_V2}/cgroup.subtree_control");
    let enabled = fs::read_to_string(&file).unwrap_or_default();
    if enabled.split_whitespace().any(|name| name == "io") {
        return Ok(Path::new(CGROUP_V2));
    }
    Err(format!(
        "no cgroup can limit I/O; mount {CGROUP_V1}, or with cgroup v2, write '+io' to {file}"
    ))
}

/// Mounts a new file system. The kernel frees its device and its image when it is unmounted.
fn mount(directory: &Path) -> Result<(), String> {
    let failed = describe(directory);
    fs::create_dir_all(directory).map_err(&failed)?;
    let parent = directory.parent().ok_or("cannot mount a volume at /")?;
    let image = NamedTempFile::new_in(parent).map_err(&failed)?;
    image.as_file().set_len(BYTES).map_err(&failed)?;
    let mut mkfs = Command::new("mkfs.ext4");
    mkfs.args(["-q", "-T", "largefile4", "-J", "size=64"]);
    // Lazy initialization would write during the measurement.
    mkfs.args(["-E", "lazy_itable_init=0,lazy_journal_init=0"]);
    output(mkfs.arg(image.path()))?;
    // A cloud volume has no volatile cache, and the kernel would count each flush as a write.
    let mut mount = Command::new("mount");
    mount.args(["-t", "ext4", "-o", "loop,nobarrier"]);
    output(mount.args([image.path(), directory]))?;
    let mut findmnt = Command::new("findmnt");
    let device = output(findmnt.args(["-no", "SOURCE", "-M"]).arg(directory))?;
    output(Command::new("losetup").args(["--direct-io=on", device.trim()]))?;
    fs::remove_dir(directory.join("lost+found")).map_err(&failed)?;
    fs::set_permissions(directory, Permissions::from_mode(0o700)).map_err(&failed)
}
