//! Tests the priority with which a server compares passwords, by the CPU time of its threads.

use crate::server::Server;
use crate::startup::directory;
use quoin_testkit::two_users;
use std::{fs, thread};

/// Returns the CPU time of the password threads in nanoseconds: of those with the priority of the process, and of those
/// with a lower one.
fn password_time(server: &Server) -> (u64, u64) {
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
    (normal, low)
}

#[test]
fn a_login_has_a_normal_priority_and_a_flood_a_low_one() {
    let (_parent, dir) = directory();
    let server = Server::start_with(&dir, &["--bcrypt-cost=8"]);
    let address = server.address;
    two_users::enable(address);
    two_users::log_in(address, "app");
    let (normal, low) = password_time(&server);
    assert!(normal > 10 * low, "{normal} and {low}");

    thread::scope(|scope| {
        for _ in 0..64 {
            scope.spawn(|| two_users::log_in(address, "app"));
        }
    });
    let (_, low) = password_time(&server);
    assert!(low > normal, "{normal} and {low}");
}
