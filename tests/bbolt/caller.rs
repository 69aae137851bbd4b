//! A gRPC client that can log in, and that reads everything which a server shows of its store.

use crate::raw::{self, Response, bytes_of, expect_ok, field, fields, framed, number, number_of};
use std::collections::BTreeMap;
use std::net::SocketAddr;

pub struct Caller {
    client: raw::Client,
    token: Option<Vec<u8>>,
}

/// The responses of a server, each under a description of its request.
pub type Observations = BTreeMap<String, String>;

/// Returns the path of a method of the Auth service.
pub fn auth(method: &str) -> String {
    format!("/etcdserverpb.Auth/{method}")
}

/// Returns all values of a repeated field, in ascending order.
fn sorted(message: &[u8], wanted: u32) -> Vec<Vec<u8>> {
    let found = fields(message).filter(|(number, _)| *number == wanted);
    let mut all: Vec<_> = found.map(|(_, it)| it.bytes().unwrap().to_vec()).collect();
    all.sort();
    all
}

impl Caller {
    pub async fn connect(address: SocketAddr) -> Caller {
        let (client, _) = raw::connect(address).await;
        Caller {
            client,
            token: None,
        }
    }

    pub async fn call(&self, path: &str, message: &[u8]) -> Response {
        let mut request = raw::request(path);
        if let Some(token) = &self.token {
            request = request.header("token", &token[..]);
        }
        raw::ask(&self.client, request, framed(message)).await
    }

    /// Makes a call that must succeed; returns its response.
    pub async fn ok(&self, path: &str, message: &[u8]) -> Vec<u8> {
        expect_ok(&self.call(path, message).await)
    }

    /// Logs in; returns whether the server has accepted the password.
    pub async fn log_in(&mut self, user: &str, password: &str) -> bool {
        self.token = None;
        let message = [field(1, user.as_bytes()), field(2, password.as_bytes())].concat();
        let response = self.call(&auth("Authenticate"), &message).await;
        if response.status.as_deref() == Some("0") {
            self.token = Some(bytes_of(&expect_ok(&response), 2));
        }
        self.token.is_some()
    }

    pub async fn revision(&self) -> u64 {
        raw::revision_of(&self.ok(raw::RANGE, &field(1, b"k")).await) as u64
    }

    /// Returns all keys at a revision, or the error.
    pub async fn keys_at(&self, revision: u64) -> String {
        let all = [field(1, b"\0"), field(2, b"\0"), number(4, revision)].concat();
        let response = self.call(raw::RANGE, &all).await;
        match response.status.as_deref() {
            Some("0") => sorted(&expect_ok(&response), 2)
                .concat()
                .escape_ascii()
                .to_string(),
            _ => format!("error: {}", response.message.unwrap()),
        }
    }

    /// Returns the hash of the history up to a revision, and the compacted revision.
    pub async fn hash_at(&self, revision: u64) -> (i64, i64) {
        let response = self.ok(raw::HASH_KV, &number(1, revision)).await;
        (number_of(&response, 2), number_of(&response, 3))
    }

    /// Reads the keys and the hash at every revision, and all leases, users and roles.
    pub async fn observe(&self) -> Observations {
        let (mut seen, newest) = (Observations::new(), self.revision().await);
        let compacted = self.hash_at(0).await.1;
        for revision in 1..=newest + 1 {
            seen.insert(format!("keys at {revision}"), self.keys_at(revision).await);
            if revision as i64 > compacted && revision <= newest {
                let hash = self.hash_at(revision).await;
                seen.insert(format!("hash at {revision}"), format!("{hash:?}"));
            }
        }
        for lease in sorted(&self.ok(raw::LEASES, b"").await, 2) {
            let id = number_of(&lease, 1);
            let request = [number(1, id as u64), number(2, 1)].concat();
            let response = self.ok(raw::TIME_TO_LIVE, &request).await;
            let (granted, keys) = (number_of(&response, 4), sorted(&response, 5));
            seen.insert(format!("lease {id}"), format!("{granted} s, {keys:?}"));
        }
        for kind in ["User", "Role"] {
            for name in sorted(&self.ok(&auth(&format!("{kind}List")), b"").await, 2) {
                let response = self
                    .ok(&auth(&format!("{kind}Get")), &field(1, &name))
                    .await;
                let name = format!("{kind} {}", name.escape_ascii());
                seen.insert(name, format!("{:?}", sorted(&response, 2)));
            }
        }
        seen
    }
}
