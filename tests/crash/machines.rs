//! Tests machines with little address space, little locked memory, a share of their cores, several
//! containers, or an unusual `/sys`.

use crate::file_systems::fill_and_recover;
use crate::link::OpenLink as _;
use crate::sandbox::{command_with, limited, start_after, uses_io_uring};
use crate::server::{READY, Server, command, refused, under};
use crate::skip::skip;
use crate::startup::{assert_refused, directory};
use quoin_testkit::seccomp::forbid_value;
use quoin_testkit::{Process, succeed};
use rustix::thread::{CapabilitySet, capabilities};
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

const ADDRESS_SPACE: &str = "'The address space is too small'";

#[test]
fn a_server_runs_in_39_bits_of_address_space() {
    let (_parent, dir) = directory();
    let server = Server::start_as(limited(&mut command(&dir), libc::RLIMIT_AS, 1 << 39));
    server.link().put(b"key", b"value").expect("it serves");
    assert!(!server.start_log.concat().contains(ADDRESS_SPACE));
    server.stop();
}

#[test]
fn a_store_that_outgrows_its_map_raises_the_alarm_and_recovers() {
    let (_parent, dir) = directory();
    let mut small = command(&dir);
    // Each thread needs addresses, so their number must not depend on the machine.
    limited(small.args(["--fronts", "0"]), libc::RLIMIT_AS, 1536 << 20);
    let log = fill_and_recover(&mut small).concat();
    assert!(log.contains("only 512 MiB") && log.contains(ADDRESS_SPACE));
    let refusal = refused(limited(&mut small, libc::RLIMIT_AS, 500 << 20));
    assert_refused(refusal, "ulimit -v", ADDRESS_SPACE);
}

#[test]
fn the_start_warns_if_the_map_leaves_too_little_memory() {
    let (_parent, dir) = directory();
    for (mib, is_too_little) in [(896, true), (1024, false)] {
        let mut small = command(&dir);
        let server = Server::start_as(limited(
            small.args(["--fronts", "0"]),
            libc::RLIMIT_AS,
            mib << 20,
        ));
        let log = server.start_log.concat();
        assert_eq!(
            log.contains("address space) is too little"),
            is_too_little,
            "{log}"
        );
        server.stop();
    }
}

#[test]
fn a_stop_records_the_end_of_the_log_without_a_second_map() {
    let (_parent, dir) = directory();
    let mut small = command(&dir);
    small
        .args(["--fronts", "0", "--wal-dir"])
        .arg(dir.with_extension("wal"));
    Server::start_as(limited(&mut small, libc::RLIMIT_AS, 1 << 30)).stop();
    assert!(dir.join("member/stopped.wal").exists());
}

/// The small ring of the log fits into the locked memory, and the large rings of the executors do not.
#[test]
fn a_server_whose_executors_get_no_rings_uses_epoll_and_says_so() {
    let (_parent, dir) = directory();
    let filter = || forbid_value(libc::SYS_io_uring_setup, 0, 256, libc::ENOMEM);
    let refusal = refused(under(&mut command_with(&dir, "io_uring"), filter()));
    assert_refused(refusal, "ulimit -l", "quoin explain");
    let mut command = command_with(&dir, "auto");
    let server = Server::start_as(under(command.args(["--fronts", "3"]), filter()));
    let warns = |line: &&String| line.contains("uses epoll") && line.contains("ulimit -l");
    assert_eq!(server.start_log.iter().filter(warns).count(), 1);
    assert!(!uses_io_uring(&server));
    server.link().put(b"key", b"value").expect("it serves");
}

/// Distributions backport io_uring, as RHEL 9 does to its Linux 5.14.
#[test]
fn the_version_of_the_kernel_does_not_choose_the_backend() {
    let (_parent, dir) = directory();
    let mut command = Command::new("setarch");
    let plain = command_with(&dir, "auto");
    command
        .arg("--uname-2.6")
        .arg(plain.get_program())
        .args(plain.get_args());
    let server = Server::start_as(command.env_clear().stderr(Stdio::piped()));
    assert!(uses_io_uring(&server), "{:?}", server.start_log);
}

/// A pod cannot raise its limit, but it can get the capability.
#[test]
fn with_the_capability_to_lock_memory_the_limit_need_not_grow_with_the_workers() {
    let own = capabilities(None).expect("capabilities").effective;
    if !own.contains(CapabilitySet::IPC_LOCK) {
        return skip("it needs CAP_IPC_LOCK");
    }
    let (_parent, dir) = directory();
    let mut command = command_with(&dir, "auto");
    command.args(["--fronts", "3"]);
    let server = Server::start_as(limited(&mut command, libc::RLIMIT_MEMLOCK, 512 << 10));
    assert!(uses_io_uring(&server), "{:?}", server.start_log);
}

