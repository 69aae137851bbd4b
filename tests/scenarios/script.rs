//! Runs the steps of a scenario, one in each line. `#` begins a comment.
//!
//! A call is written as for a driver, and may begin with a deadline such as `within 2s`. Keys begin with
//! `/`, and get the prefix of their client. `LEASE` stands for the client's last lease. After `->` comes
//! the result; `or` separates those that are right, and a word stands for any result that begins with it.
//!
//! `member` is the member of the clients' first endpoint. `eventually` repeats a call until its result is right,
//! and `time` ends a call; both print how long each client has needed.

use crate::certificates::Certificates;
use crate::driver::{Driver, clients};
use crate::proxy::{Fault, Proxy, kind};
use crate::writers::{Workload, Writers};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quoin::api::DeleteRangeRequest;
use quoin::client::recipes::prefix_end;
use quoin::client::{BlockingClient, ClientOptions, Security};
use quoin_testkit::programs::quoinctl;
use quoin_testkit::{Cluster, PATIENCE, app_user, succeed, two_users, wait_for, wait_until};
use serde_json::json;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, thread};

/// Runs a scenario. Its first step is `members N`.
pub fn run(text: &str) {
    let mut steps = text.lines().filter_map(|line| {
        let step = line.split('#').next().unwrap();
        Some(Vec::from_iter(step.split_whitespace())).filter(|words| !words.is_empty())
    });
    let Some(&["members", size]) = steps.next().as_deref() else {
        panic!("a scenario begins with 'members N'");
    };
    let mut scenario = Scenario::start(size.parse().unwrap());
    for step in steps {
        // The harness shows this after a failure.
        println!("{}", step.join(" "));
        scenario.step(&step);
    }
}

fn duration(text: &str) -> Duration {
    text.parse::<jiff::SignedDuration>().unwrap().unsigned_abs()
}

fn is_right(result: &str, expected: &str) -> bool {
    let first_word = result.split([':', '=']).next().unwrap();
    let mut choices = expected.split(" or ");
    choices.any(|it| it == result || it == first_word)
}

