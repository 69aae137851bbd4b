//! Tests start-up where a sandbox or a file system forbids what the server needs. A seccomp filter
//! returns errors, as a container's profile does; resource limits are set as in a shell; file
//! systems are small, or belong to other users.

use crate::full_disk::SmallDisk;
use crate::link::{Link, OpenLink as _};
use crate::programs::quoin;
use crate::server::{Server, command, command_of, refused, unconfined_command};
use crate::server::{under, under_container_rules};
use crate::skip::skip;
use crate::startup::{assert_refused, directory, fill_log};
use libc::c_long;
use quoin_testkit::seccomp::{forbid, forbid_flags};
use quoin_testkit::{Process, retry};
use std::fs::{self, Permissions};
use std::io;
use std::net::TcpStream;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

/// Returns the command for a server with this I/O backend, and without a seccomp filter.
pub fn command_with(dir: &Path, backend: &str) -> Command {
    let mut command = unconfined_command(dir);
    command.args(["--io-backend", backend]);
    command
}

const IO_URING: [(c_long, &str); 3] = [
    (libc::SYS_io_uring_setup, "io_uring_setup"),
    (libc::SYS_io_uring_enter, "io_uring_enter"),
    (libc::SYS_io_uring_register, "io_uring_register"),
];

/// Whether the server's metrics say that it uses io_uring.
pub fn uses_io_uring(server: &Server) -> bool {
    server.metric("quoin_io_uring_enabled") == 1
}

/// Returns the command for a shell script that may mount file systems, which only it sees.
pub fn unshared(script: &str) -> Command {
    // With `env`, a machine without `unshare` is one more on which the script fails.
    let mut command = Command::new("env");
    command.args("unshare --map-root-user --mount sh -c".split(' '));
    command.args([script, "sh"]).stdin(Stdio::null());
    command
}

/// Starts a server after `script` has changed its mounts; `None` if that is impossible here.
pub fn start_after(script: &str, server: &Command) -> Option<Server> {
    let command = || unshared(&format!("{script} && exec \"$@\""));
    if !Process::start(command().arg("true")).wait().success() {
        skip("nothing can be mounted in a user namespace");
        return None;
    }
    Some(Server::start_as(
        command().arg(server.get_program()).args(server.get_args()),
    ))
}

/// Docker and containerd forbid the three system calls of io_uring with EPERM; gVisor does not have
/// them.
#[test]
fn a_server_whose_sandbox_forbids_io_uring_uses_epoll_and_says_so() {
    for (forbidden, errno, why) in [
        (&IO_URING[..], libc::EPERM, "a container's seccomp profile"),
        (&IO_URING[..], libc::ENOSYS, "the kernel was built without"),
        (&IO_URING[1..2], libc::EPERM, "(io_uring_enter: "),
        (&IO_URING[2..], libc::EPERM, "(io_uring_register: "),
    ] {
        let (_parent, dir) = directory();
        let calls: Vec<c_long> = forbidden.iter().map(|(call, _)| *call).collect();
        let start = || {
            let mut command = command_with(&dir, "auto");
            Server::start_as(under(&mut command, forbid(&calls, errno)))
        };
        let server = start();
        let warnings = server.start_log.iter().filter(|line| {
            line.contains("\"warn\"")
                && line.contains("the server uses epoll")
                && line.contains(why)
                && line.contains("'io_uring is not available'")
        });
        assert_eq!(warnings.count(), 1, "{:?}", server.start_log);
        assert!(!uses_io_uring(&server));
        server.link().put(b"k1", b"epoll").expect("it is served");
        server.kill();
        // The I/O backend does not affect the files.
        let server = Server::start_as(&mut command_with(&dir, "auto"));
        assert!(uses_io_uring(&server));
        server.link().put(b"k2", b"io_uring").expect("it is served");
        server.kill();
        let server = start();
        let mut link = server.link();
        let (pairs, _) = link.all(b"k").expect("it is served");
        let values: Vec<&[u8]> = pairs.iter().map(|pair| &pair.value[..]).collect();
        assert_eq!(values, [&b"epoll"[..], b"io_uring"]);
        server.stop();
    }
}

#[test]
fn a_server_runs_under_the_default_rules_of_a_container() {
    let (_parent, dir) = directory();
    let server = Server::start_as(under_container_rules(&mut command_with(&dir, "auto")));
    assert!(!uses_io_uring(&server));
    let mut link = server.link();
    link.put(b"key", b"value").expect("it is served");
    server.stop();
}

#[test]
fn a_server_that_must_use_io_uring_is_refused_without_it_with_the_way_out() {
    let (_parent, dir) = directory();
    for (call, name) in IO_URING {
        for (errno, why) in [
            (libc::EPERM, "a container's seccomp profile"),
            (libc::ENOSYS, "the kernel was built without it"),
        ] {
            let mut command = command_with(&dir, "io_uring");
            let refusal = refused(under(&mut command, forbid(&[call], errno)));
            assert!(refusal.1.contains(&format!("({name}: ")), "{refusal:?}");
            assert_refused(refusal, why, "'io_uring is not available'");
        }
    }
    assert!(!dir.exists(), "the machine is looked at before the disk");
}