#[test]
fn the_topology_of_the_cores_does_not_matter() {
    let (_parent, dir) = directory();
    let empty = "mount -t tmpfs none /sys/devices/system && cd /sys/devices/system && mkdir cpu";
    for online in ["0-63", "100-101"] {
        let script = format!("{empty} && echo {online} > cpu/online");
        let Some(server) = start_after(&script, &command_with(&dir, "auto")) else {
            return;
        };
        assert!(uses_io_uring(&server));
        server.link().put(b"key", b"value").expect("it serves");
    }
}

pub fn allowed_cores(task: &Path) -> Option<String> {
    let status = fs::read_to_string(task.join("status")).ok()?;
    let mut lines = status.lines();
    lines.find_map(|line| Some(line.strip_prefix("Cpus_allowed_list:\t")?.to_owned()))
}

#[test]
fn a_share_of_the_cores_gives_one_worker_and_no_pinning() {
    let all = allowed_cores(Path::new("/proc/thread-self")).expect("it is listed");
    if all.parse::<u32>().is_ok() {
        skip("a share of the cores needs two of them");
        return;
    }
    let (_parent, dir) = directory();
    let script = "mount -t tmpfs none /proc && cd /proc && mkdir self group && \
                  echo 0::/ > self/cgroup && echo '100000 100000' > group/cpu.max && \
                  echo '1 1 0:1 / /proc/group rw - cgroup2 none rw' > self/mountinfo";
    let Some(server) = start_after(script, &command_with(&dir, "auto")) else {
        return;
    };
    server.link().put(b"key", b"value").expect("it serves");
    server.assert_start_logged("CPU quota is 1 of ");
    let mut names = String::new();
    for task in fs::read_dir(format!("/proc/{}/task", server.id())).expect("it runs") {
        let task = task.expect("a thread").path();
        let name = fs::read_to_string(task.join("comm")).unwrap_or_default();
        if name.starts_with("quoin") {
            assert_eq!(allowed_cores(&task).as_ref(), Some(&all), "{name}");
            names += &name;
        }
    }
    assert!(names.contains("quoin-worker") && !names.contains("quoin-front"));
}

/// Returns the command for a container on a `machine`, with its own network, mounts and process ids, and
/// the further namespaces in `flags`. Its program has no capabilities.
fn container(machine: &Process, flags: &str) -> Command {
    let (id, mut command) = (machine.id(), Command::new("env"));
    let words = format!(
        "nsenter --no-fork --preserve-credentials --target {id} --user --time=/proc/{id}/ns/time_for_children \
         unshare {flags} --net --pid --mount-proc --kill-child sh -c"
    );
    let script = "ip link set lo up && exec setpriv --bounding-set -all --no-new-privs \"$@\"";
    command.args(words.split_whitespace()).args([script, "sh"]);
    command
}

/// Returns the process id of the program in a container.
fn program_in(container: &Process) -> String {
    let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", container.id()));
    children.expect("it runs").trim().to_owned()
}

/// Starts a server in a container; also returns the core of its worker.
fn start_in(mut container: Command, dir: &Path) -> (Process, usize) {
    let server = command_with(dir, "epoll");
    container.arg(server.get_program()).args(server.get_args());
    let process = Process::start(container.args(["--fronts", "0"]));
    process.wait_for_log(READY);
    let tasks = fs::read_dir(format!("/proc/{}/task", program_in(&process)));
    let mut tasks = tasks.expect("it runs").flatten().map(|task| task.path());
    let name = |task: &Path| fs::read_to_string(task.join("comm")).unwrap_or_default();
    let worker = tasks.find(|task| name(task).starts_with("quoin-worker"));
    let cores = allowed_cores(&worker.expect("a worker")).expect("it runs");
    (process, cores.parse().expect("the worker is pinned"))
}

/// Docker gives each container a time namespace, and Kubernetes can give each pod a user namespace.
#[test]
fn servers_in_separate_containers_pin_their_replicas_to_different_cores() {
    let all = allowed_cores(Path::new("/proc/thread-self")).expect("it is listed");
    if all.parse::<u32>().is_ok() {
        return skip("it needs two cores");
    }
    // These namespaces hide the locks of the servers of other tests.
    let mut holder = Command::new("env");
    holder.args("unshare --map-root-user --time sh -c".split(' '));
    let holder = holder.arg("echo it is usable >&2 && read -r line");
    let machine = Process::start(holder.stdin(Stdio::piped()));
    let enters = || Process::start(container(&machine, "").arg("true")).wait();
    if machine.wait_for_log_or_end("it is usable").is_none() || !enters().success() {
        return skip("no container can be created in a user namespace");
    }
    let (parent, dir) = directory();
    let (_first, taken) = start_in(container(&machine, ""), &dir);
    // A random choice would rarely pass all rounds.
    for (round, flags) in ["", "--map-root-user", "--time"]
        .repeat(2)
        .into_iter()
        .enumerate()
    {
        let dir = parent.path().join(round.to_string());
        let (mut second, core) = start_in(container(&machine, flags), &dir);
        assert_ne!(core, taken, "{flags}");
        // Its lock must have ended before the next round.
        let kill = format!("kill -KILL {}", program_in(&second));
        succeed(Command::new("sh").args(["-c", &kill]));
        second.wait();
    }
}
