//! An application on one of the client libraries. A test sends it commands, and reads what the library has
//! handed to it. Each call has a name, with which its lines begin.
//!
//! | command | effect |
//! |---|---|
//! | `watch NAME PREFIX REVISION` | watches a prefix, with the previous values |
//! | `cancel NAME` | cancels that watch |
//! | `progress NAME` | requests the progress of all watches, if the library can |
//! | `renew NAME LEASE` | keeps a lease alive; each response is an event with the TTL |
//! | `lock NAME KEY LEASE`, `campaign NAME KEY LEASE`, `observe NAME KEY` | calls the Lock or Election service |
//!
//! The lines are `NAME event REVISION`, `NAME progress`, `NAME error TEXT` and `NAME end`.

use crate::clients::{client, installed};
use crate::programs::program;
use crate::users::protocols::{Caller, key};
use quoin_etcd::Method;
use quoin_testkit::{Etcd, GrpcProxy, PATIENCE, Process, repeat_until};
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Instant;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Library {
    ClientV3,
    /// quoin's Go client, which makes etcd's messages from native frames.
    QuoinGo,
    /// clientv3 behind `etcd grpc-proxy`.
    Proxy,
    Jetcd,
    EtcdSdkPython,
    Etcd3gw,
}

impl Library {
    pub const ALL: [Library; 6] = [
        Library::ClientV3,
        Library::QuoinGo,
        Library::Proxy,
        Library::Jetcd,
        Library::EtcdSdkPython,
        Library::Etcd3gw,
    ];

    /// Returns the command for an application; `None` if the library is not installed.
    fn command(self, server: SocketAddr) -> Option<Command> {
        let python = |library: &str| {
            let mut command = Command::new(client("build/clients/python/bin/python"));
            command.arg(client("tests/conformance/clients/python_reactions.py"));
            command.args([library, &server.to_string()]);
            installed("python").then_some(command)
        };
        let go = |name: &str| {
            let mut command = Command::new(program(name)?);
            command.args([&server.to_string(), "reactions"]);
            Some(command)
        };
        match self {
            Library::ClientV3 | Library::Proxy => go("conformance"),
            Library::QuoinGo => go("conformance-native"),
            Library::Jetcd => {
                let classes = format!("{0}:{0}/lib/*", client("build/clients/java"));
                let mut command = Command::new("java");
                command.args(["-XX:TieredStopAtLevel=1", "-cp", &classes, "Reactions"]);
                command.arg(server.to_string());
                installed("java").then_some(command)
            }
            Library::EtcdSdkPython => python("etcd-sdk-python"),
            Library::Etcd3gw => python("etcd3gw"),
        }
    }
}

/// A user, whose password is the name followed by `-password`.
pub struct Login {
    pub user: &'static str,
    /// The server's address with TLS, and its CA bundle, for a library that sends no token without TLS.
    pub secure: (SocketAddr, PathBuf),
}

pub struct Application {
    pub library: Library,
    process: Process,
    proxy: Option<GrpcProxy>,
    commands: ChildStdin,
    lines: mpsc::Receiver<String>,
    /// The lines that were skipped in the search for those of another call.
    unread: VecDeque<String>,
}

impl Application {
    /// Starts an application on each library that is installed.
    pub fn start_all(server: SocketAddr, login: Option<&Login>) -> Vec<Application> {
        let start = |library| Application::start(library, server, login);
        Library::ALL.into_iter().filter_map(start).collect()
    }

