//! Servers with users. `root` has the role `root`, `app` may read and write the prefixes that a test
//! names, and `idle` has no role. Each password is the name followed by `-password`.

use super::protocols::{Caller, key};
use crate::pki::Files;
use crate::server::Server;
use crate::server::ports::free_address;
use quoin_etcd::Method;
use quoin_testkit::Cluster;
use serde_json::{Value, json};
use std::net::SocketAddr;

/// The members of a cluster. They serve clients without TLS at `Server::address`.
pub struct Deployment {
    pub members: Vec<Server>,
    /// A second address of each member, for tests that give it TLS.
    pub secure: Vec<SocketAddr>,
    pub files: Files,
}

impl Deployment {
    /// Starts members with the users above, of which `app` has the prefix `app/`.
    pub fn start(size: usize) -> Deployment {
        Deployment::start_with(size, (Files::new(), "--fronts=1"), &["app/"])
    }

    /// Like `start`, in the directory of `files`, with flags that are separated by spaces.
    pub fn start_with(size: usize, (files, flags): (Files, &str), prefixes: &[&str]) -> Deployment {
        let secure: Vec<SocketAddr> = (0..size).map(|_| free_address()).collect();
        let cluster = Cluster::direct(size).in_dir(files.dir.path());
        let urls = cluster.addresses.iter().zip(&secure);
        let urls = urls.map(|(plain, secure)| format!("http://{},https://{secure}", plain.clients));
        let (urls, has_tls) = (Vec::from_iter(urls), flags.contains("--cert-file"));
        let dir = files.dir.path().to_owned();
        let cluster = cluster.with_commands(move |at, command| {
            command.current_dir(&dir);
            if has_tls {
                command.args(["--listen-client-urls", &urls[at]]);
            }
        });
        let flags = flags.split_whitespace().chain(["--bcrypt-cost=4"]);
        let mut cluster = cluster.with_flags(&Vec::from_iter(flags)).started();
        let members: Vec<Server> = (0..size).map(|at| cluster.take(at)).collect();
        enable_users(members[0].address, prefixes);
        Deployment {
            members,
            secure,
            files,
        }
    }

    /// Logs a user in at the first member.
    pub fn log_in(&self, user: &str) -> Caller {
        log_in(self.members[0].address, user)
    }

    /// Returns a caller of the first member that has no token.
    pub fn anonymous(&self) -> Caller {
        anonymous(self.members[0].address)
    }
}

pub fn anonymous(address: SocketAddr) -> Caller {
    Caller {
        address,
        token: None,
    }
}

/// Returns the request for a login of one of the users above, or for adding it.
pub fn credentials(user: &str) -> Value {
    json!({"name": user, "password": format!("{user}-password")})
}

pub fn log_in(address: SocketAddr, user: &str) -> Caller {
    let response = anonymous(address).expect(Method::Authenticate, credentials(user));
    let token = Some(response["token"].as_str().expect("a token").to_owned());
    Caller { address, token }
}

/// Returns the keys with a prefix that ends in a slash, as the fields of a request.
pub fn prefix(prefix: &str) -> Value {
    let stem = prefix.strip_suffix('/').expect("a slash");
    json!({"key": key(prefix), "range_end": key(&format!("{stem}0"))})
}

/// Returns the request that grants the role `app` a kind of permission for some keys.
pub fn grant(kind: &str, mut keys: Value) -> Value {
    keys["permType"] = kind.into();
    json!({"name": "app", "perm": keys})
}

/// Adds the users above to quoin or etcd, and enables authentication.
pub fn enable_users(address: SocketAddr, prefixes: &[&str]) {
    let anyone = anonymous(address);
    anyone.expect(Method::RoleAdd, json!({"name": "app"}));
    for user in ["root", "app", "idle"] {
        anyone.expect(Method::UserAdd, credentials(user));
    }
    for name in ["root", "app"] {
        anyone.expect(Method::UserGrantRole, json!({"user": name, "role": name}));
    }
    for name in prefixes {
        anyone.expect(
            Method::RoleGrantPermission,
            grant("READWRITE", prefix(name)),
        );
    }
    anyone.expect(Method::AuthEnable, json!({}));
}
