//! A cluster that one more failure would stop says so.

use quoin_testkit::manual::Machines;
use quoin_testkit::{wait_for, wait_until};

const UNREACHABLE: &str = "quoin_member_unreachable";
const PAIR: &str = "the voters 'b' and 'c' are running, but cannot reach each other";

/// Returns all that a command prints; it must succeed.
fn say(machines: &Machines, at: usize, command: &str) -> String {
    machines.retry(at, &format!("quoinctl {command} 2>&1"))
}

#[track_caller]
fn wait_until_says(machines: &Machines, at: usize, command: &str, text: &str) -> String {
    wait_for(text, || match say(machines, at, command) {
        said if said.contains(text) => Ok(said),
        said => Err(said),
    })
}

/// Starts members on the spare machines, and does not tell the cluster.
fn move_silently(machines: &mut Machines, members: &[usize]) {
    for &at in members {
        machines.stop(at);
        machines.copy_settings(at, at + 3);
        let data = machines.data_dir(at);
        machines.follow(
            at + 3,
            &format!("mkdir /var/lib; mv {} /var/lib", data.display()),
        );
        machines.start(at + 3);
    }
}

#[test]
fn every_member_names_two_voters_that_have_moved_and_the_remedy() {
    let mut machines = Machines::cluster();
    machines.configure(1, "initial-advertise-peer-urls: http://10.0.0.2:2380");
    move_silently(&mut machines, &[1, 2]);
    for at in machines.running() {
        machines.server(at).wait_for_log(PAIR);
    }
    // Only the member that has stayed reaches both, and the third has no leader.
    for leader in ["a", "b"] {
        say(
            &machines,
            0,
            &format!("move-leader {leader} --endpoints 10.0.0.1:2379,10.0.0.5:2379,10.0.0.6:2379"),
        );
    }
    for at in [0, 4] {
        wait_until_says(&machines, at, "endpoint health", PAIR);
    }
    wait_until("an unhealthy member warns, too", || {
        let output = machines.attempt(5, "quoinctl endpoint health --command-timeout 1s");
        output.status.code() == Some(1) && String::from_utf8_lossy(&output.stderr).contains(PAIR)
    });
    let advice = wait_until_says(&machines, 0, "recover", "member 'b' advertises");
    assert!(advice.contains("No recovery is needed"), "{advice}");
    assert_eq!(advice.matches(PAIR).count(), 1, "{advice}");
    assert!(!advice.contains("member 'c' advertises"), "{advice}");
    assert!(say(&machines, 0, "recover -w table").contains(PAIR));
    assert_eq!(machines.page(0, "/readyz").trim(), "ok");

    let (_, remedy) = advice
        .split_once("run 'quoinctl member update b")
        .expect(&advice);
    let (remedy, _) = remedy.split_once('\'').unwrap();
    say(&machines, 0, &format!("member update b{remedy}"));
    say(
        &machines,
        0,
        "member update c --peer-urls http://10.0.0.6:2380",
    );
    for at in machines.running() {
        wait_until("the warnings end", || {
            !say(&machines, at, "endpoint health").contains("Warning")
        });
    }
    machines.assert_recovered();
}

#[test]
fn recover_names_voters_that_reach_nobody() {
    let mut machines = Machines::cluster();
    (0..3).for_each(|at| machines.stop(at));
    move_silently(&mut machines, &[0, 1, 2]);
    let recover = "recover --endpoints 10.0.0.4:2379,10.0.0.5:2379,10.0.0.6:2379";
    for pair in ["'a' and 'b'", "'a' and 'c'", "'b' and 'c'"] {
        wait_until_says(
            &machines,
            3,
            recover,
            &format!("the voters {pair} are running"),
        );
    }
}

#[test]
fn a_member_that_is_down_or_restarts_raises_no_warning() {
    let mut machines = Machines::cluster();
    machines.kill(2);
    for at in 0..2 {
        machines.wait_for_metric(at, |line| {
            line.starts_with(UNREACHABLE) && line.ends_with(" 1")
        });
    }
    machines.start(2);
    for at in [2, 1, 0] {
        for command in ["recover", "endpoint health"] {
            let said = say(&machines, at, command);
            assert!(!said.contains("Warning"), "{said}");
        }
    }
    for at in 0..2 {
        machines.wait_for_metric(at, |line| {
            line.starts_with(UNREACHABLE) && line.ends_with(" 0")
        });
        assert!(
            !machines
                .server(at)
                .log()
                .contains("cannot reach each other")
        );
    }
}