#[test]
fn a_file_system_whose_cache_cannot_be_bypassed_is_refused_with_the_way_out() {
    let (_parent, dir) = directory();
    for errno in [libc::EINVAL, libc::EOPNOTSUPP] {
        let filter = forbid_flags(libc::SYS_openat, libc::O_DIRECT, errno);
        let mut command = command(&dir);
        under(&mut command, forbid(&[libc::SYS_fadvise64], errno));
        let refusal = refused(under(&mut command, filter));
        assert_refused(
            refusal,
            "O_DIRECT",
            "'The file system does not support direct I/O'",
        );
    }
    let left = fs::read_dir(dir.join("member")).expect("it was made");
    let segments = left.filter_map(Result::ok).filter(|entry| {
        let name = entry.file_name();
        name.to_string_lossy().starts_with("log-")
    });
    assert_eq!(segments.count(), 0, "a log was begun");
}

/// Makes the command run under a limit that it cannot raise.
pub fn limited(command: &mut Command, what: libc::__rlimit_resource_t, most: u64) -> &mut Command {
    let limit = libc::rlimit {
        rlim_cur: most,
        rlim_max: most,
    };
    // SAFETY: a plain system call, and the limit outlives it.
    let set = move || match unsafe { libc::setrlimit(what, &limit) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    };
    // SAFETY: between fork and exec, `set` makes a system call and takes no lock or memory.
    unsafe { command.pre_exec(set) }
}

#[test]
fn too_little_lockable_memory_for_io_uring_is_reported_with_what_is_needed() {
    let (_parent, dir) = directory();
    let (what, section) = (
        "only 65536 bytes of memory may be locked",
        "'Too little memory may be locked'",
    );
    let command = &mut command_with(&dir, "io_uring");
    let refusal = refused(limited(command, libc::RLIMIT_MEMLOCK, 65_536));
    assert_refused(refusal, what, section);
    assert!(!dir.exists(), "the machine is looked at before the disk");
    let command = &mut command_with(&dir, "auto");
    let server = Server::start_as(limited(command, libc::RLIMIT_MEMLOCK, 65_536));
    let told = |line: &String| line.contains(what) && line.contains(section);
    assert!(server.start_log.iter().any(told), "{:?}", server.start_log);
    assert!(!uses_io_uring(&server));
}

#[test]
fn too_few_files_are_refused_with_a_number_that_is_enough() {
    let (_parent, dir) = directory();
    let refusal = refused(limited(&mut command(&dir), libc::RLIMIT_NOFILE, 20));
    let needed = refusal
        .1
        .split_once("only 20 files may be open, but quoin needs ")
        .and_then(|(_, rest)| rest.split_once(" before")?.0.parse().ok())
        .unwrap_or_else(|| panic!("the number is missing: {refusal:?}"));
    assert_refused(refusal, "ulimit -n", "'Too few files may be open'");
    assert!(!dir.exists(), "the machine is looked at before the disk");
    let few = refused(limited(&mut command(&dir), libc::RLIMIT_NOFILE, needed - 1));
    assert_eq!(few.0, Some(1), "{few:?}");
    let server = Server::start_as(limited(&mut command(&dir), libc::RLIMIT_NOFILE, needed));
    let mut link = server.link();
    link.put(b"key", b"value").expect("it is served");
    server.stop();
}

/// Idle connections do not prevent new clients from connecting.
#[test]
fn a_new_connection_replaces_an_idle_one_before_the_open_files_run_out() {
    const FILES: u64 = 256;
    let (_parent, dir) = directory();
    let server = Server::start_as(limited(&mut command(&dir), libc::RLIMIT_NOFILE, FILES));
    let mut idle = Vec::new();
    for _ in 0..2 * FILES {
        let mut link = server.link();
        link.put(b"key", b"value").expect("a new client is served");
        idle.push(link);
    }
}

/// Without the server's own check, the kernel would end the process with a signal and no message.
#[test]
fn a_limit_on_the_size_of_files_is_named() {
    let (_parent, dir) = directory();
    let refusal = refused(limited(&mut command(&dir), libc::RLIMIT_FSIZE, 1 << 20));
    assert!(refusal.1.contains("tree.spare"), "{refusal:?}");
    assert_refused(
        refusal,
        "the file would exceed the limit",
        "'A file has reached its size limit'",
    );
    // Without the limit, a server with the same directory works.
    drop(Server::start(&dir));
}

