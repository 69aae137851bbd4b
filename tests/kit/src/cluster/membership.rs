//! Adds and removes the members of a cluster. A new member takes a position whose addresses the
//! cluster has already chosen.

use super::Cluster;
use crate::{Server, wait_for};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

impl Cluster {
    /// Chooses the addresses of `size` members, and starts the first as a server that runs alone.
    pub fn start_alone(size: usize) -> Cluster {
        let mut cluster = Cluster::new(size);
        let list = format!("--initial-cluster=m0={}", cluster.peer_url(0));
        cluster.grow(size);
        cluster.restart_as(0, cluster.command(0).arg(list));
        cluster
    }

    /// Calls `cluster/member/METHOD` on the last member that runs, and returns the response. Repeats
    /// the call while the cluster is not ready for it. If an attempt with an unknown outcome has made
    /// the change, the response is the list of the members.
    #[track_caller]
    pub fn change_members(&self, method: &str, request: &Value) -> Value {
        let at = self.running().last().expect("a member runs");
        let path = format!("cluster/member/{method}");
        let mut may_be_done = false;
        wait_for(&path, || {
            let response = self.post(at, &path, request);
            let Some(error) = response["message"].as_str() else {
                return Ok(response);
            };
            let is_any = |texts: &[&str]| texts.iter().any(|it| error.contains(it));
            if may_be_done
                && is_any(&["already exists", "not found", "can only promote a learner"])
                && !is_any(&["in sync"])
            {
                return Ok(json!({"members": self.list_members()}));
            }
            let is_unknown = is_any(&["timed out", "leader changed"]);
            may_be_done |= is_unknown;
            let is_early = is_any(&["in sync", "no leader", "unhealthy", "not enough started"]);
            assert!(is_unknown || is_early, "{response}");
            Err(response)
        })
    }

    /// Returns the members as the cluster lists them.
    #[track_caller]
    pub fn list_members(&self) -> Vec<Value> {
        let list = self.change_members("list", &json!({"linearizable": true}));
        list["members"].as_array().expect("a list").clone()
    }

    /// Adds a member without starting it.
    #[track_caller]
    pub fn add(&mut self, at: usize, is_learner: bool) {
        let request = json!({"peerURLs": [self.peer_url(at)], "isLearner": is_learner});
        let added = self.change_members("add", &request);
        let mut members = added["members"].as_array().expect("a list").iter();
        let member = members.find(|it| it["peerURLs"] == request["peerURLs"]);
        let id = member.and_then(|it| it["ID"].as_str()?.parse().ok());
        self.grow(at + 1);
        self.ids[at] = id.unwrap_or_else(|| panic!("{added}"));
    }

    /// Returns the command for the first start of a member that was added.
    pub fn joining(&self, at: usize) -> Command {
        let mut command = self.command(at);
        command.arg("--initial-cluster-state=existing");
        command
    }

    /// Adds a learner with an empty data directory, starts it, and promotes it.
    #[track_caller]
    pub fn join(&mut self, at: usize) {
        let _ = fs::remove_dir_all(self.data_dir(at));
        self.add(at, true);
        self.restart_as(at, &mut self.joining(at));
        self.change_members("promote", &json!({"ID": self.ids[at].to_string()}));
    }

    /// Removes a member. If it runs, it must stop by itself.
    #[track_caller]
    pub fn remove(&mut self, at: usize) {
        let removed = self.members[at].take();
        self.change_members("remove", &json!({"ID": self.ids[at].to_string()}));
        if let Some((code, lines)) = removed.map(Server::ended) {
            assert_eq!(code, Some(0), "{lines:?}");
            assert!(lines.concat().contains("permanently removed"), "{lines:?}");
        }
    }
}
