//! Tests a full disk: another process repeatedly takes all free space while clients only delete,
//! and the server is killed.

use crate::link::{Link, OpenLink as _, Response};
use crate::server::{Server, unconfined_command};
use crate::skip::skip;
use quoin::api::{CompactRequest, DeleteRangeRequest, Error, Request};
use std::ffi::OsStr;
use std::io::Read as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

/// A child process that ends with the test. If it leads a process group, the group ends, too.
pub struct Helper(Child);

impl Drop for Helper {
    fn drop(&mut self) {
        let group = format!("-{}", self.0.id());
        let mut kill = Command::new("kill");
        let _ = kill
            .args(["-KILL", "--", &group])
            .stderr(Stdio::null())
            .status();
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A small in-memory file system that exists as long as the helper process runs.
pub struct SmallDisk {
    helper: Helper,
    /// Where processes with access find the file system.
    at: PathBuf,
}

impl SmallDisk {
    /// If no file system with direct I/O can be mounted here, reports a skip and returns `None`.
    pub fn mount(at: &Path, mib: u32) -> Option<SmallDisk> {
        let disk = SmallDisk::try_mount(at, mib);
        if disk.is_none() {
            skip("no tmpfs with direct I/O can be mounted in a user namespace");
        }
        disk
    }

    fn try_mount(at: &Path, mib: u32) -> Option<SmallDisk> {
        let script = format!(
            "mount -t tmpfs -o mode=700,size={mib}m none \"$1\" && \
             dd if=/dev/zero of=\"$1\"/direct bs=4096 count=1 oflag=direct && \
             rm \"$1\"/direct && echo mounted && exec sleep 600"
        );
        let mut holder = Command::new("unshare");
        holder
            .args(["--map-root-user", "--mount", "sh", "-c", &script, "sh"])
            .arg(at)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut holder = Helper(holder.spawn().ok()?);
        let mut said = [0; 7];
        let out = holder.0.stdout.as_mut().expect("it is piped");
        out.read_exact(&mut said).ok()?;
        Some(SmallDisk {
            helper: holder,
            at: at.to_owned(),
        })
    }

    /// Returns a command that can access the file system.
    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command
            .args(["--preserve-credentials", "--user", "--mount", "--target"])
            .arg(self.helper.0.id().to_string())
            .arg(program)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        command
    }

    /// Returns the same command for a process that can access the file system.
    pub fn enter(&self, command: &Command) -> Command {
        let mut entered = self.command(command.get_program());
        entered.args(command.get_args());
        entered
    }

    fn start(&self) -> (Server, Link) {
        let command = unconfined_command(&self.at.join("node"));
        let server = Server::start_as(&mut self.enter(&command));
        let link = server.link();
        (server, link)
    }

    /// Starts a process that takes all free space, and whatever becomes free, twenty times a
    /// second.
    pub fn crowd(&self) -> Helper {
        let take = "while :; do cat /dev/zero >> \"$1\"/others; sleep 0.05; done";
        let mut command = self.command("sh");
        command.args(["-c", take, "sh"]).arg(&self.at);
        command.process_group(0);
        let taker = Helper(command.stderr(Stdio::null()).spawn().expect("a shell"));
        let full =
            "until ! head -c 65536 /dev/zero > \"$1\"/mine; do sleep 0.05; done; rm \"$1\"/mine";
        let mut command = self.command("sh");
        let waited = command.args(["-c", full, "sh"]).arg(&self.at).status();
        assert!(waited.expect("a shell").success());
        taker
    }

    /// Ends the process that [`SmallDisk::crowd`] has started, and frees the space that it took.
    pub fn clear(&self, taker: Helper) {
        drop(taker);
        let removed = self.command("rm").arg(self.at.join("others")).status();
        assert!(removed.expect("rm runs").success());
    }
}

fn ask(link: &mut Link, request: &Request<'_>) -> Result<i64, Option<Error>> {
    link.request(request, 1);
    match link.response().expect("an answer") {
        (_, _, Response::Refused(error)) => Err(error),
        (_, revision, _) => Ok(revision),
    }
}

#[test]
fn deletes_compaction_and_starts_go_on_while_another_process_takes_all_space() {
    let parent = tempfile::tempdir().expect("a folder");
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
        let asked = Instant::now();
        loop {
            match ask(&mut link, &delete) {
                Ok(at) => {
                    revision = at;
                    break;
                }
                // On a busy machine a checkpoint can take longer than a request may wait.
                Err(Some(Error::NoSpace | Error::Timeout)) => {}
                Err(other) => panic!("delete {number}: {other:?}"),
            }
            assert!(
                asked.elapsed() < Duration::from_secs(30),
                "delete {number} finds no space"
            );
            let compact = CompactRequest {
                revision,
                physical: true,
            };
            // If there is nothing left to compact, a checkpoint still needs the space that the last
            // compaction has freed. Then repeating the delete is enough.
            match ask(&mut link, &Request::Compact(compact)) {
                Ok(_) => compactions += 1,
                Err(Some(Error::Compacted | Error::Timeout)) => {}
                Err(other) => panic!("a compaction before delete {number}: {other:?}"),
            }
        }
    }
    assert!(compactions > 0, "the reserve held all of history");
    let compact = CompactRequest {
        revision,
        physical: true,
    };
    ask(&mut link, &Request::Compact(compact)).expect("a compaction");
    server.kill();
    let (server, mut link) = disk.start();
    let pairs = link.all(b"\0").expect("a read");
    assert_eq!(pairs, (Vec::new(), revision));
    // The user follows the steps of `quoin explain 'The disk is full'`.
    disk.clear(others);
    // The server notices the free space at its next checkpoint; a write before that raises the
    // alarm again.
    let client = server.client();
    let freed = Instant::now();
    while let Err(error) = client.put(b"new", b"value") {
        assert!(freed.elapsed() < Duration::from_secs(20), "{error}");
        for alarm in client.alarms().expect("the alarms").body {
            client.disarm(alarm).expect("it is taken back");
        }
        thread::sleep(Duration::from_millis(100));
    }
    assert_eq!(server.terminate().0.code(), Some(0));
}
