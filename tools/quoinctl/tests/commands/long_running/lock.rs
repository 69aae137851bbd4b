//! The command of `lock` runs only while the lock is held, and keeps its signals and its terminal.

use crate::terminal::Terminal;
use crate::workplace::{Workplace, assert_says};
use quoin_testkit::limits::with_growing_limit;
use quoin_testkit::wait_until;
use std::fs;

/// A command that records SIGTERM and ends. Its child records SIGTERM, too, but continues.
const STUBBORN: &str = r#"
trap 'touch command.term; exit 0' TERM
bash -c 'trap "touch child.term" TERM; echo $$ >child; while :; do sleep 0.1; done' &
wait
"#;

/// A command whose child ends at SIGTERM, but not at SIGINT.
const WILLING: &str = "sleep 600 & echo $! >child; wait";

const LOST: &str = "the lock was lost while the command was running";
const DELETE_KEY: &str = "quoinctl del job/ --prefix";
const REVOKE_LEASE: &str =
    "quoinctl lease revoke $(quoinctl get job/ --prefix --keys-only | cut -d/ -f2)";

/// Runs a script under the lock `job`, and waits until that has started its child. Returns the number of quoinctl.
fn start(place: &mut Workplace, flags: &str, script: &str) -> usize {
    place.run("rm -f child *.term");
    fs::write(place.dir.path().join("script"), script).expect("a file");
    // As in a shell with job control, quoinctl leads a process group.
    let at = place.start(&format!("setsid quoinctl lock {flags} job bash script"));
    place.wait_for("test -s child", "");
    at
}

fn child_runs(place: &Workplace) -> bool {
    let id = fs::read_to_string(place.dir.path().join("child")).expect("a file");
    let status = fs::read_to_string(format!("/proc/{}/status", id.trim()));
    status.is_ok_and(|status| !status.contains("zombie"))
}

#[track_caller]
fn assert_child_is_killed(place: &Workplace) {
    wait_until("the child has ended", || !child_runs(place));
    place.run("test -e command.term; test -e child.term");
}

#[test]
fn a_lost_lock_ends_the_whole_group() {
    let mut place = Workplace::with_server("");
    for loss in [DELETE_KEY, REVOKE_LEASE] {
        // No renewal is due during the test, so only a watch can notice the loss.
        let holder = start(&mut place, "--ttl 6000 --kill-after 2s", STUBBORN);
        place.run(loss);
        assert_eq!(place.wait_for_end(holder), Some(1));
        place.wait_for_log(holder, LOST, 1);
        assert_child_is_killed(&place);
    }
    // quoinctl waits no longer than the group needs.
    let holder = start(&mut place, "--ttl 6000 --kill-after 1h", WILLING);
    place.run(DELETE_KEY);
    assert_eq!(place.wait_for_end(holder), Some(1));
    assert!(!child_runs(&place));
}

#[test]
fn the_command_ends_when_the_lease_may_have_expired() {
    for stops_server in [true, false] {
        with_growing_limit(3_000, |ttl| {
            let mut place = Workplace::with_server("--election-timeout 1000");
            let flags = format!("--ttl {} --kill-after 2s", ttl.as_secs());
            let holder = start(&mut place, &flags, STUBBORN);
            let stopped = if stops_server { 0 } else { holder };
            place.processes[stopped].freeze();
            assert_child_is_killed(&place);
            place.processes[stopped].resume();
            assert_eq!(place.wait_for_end(holder), Some(1));
            place.wait_for_log(holder, LOST, 1);
        });
    }
}

#[test]
fn the_command_outlives_its_ttl_while_the_lease_is_renewed() {
    with_growing_limit(2_000, |ttl| {
        let place = Workplace::with_server("--election-timeout 1000");
        let ttl = ttl.as_secs();
        place.ctl(&format!("lock --ttl {ttl} job sleep {}", 2 * ttl));
    });
}

#[test]
fn the_command_ends_when_quoinctl_is_killed() {
    let mut place = Workplace::with_server("");
    let holder = start(&mut place, "--ttl 6000 --kill-after 2s", STUBBORN);
    place.run(&format!("kill -KILL -- -{}", place.processes[holder].id()));
    assert_child_is_killed(&place);
}

#[test]
fn a_signal_reaches_the_command_and_the_lock_is_released_after_its_group() {
    let mut place = Workplace::with_server("");
    for signal in ["INT", "TERM", "HUP"] {
        let script = format!("trap 'exit 7' {signal}; {WILLING}");
        let holder = start(&mut place, "--ttl 6000 --kill-after 1h", &script);
        place.run(&format!("kill -{signal} {}", place.processes[holder].id()));
        assert_eq!(place.wait_for_end(holder), Some(7), "{signal}");
        assert!(!child_runs(&place), "{signal}");
        assert_eq!(place.ctl("get job/ --prefix --count-only"), "0\n");
    }
}