/// Splits a step into the call, and the rest from `->` on.
fn split_at_arrow<'a>(step: &'a [&'a str]) -> (&'a [&'a str], &'a [&'a str]) {
    step.split_at(step.iter().position(|it| *it == "->").unwrap())
}

/// One client, with its own proxy and keys.
struct Participant {
    name: String,
    proxy: Proxy,
    driver: Option<Arc<Driver>>,
    writers: Option<Writers>,
    lease: i64,
}

struct Scenario {
    participants: Vec<Participant>,
    cluster: Cluster,
    /// The leader at the start, or the member that a step has chosen since.
    member: usize,
    /// When the last fault of a member began.
    failed_at: Instant,
    /// The user and the password, if there are any.
    login: Vec<String>,
    certificates: Option<Certificates>,
}

impl Scenario {
    fn start(size: usize) -> Scenario {
        let cluster = Cluster::start_with(size, &[two_users::CHEAP_HASHES]);
        wait_until("all members have the newest cluster version", || {
            (0..size).all(|at| cluster.shows(at, "quoin_cluster_version 8"))
        });
        let participants = clients().into_iter().map(|name| Participant {
            name,
            proxy: Proxy::default(),
            driver: None,
            writers: None,
            lease: 0,
        });
        Scenario {
            participants: participants.collect(),
            member: cluster.leader(),
            failed_at: Instant::now(),
            cluster,
            login: Vec::new(),
            certificates: None,
        }
    }

    fn step(&mut self, step: &[&str]) {
        match *step {
            ["connect"] => self.connect(|_| true),
            ["connect", client] => self.connect(|name| name == client),
            ["connect", "only", "to", "the", "leader"] => {
                self.connect_only_to(self.cluster.leader())
            }
            ["connect", "only", "to", "a", "follower"] => {
                self.connect_only_to(self.cluster.follower())
            }
            ["call", ref rest @ ..] => {
                let (call, result) = split_at_arrow(rest);
                self.step(&[&["begin", "call"], call].concat());
                self.step(&[&["end", "call"], result].concat());
            }
            ["eventually", ref rest @ ..] => thread::scope(|scope| {
                for participant in &mut self.participants {
                    scope.spawn(move || participant.repeat_until_right(rest));
                }
            }),
            ["time", name, "->", ref expected @ ..] => {
                for participant in &mut self.participants {
                    let time = participant.end(name, &expected.join(" ")) - self.failed_at;
                    println!("    {}: {time:.2?} after the fault", participant.name);
                }
            }
            // The passing of time is the input here.
            ["sleep", time] => thread::sleep(duration(time)),
            ["leader", ref rest @ ..] => {
                if rest[0] == "is" {
                    self.member = self.cluster.leader();
                }
                self.member_step(rest);
            }
            ["member", ref rest @ ..] => self.member_step(rest),
            ["cluster", ref rest @ ..] => self.cluster_step(rest),
            ["operator", ref rest @ ..] => self.operator_step(rest),
            ["user", ref rest @ ..] => self.user_step(rest),
            ["certificates", ref rest @ ..] => {
                let certificates = self.certificates.as_ref().expect("the cluster has TLS");
                certificates.step(rest, self.cluster.member(self.member));
            }
            ["quoinctl", "replaces", bytes, "bytes", times, "times"] => {
                self.replace_with_quoinctl(bytes.parse().unwrap(), times.parse().unwrap());
            }
            _ => self.participants.iter_mut().for_each(|it| it.step(step)),
        }
    }

    /// Creates the clients with the chosen names anew.
    fn connect(&mut self, is_chosen: impl Fn(&str) -> bool) {
        let members = self.cluster.endpoints(self.member);
        let files = self
            .certificates
            .as_ref()
            .map(Certificates::files_of_clients);
        let participants = self.participants.iter_mut();
        for participant in participants.filter(|it| is_chosen(&it.name)) {
            let listen = |it: &String| {
                participant
                    .proxy
                    .listen_for(it.parse().unwrap())
                    .to_string()
            };
            let mut arguments = vec![Vec::from_iter(members.iter().map(listen)).join(",")];
            arguments.extend_from_slice(&self.login);
            arguments.extend(files.iter().flatten().cloned());
            participant.driver = Some(Arc::new(Driver::start(&participant.name, &arguments)));
        }
    }

    /// Makes all connections of new clients go to one member, until `proxy opens all members`.
    fn connect_only_to(&mut self, member: usize) {
        self.member = member;
        for participant in &self.participants {
            participant.proxy.state().only_member = Some(self.cluster.addresses[member].clients);
        }
        self.connect(|_| true);
    }

    fn member_step(&mut self, step: &[&str]) {
        let (cluster, member) = (&mut self.cluster, self.member);
        if step[0] == "is" {
            self.failed_at = Instant::now();
        }
        match step {
            ["is", "killed"] => cluster.kill(member),
            ["is", "stopped"] => cluster.stop(member),
            ["is", "frozen"] => cluster.member(member).freeze(),
            ["is", "isolated"] => cluster.isolate(member),
            // Unlike `isolated`, this does not wait until the members have noticed.
            ["is", "cut", "off"] => {
                let others = cluster.running().filter(|other| *other != member);
                cluster.cut(&Vec::from_iter(
                    others.flat_map(|other| [(member, other), (other, member)]),
                ));
            }
            ["is", "moved"] => wait_until("another member leads", || {
                let next = cluster.ids[(member + 1) % cluster.ids.len()].to_string();
                cluster.post(
                    member,
                    "maintenance/transfer-leadership",
                    &json!({"targetID": next}),
                );
                cluster.leader() != member
            }),
            ["wakes", "up"] => cluster.member(member).resume(),
            ["rejoins"] => cluster.heal(),
            ["restarts"] => cluster.restart(member),
            ["restarts", "with", flag] => {
                cluster.restart_as(member, cluster.command(member).arg(flag))
            }
            ["loses", "its", "data"] => fs::remove_dir_all(cluster.data_dir(member)).unwrap(),
            _ => panic!("unknown step"),
        }
    }

    fn cluster_step(&mut self, step: &[&str]) {
        let cluster = &mut self.cluster;
        let address = cluster.addresses[0].clients;
        let leases = |cluster: &Cluster| cluster.client(0).leases().unwrap().body;
        match step {
            ["is", "killed"] => (0..cluster.addresses.len()).for_each(|at| cluster.kill(at)),
            ["restarts"] => cluster.start_all(),
            ["has", "TLS"] => self.certificates = Some(Certificates::install(cluster, self.member)),
            ["has", "users"] => {
                app_user::enable(address);
                self.login = vec!["app".into(), app_user::PASSWORD.into()];
            }
            ["ends", "the", "tokens"] => {
                let user = json!({"name": "app", "password": app_user::PASSWORD});
                app_user::change(address, "user/changepw", user);
            }
            ["has", "no", "leases"] => assert_eq!(leases(cluster), [0; 0]),
            ["has", "only", "LEASE"] => {
                let mut expected = Vec::from_iter(self.participants.iter().map(|it| it.lease));
                let mut found = leases(cluster);
                expected.sort_unstable();
                found.sort_unstable();
                assert_eq!(found, expected);
            }
            ["lets", "all", "leases", "expire"] => {
                wait_until("the leases expire", || leases(cluster).is_empty());
            }
            _ => panic!("unknown step"),
        }
    }

    /// Changes the keys of each client, through another member and without a proxy.
    fn operator_step(&self, step: &[&str]) {
        let other = (self.member + 1) % self.cluster.addresses.len();
        let endpoints = [self.cluster.addresses[other].clients.to_string()];
        let mut security = Security::default();
        if !self.login.is_empty() {
            security = security.with_user("root", app_user::PASSWORD);
        }
        let client = BlockingClient::with_security(endpoints, ClientOptions::default(), &security);
        let client = client.with_deadline(PATIENCE);
        for participant in &self.participants {
            match *step {
                ["puts", key] => {
                    client.put(participant.expand(key), "").unwrap();
                }
                ["deletes", prefix] => {
                    let prefix = participant.expand(prefix).into_bytes();
                    let end = prefix_end(&prefix);
                    let response = client.delete_range(DeleteRangeRequest::new(&prefix, &end));
                    assert_ne!(response.unwrap().body.deleted, 0, "{}", participant.name);
                }
                _ => panic!("unknown step"),
            }
        }
    }

    /// Changes the permissions of the clients' user.
    fn user_step(&self, step: &[&str]) {
        let address = self.cluster.addresses[0].clients;
        let range_of = |prefix: &str| {
            let end = prefix_end(prefix.as_bytes());
            json!({"key": STANDARD.encode(prefix), "range_end": STANDARD.encode(end)})
        };
        let grant = |access: &str, prefix: &str| {
            for participant in &self.participants {
                let mut permission = range_of(&participant.expand(prefix));
                permission["permType"] = access.into();
                let request = json!({"name": "app", "perm": permission});
                app_user::change(address, "role/grant", request);
            }
        };
        match *step {
            ["may", "do", "nothing"] => {
                let mut request = range_of("app/");
                request["role"] = "app".into();
                app_user::change(address, "role/revoke", request);
            }
            ["may", "read", prefix] => grant("READ", prefix),
            ["may", "read", "and", "write", prefix] => grant("READWRITE", prefix),
            _ => panic!("unknown step"),
        }
    }

    fn replace_with_quoinctl(&self, bytes: usize, times: usize) {
        let value = self.cluster.dir().join("value");
        fs::write(&value, vec![b'v'; bytes]).unwrap();
        for _ in 0..times {
            let mut put = Command::new(quoinctl());
            put.args(["put", "large", "--prev-kv", "--command-timeout=2m"]);
            put.args(["--endpoints", &self.cluster.endpoints(0).join(",")]);
            succeed(put.stdin(fs::File::open(&value).unwrap()));
        }
    }
}

impl Participant {
    fn step(&mut self, step: &[&str]) {
        match *step {
            ["begin", name, "within", time, ref call @ ..] => {
                self.begin(name, duration(time), call)
            }
            ["begin", name, ref call @ ..] => self.begin(name, PATIENCE / 2, call),
            ["end", name, "->", ref expected @ ..] => {
                self.end(name, &expected.join(" "));
            }
            [name, "still", "waits"] => {
                assert_eq!(self.driver().take_result(name), None, "{}", self.name);
            }
            ["copy", "puts", key, times, "times"] => {
                self.proxy
                    .put_as_copy(&self.expand(key), times.parse().unwrap());
            }
            ["writers", "begin"] => self.start_writers(Workload::Puts),
            ["writers", "begin", "with", "the", "queue", queue] => {
                let queue = self.expand(queue);
                self.start_writers(Workload::AtomicOps { queue });
            }
            ["writers", "go", "on"] => self.writers.as_ref().unwrap().wait_for_progress(),
            ["writers", "end"] => {
                let version = self.writers.take().unwrap().end();
                self.begin("count", PATIENCE, &["get", "/counter"]);
                self.end("count", &format!("version={version}"));
            }
            ["proxy", ref rest @ ..] => self.proxy_step(rest),
            _ => panic!("unknown step"),
        }
    }

    fn start_writers(&mut self, workload: Workload) {
        let key = self.expand("/counter");
        self.writers = Some(Writers::start(self.driver(), &key, &workload));
    }

    fn proxy_step(&self, step: &[&str]) {
        let proxy = &self.proxy;
        let plan = |fault, frame| {
            proxy.state().is_holding |= fault != Fault::Drop;
            proxy.state().faults.insert(kind(frame), fault);
        };
        match *step {
            ["will", "drop", "a" | "an", frame] => plan(Fault::Drop, frame),
            ["will", "hold", "a", frame] => plan(Fault::Hold, frame),
            ["will", "trickle", "a", frame] => plan(Fault::Trickle, frame),
            ["has", "it"] => wait_until(&self.name, || proxy.state().faults.is_empty()),
            ["releases", "it"] => proxy.state().is_holding = false,
            ["cuts"] => proxy.cut(),
            ["goes", "down"] => {
                proxy.state().is_down = true;
                proxy.cut();
            }
            ["refuses", "connections"] => proxy.state().is_down = true,
            ["comes", "back"] => proxy.state().is_down = false,
            ["opens", "all", "members"] => proxy.state().only_member = None,
            ["delays", "connections", "by", time] => {
                proxy.state().connection_delay = duration(time)
            }
            ["delays", "each", frame, "by", time] => {
                let delay = duration(time);
                proxy.state().frame_delays.insert(kind(frame), delay);
            }
            ["delays", "replies", "by", time] => proxy.state().reply_delay = duration(time),
            ["limits", "requests", "to", bytes, "B/s"] => {
                proxy.state().request_bytes_per_second = Some(bytes.parse().unwrap());
            }
            ["refuses", "sessions"] => proxy.state().refuses_sessions = true,
            ["counts", "anew"] => proxy.state().seen.clear(),
            ["sees", frame, "number", count] => {
                wait_until(&self.name, || {
                    proxy.seen(kind(frame)) >= count.parse().unwrap()
                });
            }
            ["has", "seen", count, frame] => {
                assert_eq!(proxy.seen(kind(frame)).to_string(), count, "{}", self.name);
            }
            _ => panic!("unknown step"),
        }
    }

    fn driver(&self) -> &Arc<Driver> {
        self.driver.as_ref().expect("'connect' comes first")
    }

    fn expand(&self, word: &str) -> String {
        match word {
            "LEASE" => self.lease.to_string(),
            key if key.starts_with('/') => format!("app/{}{key}", self.name),
            word => word.into(),
        }
    }

    fn begin(&self, name: &str, deadline: Duration, call: &[&str]) {
        let words = Vec::from_iter(call.iter().map(|word| self.expand(word)));
        self.driver().begin(name, deadline, &words.join(" "));
    }

    /// Checks the result of a call, and returns when the call has ended.
    fn end(&mut self, name: &str, expected: &str) -> Instant {
        let (result, ended_at) = self.driver().timed_result(name);
        assert!(is_right(&result, expected), "{}: {result}", self.name);
        if let Some(id) = result.strip_prefix("lease=") {
            self.lease = id.parse().unwrap();
        }
        ended_at
    }

    fn repeat_until_right(&mut self, step: &[&str]) {
        let (call, result) = split_at_arrow(step);
        let (client, expected) = (self.name.clone(), result[1..].join(" "));
        let begun = Instant::now();
        wait_for(&format!("'{expected}' of {client}"), || {
            self.step(&[&["begin", "call"], call].concat());
            match self.driver().result("call") {
                result if is_right(&result, &expected) => Ok(()),
                result => Err(result),
            }
        });
        println!("    {client}: {:.2?}", begun.elapsed());
    }
}