/// Makes the command run without a superuser's permissions over other users' files.
fn unprivileged(command: &mut Command) -> &mut Command {
    const CAP_DAC_OVERRIDE: libc::c_ulong = 1;
    const CAP_DAC_READ_SEARCH: libc::c_ulong = 2;
    let drop = || {
        for right in [CAP_DAC_OVERRIDE, CAP_DAC_READ_SEARCH] {
            // SAFETY: a plain system call. It fails only in a process that has no such right
            // anyway.
            unsafe { libc::prctl(libc::PR_CAPBSET_DROP, right, 0, 0, 0) };
        }
        Ok(())
    };
    // SAFETY: between fork and exec, `drop` makes system calls and takes no lock or memory.
    unsafe { command.pre_exec(drop) }
}

#[test]
fn a_directory_that_may_not_be_entered_or_made_is_refused() {
    let (parent, dir) = directory();
    let section = "'The permissions of the data directory'";
    let mode = |mode| fs::set_permissions(parent.path(), Permissions::from_mode(mode));
    mode(0o500).expect("it is ours");
    let refusal = refused(unprivileged(&mut command(&dir)));
    mode(0o700).expect("it is ours");
    assert_refused(refusal, "Permission denied", section);
    assert!(!dir.exists());
    Server::start(&dir).kill();
    fs::set_permissions(&dir, Permissions::from_mode(0o000)).expect("it is ours");
    let refusal = refused(unprivileged(&mut command(&dir)));
    assert_refused(refusal, "Permission denied", section);
    fs::set_permissions(&dir, Permissions::from_mode(0o700)).expect("it is ours");
    drop(Server::start(&dir));
}

/// Kubernetes assigns a volume to a group (`fsGroup`), and each start may have a different user.
#[test]
fn a_directory_of_the_processes_group_is_served() {
    const GROUP: u32 = 12_345;
    let (parent, dir) = directory();
    fs::create_dir(&dir).expect("a directory");
    let give = |path: &Path, mode| {
        chown(path, Some(0), Some(GROUP))?;
        fs::set_permissions(path, Permissions::from_mode(mode))
    };
    if give(&dir, 0o2770).is_err() {
        skip("changing the owner of a file needs root");
        return;
    }
    // Other users may have no access to the directory in which the program was built. Another process
    // writes the copy: children of other tests would inherit the open file, and keep it from running.
    let program = parent.path().join("quoin");
    let mut install = Command::new("install");
    let copied = install.arg(quoin()).arg(&program).status();
    assert!(copied.expect("install runs").success());
    fs::set_permissions(parent.path(), Permissions::from_mode(0o755)).expect("it is ours");
    let as_user = |user| {
        let mut command = command_of(&program, &dir);
        command.uid(user).gid(GROUP);
        command
    };
    for (round, user) in [20_001, 20_002].into_iter().enumerate() {
        let server = Server::start_as(&mut as_user(user));
        let mut link = server.link();
        link.put(b"key", b"value").expect("it is served");
        assert_eq!(link.all(b"k").expect("it is served").1, 2 + round as i64);
        server.kill();
        give(&dir.join("identity"), 0o660).expect("we are root");
        give(&dir.join("member"), 0o2770).expect("we are root");
        for entry in fs::read_dir(dir.join("member")).expect("it is there") {
            give(&entry.expect("it is readable").path(), 0o660).expect("we are root");
        }
    }
    fs::set_permissions(&dir, Permissions::from_mode(0o2750)).expect("we are root");
    let refusal = refused(&mut as_user(20_001));
    let section = "'The permissions of the data directory'";
    assert_refused(refusal, "Permission denied", section);
}

/// However many clients connect, the server can still open its own files.
#[test]
fn clients_do_not_take_the_last_file_descriptors() {
    let (_parent, dir) = directory();
    let server = Server::start_as(limited(&mut command(&dir), libc::RLIMIT_NOFILE, 256));
    let idle: Vec<_> = (0..400)
        .map_while(|_| TcpStream::connect(server.address).ok())
        .collect();
    // This connection replaces an idle one.
    let mut link = server.link();
    fill_log(&mut link, &dir);
    server.wait_for_log("its address has the most connections");
    drop(idle);
    retry(|| Link::open(server.address)?.put(b"key", b"after"));
    server.stop();
}

/// A static program may run in a plain chroot, where neither `/proc` nor `/sys` is mounted.
#[test]
fn a_server_runs_without_proc_and_sys() {
    let (_parent, dir) = directory();
    let script = "mount -t tmpfs none /proc && mount -t tmpfs none /sys";
    let Some(server) = start_after(script, &unconfined_command(&dir)) else {
        return;
    };
    let mut link = server.link();
    link.put(b"key", b"value").expect("it is served");
    server.stop();
}

#[test]
fn a_disk_without_space_for_the_log_is_refused() {
    for mib in [1, 16, 31] {
        let (parent, dir) = directory();
        let Some(disk) = SmallDisk::mount(parent.path(), mib) else {
            return;
        };
        let refusal = refused(&mut disk.enter(&unconfined_command(&dir)));
        assert_refused(refusal, "no space is left", "'The disk is full'");
    }
}
