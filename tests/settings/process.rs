//! Runs etcd or quoin in a temporary directory.

use crate::server::{READY, ask};
use quoin_testkit::Process;
use serde_json::Value;
use std::path::Path;
use std::process::{Command, Stdio};

/// Returns the command for a server with these flags, which are separated by spaces.
pub fn command(program: &Path, dir: &Path, flags: &str) -> Command {
    let mut command = Command::new(program);
    command.current_dir(dir).args(flags.split_whitespace());
    command.stdout(Stdio::null());
    command
}

/// Waits until a server serves.
#[track_caller]
pub fn ready(server: Process) -> Process {
    server.wait_for_log(READY);
    server
}

/// Sends a call to the JSON gateway.
pub fn call(address: &str, path: &str, body: &str) -> Value {
    let length = body.len();
    let request = format!(
        "POST {path} HTTP/1.0\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    let response = ask(address.parse().expect("an address"), &request).expect("it serves");
    serde_json::from_str(&response).expect(&response)
}

/// Returns the id, the name and the URLs of each member.
pub fn members(address: &str) -> Vec<Value> {
    let list = call(address, "/v3/cluster/member/list", "{}");
    list["members"].as_array().expect("members").clone()
}