    /// Starts an application, with a proxy of its own for [`Library::Proxy`].
    pub fn start(
        library: Library,
        server: SocketAddr,
        login: Option<&Login>,
    ) -> Option<Application> {
        let proxy = match library {
            Library::Proxy => Some(Etcd::find()?.start_proxy(&[server])),
            _ => None,
        };
        let mut command = library.command(match (&proxy, login) {
            (Some(proxy), _) => proxy.address,
            (None, Some(login)) if library == Library::EtcdSdkPython => login.secure.0,
            (None, _) => server,
        })?;
        if let Some(Login { user, secure }) = login {
            command.env("USER_NAME", user);
            command.env("PASSWORD", format!("{user}-password"));
            command.env("TLS_AUTHORITY", &secure.1);
        }
        let mut process = Process::start(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let (output, (sender, lines)) = (BufReader::new(process.take_stdout()), mpsc::channel());
        thread::spawn(move || {
            let mut lines = output.lines().map_while(Result::ok);
            lines.try_for_each(|line| sender.send(line))
        });
        Some(Application {
            library,
            commands: process.take_stdin(),
            process,
            proxy,
            lines,
            unread: VecDeque::new(),
        })
    }

    /// Returns the process that is connected to the server.
    pub fn connected_process(&self) -> &Process {
        self.proxy
            .as_ref()
            .map_or(&self.process, |proxy| &proxy.process)
    }

    pub fn send(&mut self, command: &str) {
        writeln!(self.commands, "{command}").expect("the application runs");
    }

    /// Waits for the next line about a call, and returns it without the name.
    #[track_caller]
    pub fn next(&mut self, name: &str) -> String {
        let prefix = format!("{name} ");
        let mut at = self.unread.iter().position(|it| it.starts_with(&prefix));
        // The lines about other calls must not extend the wait.
        let deadline = Instant::now() + PATIENCE;
        while at.is_none() {
            let left = deadline.saturating_duration_since(Instant::now());
            let Ok(line) = self.lines.recv_timeout(left) else {
                let (library, others) = (self.library, &self.unread);
                panic!("{library:?} reports nothing for '{name}', only {others:?}");
            };
            at = line.starts_with(&prefix).then_some(self.unread.len());
            self.unread.push_back(line);
        }
        let line = at.and_then(|at| self.unread.remove(at));
        line.expect("it was found")[prefix.len()..].to_owned()
    }

    /// Like [`Application::next`], but skips progress notifications.
    #[track_caller]
    fn next_but_progress(&mut self, name: &str) -> String {
        let mut line = String::new();
        repeat_until("a line that is no progress notification", || {
            line = self.next(name);
            line != "progress"
        });
        line
    }

    /// Expects exactly the events of these revisions next.
    #[track_caller]
    pub fn expect_events(&mut self, name: &str, revisions: impl IntoIterator<Item = i64>) {
        for revision in revisions {
            let line = self.next_but_progress(name);
            assert_eq!(line, format!("event {revision}"), "{:?}", self.library);
        }
    }

    /// Expects an error with one of these texts next. etcd3gw has no way to report the end of a watch.
    #[track_caller]
    pub fn expect_error(&mut self, name: &str, texts: &[&str]) {
        if self.library == Library::Etcd3gw {
            return;
        }
        let line = self.next_but_progress(name).to_lowercase();
        let is_expected = line.starts_with("error ") && texts.iter().any(|it| line.contains(it));
        assert!(is_expected, "{:?}: {line:.500}", self.library);
    }

    /// Fails if a line of this kind has arrived for a call, and has not been read.
    #[track_caller]
    pub fn assert_none(&mut self, name: &str, kind: &str) {
        self.unread.extend(self.lines.try_iter());
        let prefix = format!("{name} {kind}");
        let found = self.unread.iter().find(|line| line.starts_with(&prefix));
        assert_eq!(found, None, "{:?}", self.library);
    }
}

/// Returns the revision in the header of a response.
pub fn revision_of(response: &Value) -> i64 {
    let revision = response["header"]["revision"].as_str();
    revision.and_then(|it| it.parse().ok()).expect("a revision")
}

/// Writes a key, and returns the revision.
pub fn put(caller: &Caller, name: &str) -> i64 {
    revision_of(&caller.expect(Method::Put, json!({"key": key(name)})))
}

/// Lets each application watch a prefix, and waits until all have received an event.
pub fn establish(applications: &mut [Application], writer: &Caller, name: &str, prefix: &str) {
    let revision = put(writer, prefix);
    for application in applications {
        application.send(&format!("watch {name} {prefix} {revision}"));
        application.expect_events(name, [revision]);
    }
}

/// Checks that the next write below a prefix reaches its watch in each application.
pub fn expect_next_write(
    applications: &mut [Application],
    writer: &Caller,
    name: &str,
    prefix: &str,
) {
    let revision = put(writer, prefix);
    for application in applications {
        application.expect_events(name, [revision]);
    }
}