#[test]
fn a_hangup_is_not_forwarded_under_nohup() {
    let place = Workplace::with_server("");
    // timeout has a handler for SIGHUP, even if it was ignored.
    let said = place.run(
        "nohup quoinctl lock job -- timeout 1h sh -c 'kill -HUP $(cat id); sleep 1; echo done' &
         echo $! >id; wait $!",
    );
    assert_eq!(said, "done\n");
}

#[test]
fn a_command_that_has_the_terminal_to_itself_is_in_the_foreground() {
    let place = Workplace::with_server("");
    // timeout ignores SIGTTIN, so quoinctl would not learn that the shell has been stopped.
    let script = "set -m; quoinctl lock job -- timeout --foreground 1h sh -c 'read word; echo got $word'; true";
    let mut terminal = Terminal::start(&place, script);
    terminal.type_in("hello\r");
    terminal.wait_for("got hello");
    assert_eq!(terminal.finish(), Some(0));
}

#[test]
fn a_command_that_ends_by_itself_may_leave_a_daemon() {
    let mut place = Workplace::with_server("");
    let holder = start(
        &mut place,
        "",
        "sleep 600 &>/dev/null & echo $! >child; exit 3",
    );
    assert_eq!(place.wait_for_end(holder), Some(3));
    assert!(child_runs(&place));
    place.run("kill $(cat child)");
    place.refusal("quoinctl lock job ./missing", &["./missing: No such file"]);
    assert_eq!(place.ctl("get job/ --prefix --count-only"), "0\n");
}

#[test]
fn a_holder_without_a_command_notices_that_its_key_is_deleted() {
    let mut place = Workplace::with_server("");
    for command in ["lock job --ttl 6000", "elect job value"] {
        let holder = place.start(&format!("quoinctl {command} >&2"));
        place.wait_for_log(holder, "job/", 1);
        place.run(DELETE_KEY);
        assert_eq!(place.wait_for_end(holder), Some(1));
        place.wait_for_log(holder, "was deleted", 1);
    }
}

#[test]
fn the_command_and_then_the_calling_script_read_the_terminal() {
    let place = Workplace::with_server("");
    let ask = |who: &str| format!(r#"read -p {who}: word; echo "{who} got $word""#);
    let script = format!(
        "quoinctl lock job -- bash -c '{}'; {}",
        ask("command"),
        ask("script")
    );
    let mut terminal = Terminal::start(&place, &script);
    for who in ["command", "script"] {
        terminal.wait_for(&format!("{who}:"));
        terminal.type_in("hello\r");
        terminal.wait_for(&format!("{who} got hello"));
    }
    assert_eq!(terminal.finish(), Some(0));
}

/// The first command never gets the terminal, and the second one has it.
#[test]
fn ctrl_z_and_ctrl_c_reach_the_command() {
    let place = Workplace::with_server("");
    for (reading, input) in [("", "</dev/null"), ("input(); ", "")] {
        let program = format!(
            "import os, signal, time; {reading}\
             signal.signal(signal.SIGCONT, lambda *_: os.write(1, b'continues')); \
             print(os.getpid(), file=open('child', 'w'), flush=True); os.write(1, b'runs'); time.sleep(600)"
        );
        fs::write(place.dir.path().join("program"), program).expect("a file");
        let script = format!(
            "set -m +e; quoinctl lock job python3 program {input}
            until grep -q stopped /proc/$(cat child)/status; do sleep 0.1; done
            fg; echo code $?"
        );
        let mut terminal = Terminal::start(&place, &script);
        terminal.type_in("\r");
        terminal.wait_for("runs");
        terminal.type_in("\x1a");
        terminal.wait_for("continues");
        terminal.type_in("\x03");
        terminal.finish();
        assert_says(&terminal.shown(), &["Stopped", "code 130"]);
        assert_eq!(place.ctl("get job/ --prefix --count-only"), "0\n");
    }
}

#[test]
fn a_pipeline_gets_the_terminal_back_from_the_command() {
    let place = Workplace::with_server("");
    let script = r#"set -m
        quoinctl lock job -- bash -c 'read word; echo $word; until test -e done; do sleep 0.1; done' |
            (read first; read second </dev/tty; touch done; echo "got $first $second")"#;
    let mut terminal = Terminal::start(&place, script);
    terminal.type_in("one\rtwo\r");
    terminal.wait_for("got one two");
    assert_eq!(terminal.finish(), Some(0));
}
