//! Counts the cache flushes that the writes of the log cause on a device of their own, for each way to sync.

use crate::skip::skip;
use quoin_storage::disk::{AlignedBuf, Disk as _, LogFile, RealDisk, Ring, at_once};
use quoin_testkit::Process;
use quoin_testkit::seccomp::{enter, forbid};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread;
use tempfile::TempDir;

const WRITES: u64 = 20;

/// ext4 on a loop device, which has a write cache and no FUA.
struct LoopDisk {
    /// Keeps the mount in a namespace of its own.
    _holder: Process,
    _parent: TempDir,
    root: PathBuf,
    /// Its directory in sysfs.
    device: PathBuf,
}

impl LoopDisk {
    fn mount() -> Option<LoopDisk> {
        let script = "truncate --size=64M image && mkfs.ext4 -q -b 4096 image && mkdir mounted && \
                      mount -o loop image mounted && echo it is usable >&2 && read -r line";
        let parent = tempfile::tempdir().expect("a directory");
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", script]);
        let holder = Process::start(command.current_dir(parent.path()).stdin(Stdio::piped()));
        if holder.wait_for_log_or_end("it is usable").is_none() {
            skip("a loop device with ext4 needs root and mkfs.ext4");
            return None;
        }
        let root = PathBuf::from(format!("/proc/{}/cwd/mounted", holder.id()));
        let number = fs::metadata(&root).expect("it is mounted").dev();
        let device = format!(
            "/sys/dev/block/{}:{}",
            libc::major(number),
            libc::minor(number)
        );
        Some(LoopDisk {
            _holder: holder,
            _parent: parent,
            root,
            device: device.into(),
        })
    }

    /// Creates a segment while the device reports this kind of cache. Afterwards it has a write cache again.
    fn create_log(&self, name: &str, cache: &str, ring: Option<Ring>) -> Box<dyn LogFile> {
        let set_cache = |cache| fs::write(self.device.join("queue/write_cache"), cache);
        let mut disk = RealDisk::open(&self.root.join(name)).expect("a directory");
        if let Some(ring) = ring {
            disk = disk.with_ring(ring);
        }
        set_cache(cache).expect("it can be set");
        let log = disk.create_log("log", WRITES * 4096, &mut at_once);
        set_cache("write back").expect("it can be set");
        log.expect("a segment")
    }

    fn flushes(&self) -> u64 {
        let counters = fs::read_to_string(self.device.join("stat")).expect("the counters");
        let flushes = counters.split_whitespace().nth(15);
        flushes.and_then(|it| it.parse().ok()).expect("a number")
    }
}

#[test]
fn each_write_has_the_flag_or_a_sync_and_only_the_ring_syncs_on_a_device_that_needs_flushes() {
    let Some(disk) = LoopDisk::mount() else {
        return;
    };
    let ring = || Some(Ring::new().expect("io_uring is allowed"));
    for (name, cache, ring, syncs) in [
        ("ring-and-sync", "write back", ring(), true),
        ("ring-and-flag", "write through", ring(), false),
        ("call-and-flag", "write back", None, false),
    ] {
        let (mut log, block) = (disk.create_log(name, cache, ring), AlignedBuf::new(1));
        for number in 0..WRITES {
            let before = disk.flushes();
            log.write_durable(number * 4096, &block).expect("written");
            assert!(disk.flushes() > before, "{name}");
        }
        let write_without_syncs = move || {
            enter(&mut forbid(&[libc::SYS_fdatasync], libc::EIO)).expect("a filter");
            log.write_durable(0, &block).err().map(|error| error.call)
        };
        let failed_call = thread::spawn(write_without_syncs).join().expect("it ends");
        assert_eq!(failed_call, syncs.then_some("sync"), "{name}");
    }
}
