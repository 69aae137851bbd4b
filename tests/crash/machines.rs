//! Tests machines with little address space, little locked memory, a share of their cores, several
//! containers, or an unusual `/sys`.

use crate::file_systems::fill_and_recover;
use crate::link::OpenLink as _;
use crate::sandbox::{command_with, limited, start_after, uses_io_uring};
use crate::server::{READY, Server, command, refused, under};
use crate::skip::skip;
use crate::startup::{assert_refused, directory};
use quoin::api::{DeleteRangeRequest, WatchCreate};
use quoin_testkit::seccomp::forbid_value;
use quoin_testkit::{Process, succeed, wait_until};
use rustix::thread::{CapabilitySet, capabilities};
use std::fs;
use std::hash::{DefaultHasher, Hasher as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;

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
    let log = fill_and_recover(&mut with_address_space(&dir, 2, 1536)).concat();
    assert!(log.contains("only 512 MiB") && log.contains(ADDRESS_SPACE));
}

/// Returns the command for a server with the threads of a machine with `cores`, and `mib` of address space.
pub fn with_address_space(dir: &Path, cores: usize, mib: u64) -> Command {
    let mut command = command(dir);
    command.env("QUOIN_TEST_CORES", cores.to_string());
    limited(&mut command, libc::RLIMIT_AS, mib << 20);
    command
}

/// Returns the MiB that the server asks for when it refuses to start with `mib`.
fn needed_mib(dir: &Path, cores: usize, mib: u64) -> u64 {
    let (code, log) = refused(&mut with_address_space(dir, cores, mib));
    assert!(code == Some(1) && log.contains(ADDRESS_SPACE), "{log}");
    let (_, rest) = log.split_once("needs ").expect(&log);
    let (number, _) = rest.split_once(" MiB").expect(&log);
    number.parse().expect(&log)
}

#[test]
fn the_start_needs_address_space_for_its_threads_and_says_how_much() {
    let needs = [2, 64].map(|cores| {
        let (_parent, dir) = directory();
        let needed = needed_mib(&dir, cores, 960);
        assert_eq!(needed_mib(&dir, cores, needed - 1), needed);
        assert!(!dir.exists());
        Server::start_as(&mut with_address_space(&dir, cores, needed)).stop();
        needed
    });
    assert!(needs[0] == 1536 && needs[1] > needs[0], "{needs:?}");
}

#[test]
fn large_writes_and_watches_fit_into_the_smallest_address_space() {
    let (_parent, dir) = directory();
    let needed = needed_mib(&dir, 2, 960);
    let server = Server::start_as(&mut with_address_space(&dir, 2, needed));
    // The server can compress none of this.
    let value = Vec::from_iter((0..175_000_u64).flat_map(|at| {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(at);
        hasher.finish().to_le_bytes()
    }));
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..40 {
            let (mut stream, is_done) = (server.client().watch_stream(), &is_done);
            stream.watch(&WatchCreate {
                key: b"/",
                range_end: b"0",
                start_revision: 1,
                prev_kv: true,
                ..WatchCreate::default()
            });
            scope.spawn(move || {
                while !is_done.load(Relaxed) && stream.next(Duration::from_millis(100)).is_ok() {}
            });
        }
        let writers = Vec::from_iter((0..60).map(|writer| {
            let (client, value) = (server.client(), &value);
            scope.spawn(move || {
                let [prefix, end] = ['/', '0'].map(|last| format!("/{}{last}", writer % 4));
                for round in 0..3 {
                    // An overloaded server may refuse a request, but it must not abort.
                    let length = value.len() - (writer * 7 + round * 13) % 60 * 10_000;
                    let _ = client.put(format!("{prefix}{writer}/{}", round % 3), &value[..length]);
                    if (writer + round) % 30 == 29 {
                        let all = DeleteRangeRequest::new(prefix.as_bytes(), end.as_bytes());
                        let _ = client.delete_range(all);
                    }
                }
            })
        }));
        let ended = Vec::from_iter(writers.into_iter().map(|writer| writer.join()));
        is_done.store(true, Relaxed);
        assert!(ended.iter().all(Result::is_ok));
    });
    server.client().put("last", "").expect("it still serves");
    wait_until(
        "the addresses for the map of a snapshot are free again",
        || server.metric("process_virtual_memory_bytes") >> 20 < needed / 3 * 2,
    );
}

#[test]
fn a_stop_records_the_end_of_the_log_without_a_second_map() {
    let (_parent, dir) = directory();
    let mut small = with_address_space(&dir, 2, 1536);
    small.arg("--wal-dir").arg(dir.with_extension("wal"));
    Server::start_as(&mut small).stop();
    // The map of such a file takes two thirds of the address space.
    let tree = fs::File::options()
        .write(true)
        .open(dir.join("member/tree"));
    tree.and_then(|tree| tree.set_len(600 << 20))
        .expect("it grows");
    Server::start_as(&mut small).stop();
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
