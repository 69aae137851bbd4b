//! The fixture in docs/guide/rust.md. Only the path of the server differs.

use quoin_testkit::programs::quoin;

use quoin::client::{BlockingClient, ClientOptions};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        let _ = self.0.wait();
    }
}

fn start_server() -> (Server, String) {
    let mut command = Command::new(quoin());
    command.args(["--temporary", "--log-level=error"]);
    let mut server = Server(command.stdout(Stdio::piped()).spawn().unwrap());
    let url = BufReader::new(server.0.stdout.take().unwrap())
        .lines()
        .next();
    (server, url.expect("the server starts").unwrap())
}

#[test]
fn a_greeting_is_stored() {
    let (_server, url) = start_server();
    let client = BlockingClient::new([url], ClientOptions::default());
    client.put("greeting", "hello").unwrap();
    let pair = client.get("greeting").unwrap().body.unwrap();
    assert_eq!(pair.value, b"hello");
}

#[test]
fn the_guide_shows_this_code() {
    let page = include_str!("../../docs/guide/rust.md");
    let (_, section) = page.split_once("## Test your").expect("the section");
    let (_, rest) = section.split_once("```rust\n").expect("the fixture");
    let (code, _) = rest.split_once("```").expect("its end");
    let code = code.replace(r#"new("quoin")"#, "new(quoin())");
    assert!(include_str!("fixture.rs").contains(&code), "{code}");
}
