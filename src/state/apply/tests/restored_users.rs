//! Users and roles in snapshots: whatever changes have produced is restored, and anything else is
//! refused with its place.

use crate::apply::{
    RestoreError, RestorePurpose, change_users, check_store, finish_restore, restore_batch,
};
use crate::auth::records::{self, Record};
use crate::auth::{AuthState, Change, Permission, PermissionCache, ROOT, Role, User};
use crate::rng::Rng;
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::mvcc::{Meta, View};
use quoin_storage::snapshot::{SnapshotReader, SnapshotWriter};
use quoin_storage::tree::model::ModelTree;

type Store = (ModelTree, Meta);

const NAMES: [&str; 3] = [ROOT, "a", "b"];

fn through_snapshot((tree, meta): &Store) -> Result<Store, RestoreError> {
    let (mut writer, mut file) = (SnapshotWriter::begin(tree, meta, 1, 2)?, Vec::new());
    while writer.remaining() > 0 {
        writer.step(&View::new(tree, meta.horizon()), meta, (1, 9), &mut file)?;
    }
    let mut reader = SnapshotReader::open(&file[..])?;
    let (mut tree, mut meta) = (ModelTree::new(), Meta::to_restore(-1));
    while restore_batch(
        &mut tree,
        &mut meta,
        &mut reader,
        RestorePurpose::NewCluster {
            compress_values: true,
        },
    )? {}
    finish_restore(&tree, &mut meta, &reader, (0, false))?;
    Ok((tree, meta))
}

fn permission(key: &str, range_end: &str) -> Permission {
    Permission {
        kind: Permission::READ,
        key: key.into(),
        range_end: range_end.into(),
    }
}

fn random_change(rng: &mut Rng) -> Change {
    let [user, role] = [(); 2].map(|()| NAMES[rng.below(3) as usize].to_owned());
    let [key, range_end] = [(); 2].map(|()| ["", "\0", "k", "l"][rng.below(4) as usize]);
    let permission = Permission {
        kind: rng.below(4) as i32,
        ..permission(key, range_end)
    };
    let hash = vec![b'h'; rng.below(3) as usize];
    match rng.below(20) {
        0 | 1 => Change::Enable,
        2 => Change::Disable,
        3 | 4 => Change::AddUser {
            user,
            hash: rng.one_in(2).then_some(hash),
        },
        5 => Change::DeleteUser { user },
        6 => Change::SetPassword { user, hash },
        7..=9 => Change::GrantRole { user, role },
        10 => Change::RevokeRole { user, role },
        11 | 12 => Change::AddRole { role },
        13 => Change::DeleteRole { role },
        14..=17 => Change::Grant { role, permission },
        18 => Change::Revoke { role, permission },
        _ => Change::SetTokenKey(vec![7; 32]),
    }
}

/// Makes random changes, after each of which the store must be sound.
fn change_at_random((tree, meta): &mut Store, rng: &mut Rng) {
    for _ in 0..80 {
        let change = random_change(rng);
        change_users(tree, meta, &change).unwrap();
        check_store(tree, meta).unwrap_or_else(|error| panic!("{change:?}: {error}"));
        let root = (&*tree, AuthState::decode(&meta.extra).unwrap());
        PermissionCache::default()
            .get(root, NAMES[rng.below(3) as usize])
            .unwrap();
    }
}

#[test]
fn whatever_changes_produce_is_restored_without_the_key_of_the_tokens() {
    let mut keys = 0;
    for seed in 0..200 {
        let mut store = Store::default();
        change_at_random(&mut store, &mut Rng::new(seed));
        let restored = through_snapshot(&store).unwrap();
        keys += u32::from(state::remove(&mut store.0, StateKind::TOKEN_KEY, b"").unwrap());
        assert_eq!(
            (restored.0, restored.1.extra),
            (store.0, store.1.extra),
            "seed {seed}"
        );
    }
    assert!(keys > 10, "only {keys} stores had a key");
}

