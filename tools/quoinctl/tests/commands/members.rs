//! The names of members, `member replace` and `recover`.

use super::workplace::Workplace;
use quoin_client::Security;
use quoin_testkit::{PATIENCE, free_address, wait_until};
use quoin_transport::grpc::{CallError, Channel};
use serde_json::Value;
use std::net::SocketAddr;
use std::time::Instant;

/// Returns the id of a member, as soon as it has published its name.
pub fn id_of(place: &Workplace, name: &str) -> String {
    let name = format!(", started, {name}, ");
    let list = place.wait_for("quoinctl member list", &name);
    let id = list.lines().find_map(|line| line.split_once(&name));
    id.expect("it is listed").0.to_owned()
}

/// Starts the member `one`, which commands then use. Returns the command that has started it.
fn alone(flags: &str) -> (Workplace, String) {
    let (mut place, peers) = (Workplace::with_endpoint(), free_address());
    let command = format!(
        "quoin --name one --listen-client-urls http://$a --listen-peer-urls http://{peers} \
         --initial-advertise-peer-urls http://{peers} {flags}"
    );
    place.serve(&command);
    (place, command)
}

/// Starts a member with the settings that a command has printed; returns its address for clients.
fn join(place: &mut Workplace, printed: &str, peers: SocketAddr) -> SocketAddr {
    let settings: Vec<&str> = printed
        .lines()
        .filter(|line| line.starts_with("ETCD_"))
        .collect();
    let clients = free_address();
    place.serve(&format!(
        "env {} quoin --listen-peer-urls http://{peers} --listen-client-urls http://{clients}",
        settings.join(" ")
    ));
    clients
}

/// Adds a voter and starts it; returns its addresses for peers and clients.
fn grow(place: &mut Workplace, name: &str) -> (SocketAddr, SocketAddr) {
    let peers = free_address();
    let printed = place.wait_for(
        &format!("quoinctl member add {name} --peer-urls http://{peers}"),
        "added",
    );
    let clients = join(place, &printed, peers);
    id_of(place, name);
    (peers, clients)
}

#[test]
fn a_member_that_answers_is_replaced_only_by_force() {
    let (mut place, _) = alone("");
    place.refusal(
        "quoinctl member replace one --force",
        &["no voter but 'one'"],
    );
    let (taken, _) = grow(&mut place, "two");
    grow(&mut place, "three");
    let before = place.wait_for("quoinctl member list", "");
    for (arguments, expected) in [
        ("one", "still responds"),
        ("three", "add --force"),
        ("four", "no member has the id or name 'four'"),
        ("three --force --name two", "has the same name"),
        (
            "three --force --peer-urls nonsense",
            "--peer-urls is invalid",
        ),
        (
            &format!("three --force --peer-urls http://{taken}"),
            "has the same peer URL",
        ),
    ] {
        place.wait_for_refusal(&format!("quoinctl member replace {arguments}"), expected);
    }
    assert_eq!(place.wait_for("quoinctl member list", ""), before);
    // This member is the leader, and the only endpoint.
    let (id, peers) = (id_of(&place, "one"), free_address());
    let printed = place.run(&format!(
        "quoinctl member replace {id} --force --name new --peer-urls http://{peers}"
    ));
    place.wait_for_end(0);
    let clients = join(&mut place, &printed, peers);
    place.exports = format!("export QUOINCTL_ENDPOINTS={clients}");
    assert_ne!(id_of(&place, "new"), id);
}

#[test]
fn a_replacement_that_fails_halfway_says_how_to_complete_it() {
    let (mut place, command) = alone("");
    let peers = free_address();
    let added = place.run(&format!(
        "quoinctl member add two --learner --peer-urls http://{peers}"
    ));
    let id = added.split_whitespace().nth(1).expect("an id");
    place.refusal(&format!("quoinctl member replace {id}"), &["--name"]);
    place.kill(0);
    let strict = place.serve(&format!("{command} --max-learners 0"));
    let said = place.refusal(&format!("quoinctl member replace {id} --name two"), &[]);
    assert!(said.contains("raise --max-learners"), "{said}");
    assert_eq!(place.run("quoinctl member list").lines().count(), 1);
    place.kill(strict);
    place.serve(&command);
    let completed = place.run(said.lines().last().expect("a command"));
    assert!(completed.contains("added as learner"), "{completed}");
}

