//! Runs the steps of a scenario, one in each line. `#` begins a comment.
//!
//! A call is written as for a driver, and may begin with a deadline such as `within 2s`. Keys begin with
//! `/`, and get the prefix of their client. `LEASE` stands for the client's last lease. After `->` comes
//! the result; `or` separates those that are right, and a word stands for any result that begins with it.

use crate::driver::{Driver, clients};
use crate::proxy::{Fault, Proxy, kind};
use crate::writers::Writers;
use quoin_testkit::programs::quoinctl;
use quoin_testkit::{Cluster, PATIENCE, app_user, succeed, two_users, wait_until};
use serde_json::json;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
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
    /// The leader at the start, or the one that has suffered the last fault.
    leader: usize,
    /// The user and the password, if there are any.
    login: Vec<String>,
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
            leader: cluster.leader(),
            cluster,
            login: Vec::new(),
        }
    }

    fn step(&mut self, step: &[&str]) {
        match *step {
            ["connect"] => self.connect(),
            ["call", ref rest @ ..] => {
                let (call, result) = rest.split_at(rest.iter().position(|it| *it == "->").unwrap());
                self.step(&[&["begin", "call"], call].concat());
                self.step(&[&["end", "call"], result].concat());
            }
            // The passing of time is the input here.
            ["sleep", time] => thread::sleep(duration(time)),
            ["leader", ref rest @ ..] => self.leader_step(rest),
            ["cluster", ref rest @ ..] => self.cluster_step(rest),
            ["quoinctl", "replaces", bytes, "bytes", times, "times"] => {
                self.replace_with_quoinctl(bytes.parse().unwrap(), times.parse().unwrap());
            }
            _ => self.participants.iter_mut().for_each(|it| it.step(step)),
        }
    }

    /// Creates the clients anew. Their first endpoint leads to the leader.
    fn connect(&mut self) {
        let members = self.cluster.endpoints(self.leader);
        for participant in &mut self.participants {
            let listen = |it: &String| {
                participant
                    .proxy
                    .listen_for(it.parse().unwrap())
                    .to_string()
            };
            let mut arguments = vec![Vec::from_iter(members.iter().map(listen)).join(",")];
            arguments.extend_from_slice(&self.login);
            participant.driver = Some(Arc::new(Driver::start(&participant.name, &arguments)));
        }
    }

    fn leader_step(&mut self, step: &[&str]) {
        let cluster = &mut self.cluster;
        if step[0] == "is" {
            self.leader = cluster.leader();
        }
        let leader = self.leader;
        match step {
            ["is", "killed"] => cluster.kill(leader),
            ["is", "stopped"] => cluster.stop(leader),
            ["is", "frozen"] => cluster.member(leader).freeze(),
            ["is", "isolated"] => cluster.isolate(leader),
            ["is", "moved"] => wait_until("another member leads", || {
                let next = cluster.ids[(leader + 1) % cluster.ids.len()].to_string();
                cluster.post(
                    leader,
                    "maintenance/transfer-leadership",
                    &json!({"targetID": next}),
                );
                cluster.leader() != leader
            }),
            ["wakes", "up"] => cluster.member(leader).resume(),
            ["rejoins"] => cluster.heal(),
            ["restarts"] => cluster.restart(leader),
            ["restarts", "with", flag] => {
                cluster.restart_as(leader, cluster.command(leader).arg(flag))
            }
            ["loses", "its", "data"] => fs::remove_dir_all(cluster.data_dir(leader)).unwrap(),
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
            ["end", name, "->", ref expected @ ..] => self.end(name, &expected.join(" ")),
            [name, "still", "waits"] => {
                assert_eq!(self.driver().take_result(name), None, "{}", self.name);
            }
            ["copy", "puts", key, times, "times"] => {
                self.proxy
                    .put_as_copy(&self.expand(key), times.parse().unwrap());
            }
            ["writers", "begin"] => {
                self.writers = Some(Writers::start(self.driver(), &self.expand("/counter")));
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

    fn proxy_step(&self, step: &[&str]) {
        let proxy = &self.proxy;
        let plan = |fault, frame| {
            proxy.state().is_holding |= fault != Fault::Drop;
            proxy.state().faults.insert(kind(frame), fault);
        };
        match *step {
            ["will", "drop", "a", frame] => plan(Fault::Drop, frame),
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
            ["delays", "replies", "by", time] => proxy.state().reply_delay = duration(time),
            ["limits", "requests", "to", bytes, "B/s"] => {
                proxy.state().request_bytes_per_second = Some(bytes.parse().unwrap());
            }
            ["refuses", "sessions"] => proxy.state().refuses_sessions = true,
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

    fn end(&mut self, name: &str, expected: &str) {
        let result = self.driver().result(name);
        let first_word = result.split([':', '=']).next().unwrap();
        let is_right = expected
            .split(" or ")
            .any(|it| it == result || it == first_word);
        assert!(is_right, "{}: {result}", self.name);
        if let Some(id) = result.strip_prefix("lease=") {
            self.lease = id.parse().unwrap();
        }
    }
}
