//! Runs etcd or quoin in a temporary directory.

pub use crate::programs::quoin;
use serde_json::Value;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

/// What both servers log when they serve.
pub const READY: &str = "ready to serve client requests";

/// Returns the command for a server with these flags, which are separated by spaces.
pub fn command(program: &Path, dir: &Path, flags: &str) -> Command {
    let mut command = Command::new(program);
    command.current_dir(dir).args(flags.split_whitespace());
    command
}

/// A server; it is killed when dropped.
pub struct Process {
    child: Child,
    lines: Receiver<String>,
    /// The lines that were read so far.
    pub log: String,
}

impl Process {
    pub fn start(command: &mut Command) -> Process {
        let child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
        let mut child = child.expect("the program starts");
        let stderr = BufReader::new(child.stderr.take().expect("it is piped"));
        let (sender, lines) = channel();
        thread::spawn(move || {
            let mut lines = stderr.lines().map_while(Result::ok);
            lines.try_for_each(|line| sender.send(line))
        });
        let log = String::new();
        Process { child, lines, log }
    }

    /// Returns the next line of the log that contains `what`; `None` if the process ends first.
    pub fn wait_for(&mut self, what: &str) -> Option<String> {
        loop {
            let line = match self.lines.recv_timeout(Duration::from_secs(60)) {
                Ok(line) => line,
                Err(RecvTimeoutError::Disconnected) => return None,
                Err(RecvTimeoutError::Timeout) => panic!("no '{what}' in:\n{}", self.log),
            };
            self.log += &format!("{line}\n");
            if line.contains(what) {
                return Some(line);
            }
        }
    }

    pub fn is_running(&mut self) -> bool {
        let status = self.child.try_wait();
        status.expect("the process is ours").is_none()
    }

    /// Waits until the server serves.
    pub fn ready(mut self) -> Process {
        assert!(self.wait_for(READY).is_some(), "{}", self.log);
        self
    }

    /// Waits until the server has refused to start, and returns its log.
    pub fn refusal(mut self) -> String {
        assert_eq!(self.wait_for(READY), None);
        self.log.clone()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Sends a call to the JSON gateway.
pub fn call(address: &str, path: &str, body: &str) -> Value {
    let mut stream = crate::server::open_tcp(address.parse().expect("an address"));
    let length = body.len();
    let request = format!(
        "POST {path} HTTP/1.0\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).expect("it serves");
    let response = String::from_utf8(crate::server::read_all(&mut stream)).expect("text");
    let (_, body) = response.split_once("\r\n\r\n").expect("a response");
    serde_json::from_str(body).expect(&response)
}

/// Returns the id, the name and the URLs of each member.
pub fn members(address: &str) -> Vec<Value> {
    let list = call(address, "/v3/cluster/member/list", "{}");
    list["members"].as_array().expect("members").clone()
}
