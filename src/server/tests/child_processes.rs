//! The tests that start a process, which must not run beside the unit tests. Between its fork and its exec, a child
//! has copies of all descriptors, and so holds the file locks that other threads release by closing theirs.

use quoin_server::logger::fatal;
use quoin_server::runtime::end_with_this_thread;
use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// In the process that the test below starts, this variable is set.
const IS_CHILD: &str = "QUOIN_TEST_BLOCKED_OUTPUT";

#[test]
fn a_process_ends_although_its_output_blocks() {
    if std::env::var_os(IS_CHILD).is_some() {
        fatal(format_args!("nobody reads this"));
    }
    let (_reader, output) = UnixStream::pair().unwrap();
    output.set_nonblocking(true).unwrap();
    while (&output).write(&[0; 4096]).is_ok_and(|count| count > 0) {}
    output.set_nonblocking(false).unwrap();
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "a_process_ends_although_its_output_blocks"])
        .env(IS_CHILD, "1")
        .stdout(Stdio::null())
        .stderr(OwnedFd::from(output))
        .spawn()
        .unwrap();
    let begun = Instant::now();
    let status = loop {
        match child.try_wait().unwrap() {
            None if begun.elapsed() < Duration::from_secs(30) => {
                std::thread::sleep(Duration::from_millis(10));
            }
            status => break status,
        }
    };
    // This has an effect only if the process still runs.
    let _ = child.kill();
    assert_eq!(status.and_then(|status| status.code()), Some(2));
}

#[test]
fn a_child_ends_with_its_thread() {
    let start = || end_with_this_thread(Command::new("sleep").arg("30")).spawn();
    let mut child = std::thread::spawn(start).join().unwrap().unwrap();
    assert_eq!(child.wait().unwrap().signal(), Some(libc::SIGKILL));
}
