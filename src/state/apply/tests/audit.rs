//! The records of the audit log, against the differences that each command makes to the store.

use super::random::{put, request};
use super::*;
use crate::apply::Action;
use crate::audit::{ChangeRecorder, LineFormatter, Position};
use crate::auth::{AuthContext, Change};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use quoin_storage::mvcc::lease;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const USERS: [&str; 4] = ["alice", "bob", "\u{1b}[2J\n", "dörte"];

/// The commands of each entry, each with its user.
type Log = Vec<Vec<(Request<'static>, usize)>>;

/// A change: its revision, key, kind, user and lease.
type Changed = (i64, Vec<u8>, String, String, i64);

/// Begins with leases that have keys, so that many of the later commands end some.
fn log() -> impl Strategy<Value = Log> {
    let leased =
        (put(), 1..4i64).prop_map(|(put, lease)| Request::Put(PutRequest { lease, ..put }));
    let expiry = prop::collection::vec(1..4i64, 1..5).prop_map(|ids| {
        let leases = ids.into_iter().map(|id| GrantedLease { id, granted_at: 1 });
        Request::LeaseExpire(LeaseExpireRequest {
            leases: leases.collect(),
        })
    });
    let command = (
        prop_oneof![6 => request(), 8 => leased, 1 => expiry],
        0..USERS.len(),
    );
    prop::collection::vec(prop::collection::vec(command, 0..5), 1..12).prop_map(|mut log| {
        let grants = (1..4).map(|id| (Request::LeaseGrant(LeaseGrantRequest { ttl: 9, id }), 0));
        log.insert(0, grants.collect());
        log
    })
}

/// Returns the revision and the lease of each key.
fn state(tree: &impl TreeRead, meta: &Meta) -> BTreeMap<Vec<u8>, (i64, i64)> {
    let mut response = RangeResponse::default();
    range(&View::new(tree, meta.horizon()), &all(), &mut response).unwrap();
    let kvs = response.kvs.into_iter();
    kvs.map(|kv| (kv.key, (kv.mod_revision, kv.lease)))
        .collect()
}

/// Runs each command in one piece and without a recorder, and compares the keys before and after it.
/// Returns the last change of each key by each command.
fn differences(log: &Log) -> Vec<Changed> {
    let (mut store, mut found) = (MapStore::default(), Vec::new());
    let mut tree = store.begin();
    let mut meta = Meta::open(&tree, b"").unwrap();
    for entry in log {
        for (request, user) in entry {
            let (before, first) = (state(&tree, &meta), meta.revision + 1);
            let mut ended = Vec::new();
            if let Request::LeaseExpire(expire) = request {
                for of in &expire.leases {
                    let record = lease::get(&tree, of.id).unwrap();
                    let has_keys = before
                        .values()
                        .any(|(_, lease)| *lease == of.id && of.id != 0);
                    if record.is_some_and(|it| it.granted_at == of.granted_at)
                        && has_keys
                        && !ended.contains(&of.id)
                    {
                        ended.push(of.id);
                    }
                }
            }
            execute(
                &mut tree,
                &mut meta,
                request,
                CommandKind::Txn,
                &mut { usize::MAX },
                &mut ExecutionState::default(),
                &mut { u64::MAX },
            )
            .unwrap();
            let (after, user) = (state(&tree, &meta), USERS[*user].to_owned());
            for (key, (revision, lease)) in
                after.iter().filter(|(_, (revision, _))| *revision >= first)
            {
                found.push((
                    *revision,
                    key.clone(),
                    "put".to_owned(),
                    user.clone(),
                    *lease,
                ));
            }
            for (key, (_, lease)) in before.iter().filter(|(key, _)| !after.contains_key(*key)) {
                let ends_lease =
                    matches!(request, Request::LeaseRevoke(_) | Request::LeaseExpire(_));
                let revision = first + ended.iter().position(|id| id == lease).unwrap_or(0) as i64;
                found.push((
                    revision,
                    key.clone(),
                    "delete".to_owned(),
                    user.clone(),
                    if ends_lease { *lease } else { 0 },
                ));
            }
        }
        meta.applied_index += 1;
    }
    found.sort();
    found
}

fn command_by(action: Action<'static>, user: &'static str) -> Command<'static, u64> {
    let auth_context = AuthContext {
        user,
        unix_ms: 1,
        ..AuthContext::default()
    };
    Command {
        waiter: 0,
        action,
        envelope: Envelope::new(Some(auth_context)),
    }
}

