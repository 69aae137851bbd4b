//! Tests the priority with which a server compares passwords, by the CPU time of its threads.

use crate::server::Server;
use crate::skip::skip;
use crate::startup::directory;
use quoin_testkit::{repeat_until, two_users};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, thread};

const MS: u64 = 1_000_000;
/// A thread uses less than this to start, and more to compare a password.
const IDLE_NS: u64 = 5 * MS;

/// The CPU time of the password threads, in nanoseconds.
struct PasswordTime {
    /// Of those with the priority of the process.
    normal: u64,
    low: u64,
}

fn password_time(server: &Server) -> PasswordTime {
    let nice_of = |stat: &str| stat.split(' ').nth(18).map(str::to_owned);
    let process = format!("/proc/{}", server.id());
    let usual = nice_of(&fs::read_to_string(format!("{process}/stat")).expect("it runs"));
    let (mut normal, mut low) = (0, 0);
    for task in fs::read_dir(format!("{process}/task")).expect("it runs") {
        let path = task.expect("a thread").path();
        let read = |name| fs::read_to_string(path.join(name)).unwrap_or_default();
        let stat = read("stat");
        if stat.contains("(quoin-password)") {
            let ran = read("schedstat").split(' ').next().map(str::parse::<u64>);
            let is_normal = nice_of(&stat) == usual;
            *(if is_normal { &mut normal } else { &mut low }) += ran.unwrap().unwrap();
        }
    }
    PasswordTime { normal, low }
}

/// Returns a server with users; `None` if the test itself runs at the low priority.
fn start(dir: &Path) -> Option<Server> {
    if rustix::process::getpriority_process(None).expect("it is allowed") >= 10 {
        skip("the tests run at nice 10 or more");
        return None;
    }
    let server = Server::start_with(dir, &["--bcrypt-cost=8"]);
    two_users::enable(server.address);
    Some(server)
}

#[test]
fn logins_in_a_loop_have_a_normal_priority_until_other_clients_need_the_server() {
    let (_parent, dir) = directory();
    let Some(server) = start(&dir) else { return };
    repeat_until("the logins have taken a second of CPU time", || {
        two_users::log_in(server.address, "app");
        let time = password_time(&server);
        assert!(time.low < IDLE_NS);
        time.normal >= 1_000 * MS
    });

    let (address, has_ended) = (server.address, AtomicBool::new(false));
    let token = two_users::log_in(address, "app");
    let is_lowered = thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                while !has_ended.load(Ordering::Relaxed) {
                    two_users::read(address, &token, "config").expect("a read");
                }
            });
        }
        let is_lowered = (0..1_000).any(|_| {
            two_users::log_in(server.address, "app");
            password_time(&server).low > IDLE_NS
        });
        has_ended.store(true, Ordering::Relaxed);
        is_lowered
    });
    assert!(is_lowered);
}

#[test]
fn a_crowd_of_logins_has_a_low_priority() {
    let (_parent, dir) = directory();
    let Some(server) = start(&dir) else { return };
    let address = server.address;
    thread::scope(|scope| {
        for _ in 0..64 {
            scope.spawn(|| two_users::log_in(address, "app"));
        }
    });
    assert!(password_time(&server).low > IDLE_NS);
}