#[test]
fn a_store_that_is_restored_with_a_changed_byte_can_be_changed_further() {
    let (mut accepted, mut refused) = (0, 0);
    for seed in 0..300 {
        let (mut store, rng) = (Store::default(), &mut Rng::new(seed));
        change_at_random(&mut store, rng);
        let key = [User::key, Role::key][rng.below(2) as usize](NAMES[rng.below(3) as usize]);
        let value = state::get(&store.0, StateKind::AUTH, &key).unwrap();
        let Some(mut value) = value.filter(|value| !value.is_empty()).map(<[u8]>::to_vec) else {
            continue;
        };
        let at = rng.below(value.len() as u64) as usize;
        value[at] ^= 1 << rng.below(8);
        state::put(&mut store.0, StateKind::AUTH, &key, &value).unwrap();
        match through_snapshot(&store) {
            Ok(mut restored) => {
                change_at_random(&mut restored, rng);
                accepted += 1;
            }
            Err(error) => {
                assert!(
                    matches!(error, RestoreError::Snapshot(_)),
                    "seed {seed}: {error}"
                );
                refused += 1;
            }
        }
    }
    assert!(accepted > 10 && refused > 10, "{accepted}, {refused}");
}

/// Returns a store at revision 9 of the auth store, with one record.
fn store_with(key: &[u8], value: &[u8], change: fn(&mut AuthState)) -> Store {
    let (mut tree, mut meta) = Store::default();
    state::put(&mut tree, StateKind::AUTH, key, value).unwrap();
    let bytes = records::cost(key, value) as u32;
    let mut summary = AuthState {
        is_enabled: false,
        revision: 9,
        bytes,
    };
    change(&mut summary);
    summary.store(&mut meta);
    (tree, meta)
}

/// Returns why a restore refuses a store, which the check of a data directory must refuse, too.
fn refusal(store: &Store) -> String {
    assert!(check_store(&store.0, &store.1).is_err());
    let error = through_snapshot(store)
        .expect_err("it is refused")
        .to_string();
    assert!(
        error.starts_with("the snapshot is damaged at byte "),
        "{error}"
    );
    error
}

#[test]
fn an_impossible_record_is_refused_by_its_name() {
    let user = |change: fn(&mut User)| {
        let mut user = User::default();
        change(&mut user);
        user.encode()
    };
    let role = |permissions: &[(&str, &str)], restricted_revision| {
        let permissions = permissions
            .iter()
            .map(|(key, end)| permission(key, end))
            .collect();
        Role {
            permissions,
            restricted_revision,
        }
        .encode()
    };
    for (key, value, expected) in [
        (&b"u"[..], vec![], "the name of no"),
        (b"u\xff", vec![], "the name of no"),
        (&[b'u'; 1026], vec![], "the name of no"),
        (b"xa", vec![], "the record of no"),
        (b"ua", vec![0x30, 1], "the record of no"),
        (b"ua", vec![0x20, 0], "the record of no"),
        (b"ra", vec![0x0a], "the record of no"),
        (b"ra", [0x0a, 0].repeat(9 << 20), "exceeds the limit"),
        (b"ua", [0x1a, 0].repeat(9 << 20), "exceeds the limit"),
        (
            b"ua",
            user(|of| of.roles = vec!["gone".into()]),
            "does not exist",
        ),
        (b"ua", user(|of| of.restricted_revision = 10), "newer than"),
        (b"ua", user(|of| of.password_revision = 1), "contradict"),
        (
            b"ua",
            user(|of| (of.has_no_password, of.hash) = (true, vec![1])),
            "contradict",
        ),
        (b"ra", role(&[], 10), "newer than"),
        (b"ra", role(&[("b", "a")], 0), "for no key"),
        (b"ra", role(&[("b", ""), ("a", "")], 0), "out of order"),
        (
            b"ra",
            role(&[("a", ""), ("a", "b"), ("a", "")], 0),
            "repeated",
        ),
    ] {
        let error = refusal(&store_with(key, &value, |_| {}));
        let name = format!("the record \"{}\"", key[..key.len().min(64)].escape_ascii());
        assert!(error.contains(&name) && error.contains(expected), "{error}");
    }
}

#[test]
fn a_summary_that_does_not_match_is_refused() {
    let error = |change| refusal(&store_with(b"ua", b"", change));
    assert!(error(|of| of.bytes += 1).contains("does not match"));
    assert!(error(|of| of.revision = 0).contains("does not match"));
    assert!(error(|of| of.revision = u64::MAX).contains("does not match"));
    assert!(error(|of| of.is_enabled = true).contains("no user root"));
    let mut store = store_with(b"ua", b"", |_| {});
    through_snapshot(&store).unwrap();
    state::put(&mut store.0, StateKind::TOKEN_KEY, b"", b"key").unwrap();
    assert!(check_store(&store.0, &store.1).is_err());
    store.1.extra.pop();
    assert!(refusal(&store).contains("byte 0: the header's summary"));
}