fn entries(log: Vec<Vec<Command<'static, u64>>>) -> Vec<Entry<'static, u64>> {
    let entry = |(index, commands)| Entry {
        index,
        term: 1,
        bytes: 1,
        conf_state: None,
        roster: None,
        commands,
    };
    (1..).zip(log).map(entry).collect()
}

/// Applies entries to an empty store, with turns of `steps` and no memory for responses. Returns the lines.
fn record(entries: &[Entry<'static, u64>], recorder: ChangeRecorder, steps: u64) -> Vec<String> {
    let limits = BatchLimits {
        steps,
        ..BatchLimits::default()
    };
    let mut machine = StateMachine::open(MapStore::default(), limits).unwrap();
    machine.audit = Some(recorder);
    let (mut formatter, mut lines) = (LineFormatter::new(|ms| ms.to_string()), Vec::new());
    loop {
        let is_done = machine.apply(entries, &mut 0, &mut Vec::new()).unwrap();
        if let Some(batch) = machine.audit.as_mut().unwrap().take() {
            formatter.batch(&batch, 2, |line, position| {
                assert_eq!(Position::of_line(line), position);
                lines.push(line.to_owned());
            });
        }
        if is_done {
            return lines;
        }
    }
}

fn parse(line: &str) -> Option<Changed> {
    let line: Value = serde_json::from_str(line).unwrap();
    let text = |name: &str| line[name].as_str().map(str::to_owned);
    let key = text("key")
        .map(String::into_bytes)
        .or_else(|| STANDARD.decode(text("key_base64")?).ok())?;
    let lease = text("lease").map_or(0, |id| i64::from_str_radix(&id, 16).unwrap());
    Some((
        line["revision"].as_i64().unwrap(),
        key,
        text("event").unwrap(),
        text("user").unwrap(),
        lease,
    ))
}

/// Returns the last change of each key in each revision. A nested transaction may change a key twice, and
/// makes no difference if it deletes a key that it has created.
fn net_changes(lines: &[String]) -> Vec<Changed> {
    let (mut last, mut created) = (BTreeMap::new(), BTreeMap::new());
    for change in lines.iter().filter_map(|line| parse(line)) {
        let (revision, key) = (change.0, change.1.clone());
        if change.2 == "put" {
            created.entry(key.clone()).or_insert(revision);
        } else if created
            .remove(&key)
            .expect("only a key that exists is deleted")
            == revision
        {
            last.remove(&(revision, key));
            continue;
        }
        last.insert((revision, key), change);
    }
    last.into_values().collect()
}

#[test]
fn the_records_alone_say_who_has_made_each_change() {
    let (mut runner, mut expired) = (TestRunner::deterministic(), 0);
    let strategy = (log(), 1..6u64, any::<prop::sample::Index>());
    for _ in 0..400 {
        let (log, steps, crash) = strategy.new_tree(&mut runner).unwrap().current();
        let command = |(request, user): &(Request<'static>, usize)| {
            command_by(
                Action::Store(request.clone(), CommandKind::Txn),
                USERS[*user],
            )
        };
        let entries = entries(
            log.iter()
                .map(|entry| entry.iter().map(command).collect())
                .collect(),
        );
        let lines = record(&entries, ChangeRecorder::default(), steps);
        expired += lines
            .iter()
            .filter(|line| line.contains("LeaseExpire"))
            .count();
        assert_eq!(net_changes(&lines), differences(&log), "{log:?}");

        // A replay continues after any line, also with other turns and other prefixes.
        let at = crash.index(lines.len() + 1);
        let recorded = lines[..at].last().and_then(|line| Position::of_line(line));
        let recorder =
            ChangeRecorder::new(vec!["a".into(), "ba".into()], recorded.unwrap_or_default());
        let mut rest = lines[at..].to_vec();
        rest.retain(|line| {
            parse(line).is_none_or(|(_, key, ..)| key.starts_with(b"a") || key.starts_with(b"ba"))
        });
        assert_eq!(record(&entries, recorder, 1_000), rest, "{log:?}");
    }
    assert!(expired > 100, "only {expired} keys have expired");
}

#[test]
fn users_alarms_and_refusals_are_recorded_without_secrets() {
    let root = || "root".to_owned();
    let users = |change| Action::Auth(Box::new(change));
    let store = |request| Action::Store(request, CommandKind::Txn);
    let alarm = |action| {
        store(Request::Alarm(AlarmRequest {
            action,
            member_id: 10,
            alarm: Some(AlarmKind::NoSpace),
        }))
    };
    let actions = [
        alarm(AlarmAction::Activate),
        alarm(AlarmAction::Activate),
        alarm(AlarmAction::Deactivate),
        users(Change::AddUser {
            user: root(),
            hash: Some(b"secret".to_vec()),
        }),
        users(Change::Enable),
        users(Change::GrantRole {
            user: root(),
            role: root(),
        }),
        users(Change::Enable),
        users(Change::SetTokenKey(b"secret".to_vec())),
        store(Request::Put(PutRequest::new(b"k", b"secret"))),
    ];
    let entries = entries(vec![
        actions.map(|action| command_by(action, "alice")).to_vec(),
    ]);
    let lines = record(&entries, ChangeRecorder::default(), 1_000);
    let expected = [
        json!({"event": "alarm", "call": "Alarm", "action": "raise", "alarm": "NOSPACE", "member": "a"}),
        json!({"event": "alarm", "call": "Alarm", "action": "clear", "alarm": "NOSPACE", "member": "a"}),
        json!({"event": "auth", "call": "UserAdd", "target_user": "root"}),
        json!({"event": "refused", "call": "AuthEnable", "reason": AuthError::RootRoleMissing.message()}),
        json!({"event": "auth", "call": "UserGrantRole", "target_user": "root", "role": "root"}),
        json!({"event": "auth", "call": "AuthEnable"}),
        json!({"event": "refused", "call": "Put", "key": "k", "reason": AuthError::UserEmpty.message()}),
    ];
    assert_eq!(lines.len(), expected.len(), "{lines:?}");
    for (seq, (line, mut expected)) in lines.iter().zip(expected).enumerate() {
        let common = [
            ("time", json!("1")),
            ("user", json!("alice")),
            ("index", json!(1)),
            ("seq", json!(seq)),
        ];
        common
            .into_iter()
            .for_each(|(name, value)| expected[name] = value);
        assert_eq!(serde_json::from_str::<Value>(line).unwrap(), expected);
    }
}
