//! Checks that a program that follows the manual of the last release keeps working.
//!
//! The examples of that manual run with today's library and server. If one does not compile, a change
//! has broken applications: undo it. An example may change only as an upgrade step in the release notes says.
//! The tests in `tools/clients` use `go.md` and `python.md`. The `.txt` files list what the release's programs
//! accept and answer.

mod guide;
mod recipes {
    pub mod barrier;
    pub mod cache;
    pub mod election;
    pub mod lock;
    pub mod queue;
    pub mod registry;
    pub mod semaphore;
    pub mod update;
}

use crate::fixtures::Fixtures;
use crate::programs::{Programs, git, root};
use crate::server::{self, Server};
use crate::{LAST_RELEASE, commands, flags, http, native};
use quoin::client::{Client, ClientOptions};
use quoin_testkit::PATIENCE;
use quoin_testkit::pki::Files;
use std::fs;

/// Replaces the lists, the recipes, and the guides for Go and Python.
pub fn record(programs: &Programs, _stored: &Fixtures) {
    for record in [
        flags::record,
        commands::record,
        http::record,
        native::record,
    ] {
        record(programs, &Fixtures::interface());
    }
    let examples = git(&[
        "ls-tree",
        "--name-only",
        LAST_RELEASE,
        "docs/examples/recipes/",
    ]);
    // The program only selects an example by its command line.
    let examples = examples.lines().filter(|path| !path.ends_with("/main.rs"));
    for path in examples.chain(["docs/guide/go.md", "docs/guide/python.md"]) {
        let name = path.splitn(3, '/').last().expect("a name");
        let copy = root().join("tests/releases/last_release").join(name);
        fs::write(copy, git(&["show", &format!("{LAST_RELEASE}:{path}")])).expect("a new file");
    }
}

#[test]
fn the_server_accepts_its_flags() {
    flags::check(&Fixtures::interface());
}

#[test]
fn its_commands_and_their_flags_exist() {
    commands::check_names(&Fixtures::interface());
}

#[test]
fn its_commands_keep_their_exit_codes() {
    commands::check_exit_codes(&Fixtures::interface());
}

#[test]
fn its_routes_answer() {
    http::check_routes(&Fixtures::interface());
}

#[test]
fn its_metrics_are_exported() {
    http::check_metrics(&Fixtures::interface());
}

#[test]
fn its_client_receives_the_same_bytes() {
    native::check(&Fixtures::interface());
}

fn async_client(server: &Server) -> Client {
    Client::new([server.address.to_string()], ClientOptions::default()).with_deadline(PATIENCE)
}

#[track_caller]
fn assert_value(server: &Server, key: &str, value: &str) {
    let pair = server.client().get(key).expect("a read").body.expect(key);
    assert_eq!(pair.value, value.as_bytes());
}

#[test]
fn its_recipes_run() {
    let server = server::start();
    server::runtime().block_on(async {
        let client = async_client(&server);
        recipes::barrier::run(&client).await.expect("barrier");
        recipes::cache::run(&client).await.expect("cache");
        recipes::election::run(&client).await.expect("election");
        recipes::lock::run(&client).await.expect("lock");
        recipes::queue::run(&client).await.expect("queue");
        recipes::registry::run(&client).await.expect("registry");
        recipes::semaphore::run(&client).await.expect("semaphore");
        recipes::update::run(&client).await.expect("update");
    });
    assert_value(&server, "examples/lock-result", "done");
    assert_value(&server, "examples/dropped", "users;");
}

#[test]
fn its_guide_writes_and_pipelines_beside_a_watch() {
    let server = server::start();
    server::runtime().block_on(async {
        let endpoint = server.address.to_string();
        guide::first_steps(&endpoint)
            .await
            .expect("a put and a get");
        let client = async_client(&server);
        tokio::select! {
            ended = guide::watch(&client) => panic!("the watch has ended: {ended:?}"),
            written = guide::pipeline(&client) => written.expect("all puts"),
        }
    });
    assert_value(&server, "greeting", "hello");
    guide::blocking_pipeline(&server.client()).expect("all puts");
    let last = server.client().get("/items/99999").expect("a read").body;
    assert_eq!(last.map(|pair| pair.version), Some(2));
}

#[test]
fn its_guide_connects_with_tls() {
    let files = Files::new();
    let identity = files.authority.issue("client");
    files.write("ca.crt", &files.authority.pem);
    files.write("client.crt", &identity.cert);
    files.write("client.key", &identity.key);
    let server = files.start("");
    let endpoint = format!("https://{}", server.address);
    guide::tls(&endpoint, files.dir.path(), "secret").expect("a put");
}
