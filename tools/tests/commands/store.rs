//! A server in a workplace, for the tests of undo and of archives.

use super::ports::free_address;
use super::workplace::Workplace;
use quoin_client::{BlockingClient, ClientOptions};
use quoin_protocol::api::{PutRequest, RequestOp, TxnRequest};
use serde_json::Value;
use std::ops::{Deref, DerefMut, Range};
use std::time::{Duration, Instant};

pub struct Store {
    place: Workplace,
    pub endpoints: Vec<String>,
    pub client: BlockingClient,
}

impl Store {
    /// Chooses the addresses of members, and starts none.
    pub fn of(members: usize) -> Store {
        let endpoints: Vec<_> = (0..members).map(|_| free_address().to_string()).collect();
        let mut place = Workplace::new();
        place.exports = format!(
            "export TMPDIR=$PWD QUOINCTL_COMMAND_TIMEOUT=60s QUOINCTL_ENDPOINTS={}",
            endpoints.join(",")
        );
        let client = BlockingClient::new(&endpoints, ClientOptions::default())
            .with_deadline(Duration::from_secs(60));
        Store {
            place,
            endpoints,
            client,
        }
    }

    /// Starts a single server, whose number is 0.
    pub fn start(flags: &str) -> Store {
        let mut store = Store::of(1);
        store.serve_dir(&format!("data {flags}"));
        store
    }

    pub fn serve_dir(&mut self, dir: &str) -> usize {
        let command = format!(
            "quoin --listen-client-urls http://{} --data-dir {dir}",
            self.endpoints[0]
        );
        let at = self.serve(&command);
        // A read, unlike a write, is repeated if the connection was one to an earlier server.
        let _ = self.client.get("any");
        at
    }

    /// Runs commands of quoinctl, which semicolons separate; returns all that they print.
    #[track_caller]
    pub fn ctl(&self, lines: &str) -> String {
        self.run(&format!(
            "exec 2>&1; quoinctl {}",
            lines.replace(';', "; quoinctl ")
        ))
    }

    /// Returns all keys and values.
    pub fn all(&self) -> String {
        self.ctl("get '' --prefix").trim().replace('\n', " ")
    }

    /// Writes numbered keys below `/k/` in one revision.
    pub fn fill(&self, numbers: Range<usize>, value: &[u8]) {
        let keys: Vec<_> = numbers.map(|number| format!("/k/{number:07}")).collect();
        let puts = keys
            .iter()
            .map(|key| RequestOp::Put(PutRequest::new(key.as_bytes(), value)));
        self.client
            .txn(TxnRequest {
                success: puts.collect(),
                ..TxnRequest::default()
            })
            .expect("a write");
    }

    /// Starts an archiver on the folder `archive`; returns its number.
    pub fn archive(&mut self, flags: &str) -> usize {
        self.place.start(&format!(
            "quoinctl archive run archive --interval 100ms {flags}"
        ));
        self.servers.len() - 1
    }

    pub fn status(&self) -> Value {
        let output = self.attempt("quoinctl archive status archive -w json");
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    #[track_caller]
    pub fn wait_for_status(&self, holds: impl Fn(&Value) -> bool) -> Value {
        let began = Instant::now();
        loop {
            let status = self.status();
            if holds(&status) {
                return status;
            }
            assert!(began.elapsed() < Duration::from_secs(90), "{status}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Waits until the archive ends with the store's revision; returns the number of its intervals.
    #[track_caller]
    pub fn wait_for_archive(&self) -> usize {
        let status: Value =
            serde_json::from_str(&self.run("quoinctl get any -w json")).expect("JSON");
        let status = self.wait_for_status(|it| it["revision"] == status["header"]["revision"]);
        status["intervals"].as_array().expect("a list").len()
    }

    /// Ends a process with SIGTERM.
    pub fn terminate(&mut self, at: usize) {
        self.run(&format!("kill {}", self.servers[at].id()));
        self.wait_for_end(at);
        assert!(self.servers[at].wait().expect("a child").success());
    }
}

impl Deref for Store {
    type Target = Workplace;

    fn deref(&self) -> &Workplace {
        &self.place
    }
}

impl DerefMut for Store {
    fn deref_mut(&mut self) -> &mut Workplace {
        &mut self.place
    }
}

#[track_caller]
pub fn assert_says(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no '{part}' in: {text}");
    }
}
