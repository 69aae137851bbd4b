//! A server in a workplace, for the tests of undo and of archives.

use super::workplace::Workplace;
use quoin_client::BlockingClient;
use quoin_protocol::api::{PutRequest, RequestOp, TxnRequest};
use quoin_testkit::wait_for;
use serde_json::Value;
use std::ops::{Deref, DerefMut, Range};

pub struct Store {
    place: Workplace,

    pub client: BlockingClient,
    /// The address of its archive.
    pub archive: &'static str,
}

impl Store {
    /// Chooses the address of a server, and starts none.
    pub fn new() -> Store {
        let mut place = Workplace::with_endpoint();
        place.exports += " TMPDIR=$PWD";
        let client = place.client();
        Store {
            place,
            client,
            archive: "archive",
        }
    }

    /// Starts a single server, whose number is 0.
    pub fn start(flags: &str) -> Store {
        let mut store = Store::new();
        store.serve_dir(&format!("data {flags}"));
        store
    }

    pub fn serve_dir(&mut self, dir: &str) {
        self.serve_quoin(&format!("--data-dir {dir}"));
        self.client = self.place.client();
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

    /// Starts an archiver; returns its number.
    pub fn archive(&mut self) -> usize {
        self.place.start(&format!(
            "quoinctl archive run {} --interval 100ms",
            self.archive
        ))
    }

    pub fn status(&self) -> Value {
        let output = self.attempt(&format!("quoinctl archive status {} -w json", self.archive));
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    #[track_caller]
    pub fn wait_for_status(&self, holds: impl Fn(&Value) -> bool) -> Value {
        wait_for("a status of the archive", || {
            let status = self.status();
            if holds(&status) {
                Ok(status)
            } else {
                Err(status)
            }
        })
    }

    /// Waits until the archive ends with the store's revision; returns the number of its intervals.
    #[track_caller]
    pub fn wait_for_archive(&self) -> usize {
        let status: Value =
            serde_json::from_str(&self.wait_for("quoinctl get any -w json", "")).expect("JSON");
        let status = self.wait_for_status(|it| it["revision"] == status["header"]["revision"]);
        status["intervals"].as_array().expect("a list").len()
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
