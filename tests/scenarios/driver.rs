//! Starts the driver of a client, begins its calls, and collects their results.

use crate::rust_driver;
use quoin_testkit::programs::{c_driver, program, root};
use quoin_testkit::{Process, wait_for};
use quoin_transport::sync::lock;
use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{env, thread};

const CLIENTS: &str =
    "rust-blocking,rust-tokio,go,python-blocking,python-asyncio,c-blocking,c-loop";

/// Returns the names of the clients to test.
pub fn clients() -> Vec<String> {
    let names = env::var("QUOIN_CLIENTS").unwrap_or(CLIENTS.into());
    let is_built = |name: &&str| match *name {
        "go" => program("driver").is_some(),
        "c-blocking" | "c-loop" => c_driver().is_some(),
        _ => true,
    };
    names.split(',').filter(is_built).map(Into::into).collect()
}

/// See README.md.
pub struct Driver {
    pub client: String,
    stream: UnixStream,
    /// By the names of their calls, each with the time of its arrival.
    results: Arc<Mutex<BTreeMap<String, (String, Instant)>>>,
    process: Option<Process>,
}

impl Driver {
    pub fn start(client: &str, arguments: &[String]) -> Driver {
        let mut process = None;
        let stream = match client.strip_prefix("rust-") {
            Some(form) => rust_driver::start(form == "blocking", arguments),
            None => {
                let (near, far) = UnixStream::pair().unwrap();
                let far = OwnedFd::from(far);
                let mut command = command_of(client);
                command.stdin(far.try_clone().unwrap()).stdout(far);
                process = Some(Process::start(command.args(arguments)));
                near
            }
        };
        let lines = BufReader::new(stream.try_clone().unwrap()).lines();
        let driver = Driver {
            client: client.into(),
            stream,
            results: Arc::default(),
            process,
        };
        let results = Arc::clone(&driver.results);
        thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                let (name, result) = line.split_once(' ').unwrap_or((&line, ""));
                lock(&results).insert(name.into(), (result.into(), Instant::now()));
            }
        });
        driver.result("ready");
        driver
    }

    pub fn begin(&self, name: &str, deadline: Duration, call: &str) {
        let line = format!("{name} {} {call}\n", deadline.as_millis());
        (&self.stream).write_all(line.as_bytes()).unwrap();
    }

    /// Returns the result of a call, if that has ended.
    pub fn take_result(&self, name: &str) -> Option<String> {
        lock(&self.results).remove(name).map(|(result, _)| result)
    }

    /// Waits for the result of a call.
    pub fn result(&self, name: &str) -> String {
        self.timed_result(name).0
    }

    /// Like `result`, and also returns when the call has ended.
    pub fn timed_result(&self, name: &str) -> (String, Instant) {
        let what = format!("'{name}' of {}", self.client);
        wait_for(&what, || lock(&self.results).remove(name))
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        // The sanitizers of a driver in C look for leaks when it exits. All other drivers are killed.
        if let Some(process) = &mut self.process
            && self.client.starts_with("c-")
            && !thread::panicking()
        {
            self.stream.shutdown(Shutdown::Write).unwrap();
            let status = process.wait();
            assert!(status.success(), "{}: {status}", self.client);
        }
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}

fn command_of(client: &str) -> Command {
    match client.split_once('-') {
        Some(("python", form)) => {
            let package = root().join("tools/clients/python");
            let mut command = Command::new("python3");
            command.arg(package.join("tests/driver.py")).arg(form);
            command.env("PYTHONPATH", package);
            command
        }
        Some(("c", form)) => {
            let mut command = Command::new(c_driver().expect("it is built"));
            command.arg(form).env("ASAN_OPTIONS", "detect_leaks=1");
            command
        }
        _ => {
            assert_eq!(client, "go", "the clients are {CLIENTS}");
            Command::new(program("driver").expect("it is built"))
        }
    }
}
