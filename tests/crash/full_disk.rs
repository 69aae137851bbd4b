//! Tests a full disk: another process repeatedly takes all free space while clients only delete,
//! and the server is killed.

use crate::link::{Link, OpenLink as _};
use crate::sandbox::unshared;
use crate::server::{Server, unconfined_command};
use crate::skip::skip;
use quoin::api::{DeleteRangeRequest, Error, Request};
use quoin_testkit::{Process, wait_for, wait_until};
use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError::Timeout};
use std::thread;
use std::time::Duration;

/// A small in-memory file system that exists as long as its holder runs.
pub struct SmallDisk {
    holder: Process,
    /// Where processes with access find the file system.
    at: PathBuf,
}

impl SmallDisk {
    /// If no file system with direct I/O can be mounted here, reports a skip and returns `None`.
    pub fn mount(at: &Path, mib: u32) -> Option<SmallDisk> {
        let script = format!(
            "mount -t tmpfs -o mode=700,size={mib}m none \"$1\" && \
             dd if=/dev/zero of=\"$1\"/direct bs=4096 count=1 oflag=direct && \
             rm \"$1\"/direct && echo it is usable >&2 && read -r line"
        );
        let holder = Process::start(unshared(&script).arg(at).stdin(Stdio::piped()));
        if holder.wait_for_log_or_end("it is usable").is_none() {
            skip("no tmpfs with direct I/O can be mounted in a user namespace");
            return None;
        }
        let at = at.to_owned();
        Some(SmallDisk { holder, at })
    }

    /// Returns the path at which this process finds a file of the file system.
    pub fn path(&self, name: &str) -> PathBuf {
        format!(
            "/proc/{}/root{}/{name}",
            self.holder.id(),
            self.at.display()
        )
        .into()
    }

    /// Returns the command line that gives a program access to the file system.
    pub fn wrapper(&self) -> Vec<String> {
        let line = format!(
            "nsenter --preserve-credentials --user --mount --target {}",
            self.holder.id()
        );
        line.split(' ').map(str::to_owned).collect()
    }

    /// Returns the same command for a process that can access the file system.
    pub fn enter(&self, command: &Command) -> Command {
        let wrapper = self.wrapper();
        let mut entered = Command::new(&wrapper[0]);
        entered
            .args(&wrapper[1..])
            .arg(command.get_program())
            .args(command.get_args())
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        entered
    }

    fn start(&self) -> (Server, Link) {
        let command = unconfined_command(&self.at.join("node"));
        let server = Server::start_as(&mut self.enter(&command));
        let link = server.link();
        (server, link)
    }

    /// Takes all free space, and whatever becomes free, twenty times a second. The space is freed
    /// after the result was dropped.
    pub fn crowd(&self) -> mpsc::Sender<()> {
        let file = tempfile::tempfile_in(self.path("")).expect("a file");
        let take = move || {
            let free = fstatvfs(&file).map(|it| it.f_bavail * it.f_frsize);
            let (end, free) = (
                file.metadata().expect("a file").len(),
                free.expect("a file"),
            );
            // This fails if a server has taken some of the space meanwhile.
            free == 0 || fallocate(&file, FallocateFlags::empty(), end, free).is_ok()
        };
        wait_until("the disk is full", &take);
        let (sender, running) = mpsc::channel();
        thread::spawn(move || {
            while running.recv_timeout(Duration::from_millis(50)) == Err(Timeout) {
                take();
            }
        });
        sender
    }
}

#[test]
fn deletes_compaction_and_starts_go_on_while_another_process_takes_all_space() {
    let parent = tempfile::tempdir().expect("a directory");
    let Some(disk) = SmallDisk::mount(parent.path(), 800) else {
        return;
    };
    let key = |number: u32| [&number.to_be_bytes()[..], &[b'k'; 1_000_000]].concat();
    let keys: Vec<Vec<u8>> = (0..160).map(key).collect();
    let (mut server, mut link) = disk.start();
    for key in &keys {
        link.put(key, b"value").expect("there is space");
    }
    let others = disk.crowd();
    let (mut revision, mut compactions) = (0, 0);
    for (number, key) in keys.iter().enumerate() {
        if number % 50 == 25 {
            server.kill();
            (server, link) = disk.start();
        }
        let delete = Request::DeleteRange(DeleteRangeRequest::new(key, b""));
        revision = wait_for(&format!("space for delete {number}"), || {
            link.ask(&delete).inspect_err(|error| {
                assert_eq!(*error, Some(Error::NoSpace), "delete {number}");
                // If there is nothing left to compact, a checkpoint still needs the space that the
                // last compaction has freed. Then repeating the delete is enough.
                compactions += u32::from(link.compact(revision));
            })
        });
    }
    assert!(compactions > 0, "the reserve held all of history");
    link.compact(revision);
    server.kill();
    let (server, mut link) = disk.start();
    let pairs = link.all(b"\0").expect("a read");
    assert_eq!(pairs, (Vec::new(), revision));
    // The user follows the steps of `quoin explain 'The disk is full'`.
    drop(others);
    // The server notices the free space at its next checkpoint; a write before that raises the
    // alarm again.
    let client = server.client();
    wait_for("a write", || {
        for alarm in client.alarms()?.body {
            client.disarm(alarm)?;
        }
        client.put(b"new", b"value")
    });
    server.stop();
}