#[test]
fn a_member_that_has_not_started_has_no_hash_and_no_name() {
    let (mut place, _) = alone("--max-learners 2");
    let [absent, peers] = [free_address(), free_address()];
    place.run(&format!(
        "quoinctl member add two --learner --peer-urls http://{absent}"
    ));
    let output = place.attempt("quoinctl endpoint hashkv --cluster");
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert_eq!(String::from_utf8_lossy(&output.stdout).lines().count(), 1);
    assert!(String::from_utf8_lossy(&output.stderr).contains("no client URLs yet"));
    for command in ["endpoint health", "endpoint status", "defrag"] {
        let said = place.run(&format!("quoinctl {command} --cluster 2>&1 >/dev/null"));
        assert!(said.contains("is left out"), "{command}: {said}");
    }
    let top = "quoinctl top --reports 1 --interval 1 --endpoints $QUOINCTL_ENDPOINTS";
    let said = place.run(&format!("{top},{absent}"));
    assert!(
        said.contains(&format!("{absent} does not respond")),
        "{said}"
    );
    // etcdctl prints the same, so the server must start with such a list.
    let printed = place.run(&format!(
        "quoinctl member add three --learner --peer-urls http://{peers}"
    ));
    let nameless = format!("=http://{absent}");
    assert!(
        printed.split([',', '"']).any(|entry| entry == nameless),
        "{printed}"
    );
    join(&mut place, &printed, peers);
}

#[test]
fn recover_gives_no_advice_without_survivors_of_one_cluster() {
    let [(one, _), (other, _)] = [alone(""), alone("")];
    let unrelated = other.address;
    for (endpoints, verdict) in [
        (
            format!("$QUOINCTL_ENDPOINTS,{unrelated}"),
            "different-clusters",
        ),
        (free_address().to_string(), "no-survivor"),
    ] {
        let output = one.attempt(&format!("quoinctl recover -w json --endpoints {endpoints}"));
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        assert_eq!(report["verdict"], verdict, "{report}");
        assert_eq!(report["steps"], Value::Array(Vec::new()));
    }
}

/// Writes to a member until it closes gRPC connections: it sends clients away only while some write.
fn write_until_sent_away(place: &Workplace, clients: SocketAddr) {
    let connector = (&Security::default()).into();
    wait_until("the member closes gRPC connections", || {
        place.refusal("quoinctl put key value --command-timeout 300ms", &[]);
        let opened = Channel::open(&clients.to_string(), &connector, Instant::now() + PATIENCE);
        matches!(opened, Err(CallError::NotHttp2(_)))
    });
}

/// Paused members keep their connections open, so the third believes that it is cut off from them.
#[test]
fn a_member_that_is_cut_off_still_answers_the_operator() {
    let (mut place, _) = alone("");
    grow(&mut place, "two");
    let (_, clients) = grow(&mut place, "three");
    // Only this shows that the new member has received its vote.
    let lead = format!("quoinctl move-leader {}", id_of(&place, "three"));
    place.wait_for(&lead, "transferred");
    place.exports = format!("export QUOINCTL_ENDPOINTS={clients} QUOINCTL_DIAL_TIMEOUT=1s");
    place.wait_for("quoinctl put key value", "OK");
    (0..2).for_each(|at| place.processes[at].freeze());
    for (command, expected) in [
        ("endpoint status", "no leader"),
        ("member list --consistency s", "started, two"),
        ("snapshot save --allow-stale backup", "saved"),
    ] {
        // The dial timeout has to pass at the paused members, and may also pass at the third.
        wait_until(command, || {
            write_until_sent_away(&place, clients);
            let output = place.attempt(&format!("quoinctl {command}"));
            output.status.success() && String::from_utf8_lossy(&output.stdout).contains(expected)
        });
    }
    write_until_sent_away(&place, clients);
    let report = place.wait_for(
        "quoinctl recover -w json --command-timeout 10s",
        "majority-lost",
    );
    let report: Value = serde_json::from_str(&report).expect("JSON");
    assert_eq!(report["verdict"], "majority-lost", "{report}");
    assert_eq!(report["chosen"], report["survivors"][0]["ID"]);
    assert_eq!(report["silent"].as_array().map(Vec::len), Some(2));
}

#[test]
fn every_command_takes_the_name_of_a_member() {
    let (mut place, _) = alone("");
    let (first, peers) = (id_of(&place, "one"), free_address());
    // This name is also a valid id.
    let add = format!("quoinctl member add b --learner --peer-urls http://{peers}");
    let printed = place.run(&add);
    let clients = join(&mut place, &printed, peers);
    let second = id_of(&place, "b");
    place.exports += &format!(",{clients}");
    for command in [
        "member promote b".to_owned(),
        format!("member update b --peer-urls http://{peers}"),
        "move-leader b".to_owned(),
    ] {
        place.wait_for(&format!("quoinctl {command}"), &second);
    }
    place.refusal(
        "quoinctl member remove nobody",
        &["no member has the id or name"],
    );

    grow(&mut place, &first);
    // An id keeps its meaning, although another member has it as its name.
    place.wait_for(
        &format!("quoinctl move-leader {first}"),
        &format!("to {first}"),
    );
    place.wait_for("quoinctl member remove b", &second);
}
