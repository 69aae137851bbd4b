//! The bytes of everything about users that the log and the store contain; see docs/reference/formats.md.

use super::fuzz::{fuzz_call, fuzz_stored};
use super::records::{self, Record};
use super::{AuthContext, AuthState, Change, Permission, Role, User};
use crate::rng::Rng;
use quoin_storage::mvcc::Meta;
use quoin_storage::tree::model::ModelTree;
use quoin_storage::tree::{TreeId, TreeWrite};

fn bytes(hex: &str) -> Vec<u8> {
    let digits = hex.replace(' ', "");
    let byte = |at: usize| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    (0..digits.len()).step_by(2).map(byte).collect()
}

fn permission(kind: i32, key: &str, range_end: &str) -> Permission {
    Permission {
        kind,
        key: key.into(),
        range_end: range_end.into(),
    }
}

fn changes() -> [(Change, &'static str); 14] {
    let (user, role, hash) = (|| "u".to_owned(), || "r".to_owned(), || b"h".to_vec());
    [
        (Change::Enable, "0801"),
        (Change::Disable, "0802"),
        (
            Change::AddUser {
                user: user(),
                hash: Some(hash()),
            },
            "0803 120175 220168",
        ),
        (
            Change::AddUser {
                user: user(),
                hash: Some(Vec::new()),
            },
            "0803 120175 2200",
        ),
        (
            Change::AddUser {
                user: user(),
                hash: None,
            },
            "0803 120175",
        ),
        (Change::DeleteUser { user: user() }, "0804 120175"),
        (
            Change::SetPassword {
                user: user(),
                hash: hash(),
            },
            "0805 120175 220168",
        ),
        (
            Change::GrantRole {
                user: user(),
                role: role(),
            },
            "0806 120175 1a0172",
        ),
        (
            Change::RevokeRole {
                user: user(),
                role: role(),
            },
            "0807 120175 1a0172",
        ),
        (Change::AddRole { role: role() }, "0808 1a0172"),
        (Change::DeleteRole { role: role() }, "0809 1a0172"),
        (
            Change::Grant {
                role: role(),
                permission: permission(1, "a", "b"),
            },
            "080a 1a0172 2a08 0801 120161 1a0162",
        ),
        (
            Change::Revoke {
                role: role(),
                permission: permission(0, "a", ""),
            },
            "080b 1a0172 2a03 120161",
        ),
        (Change::SetTokenKey(b"k".to_vec()), "080c 22016b"),
    ]
}

fn auth_contexts() -> [(AuthContext<'static>, &'static str); 3] {
    let of_user = |address: &str| AuthContext {
        user: "u",
        revision: 0x0102,
        is_by_member: false,
        unix_ms: 0x0304,
        address: Some(address.parse().unwrap()),
    };
    let of_member = AuthContext {
        is_by_member: true,
        ..AuthContext::default()
    };
    [
        (of_member, "01 0000000000000000 0000000000000000 00"),
        (
            of_user("10.0.0.1:258"),
            "00 0201000000000000 0403000000000000 04 0a000001 0201 75",
        ),
        (
            of_user("[::1]:258"),
            "00 0201000000000000 0403000000000000 06 00000000000000000000000000000001 0201 75",
        ),
    ]
}

const USER: &str = "0a026868 1a0161 1a04726f6f74 2002 28ac02";
const ROLE: &str = "0a03120161 0a0808021201621a0163 0a1108ffffffffffffffffff011201641a0100 1005";
const EXTRA: &str = "02 01 0201000000000000 04030000";

#[test]
fn each_change_has_these_bytes_and_no_others() {
    for (change, hex) in changes() {
        assert_eq!(change.encode(), bytes(hex), "{change:?}");
        assert_eq!(Change::decode(&bytes(hex)), Some(change));
    }
    for (hex, why) in [
        ("", "no kind"),
        ("080d", "an unknown kind"),
        ("0801 3001", "an unknown field"),
        ("0801 120175", "a field of another kind"),
        ("120175 0804", "another order"),
        ("088100", "a long number"),
        ("0804 1201ff", "a name that is not UTF-8"),
        ("0805 120175", "no hash"),
        ("080a 1a0172", "no permission"),
        ("0804 120275", "cut off"),
    ] {
        assert_eq!(Change::decode(&bytes(hex)), None, "{why}");
    }
}

#[test]
fn an_auth_context_has_these_bytes() {
    for (auth_context, hex) in auth_contexts() {
        let mut out = Vec::new();
        auth_context.encode(&mut out);
        assert_eq!(out, bytes(hex));
        assert_eq!(AuthContext::decode(&out), Some(auth_context));
        for end in 0..out.len() - auth_context.user.len() {
            assert_eq!(AuthContext::decode(&out[..end]), None);
        }
    }
    // Unknown flags, an unknown kind of address, and a name that is not UTF-8.
    for (at, byte) in [(0, 2), (17, 5), (24, 0xff)] {
        let mut wrong = bytes(auth_contexts()[1].1);
        wrong[at] = byte;
        assert_eq!(AuthContext::decode(&wrong), None, "byte {at}");
    }
}

#[test]
fn users_roles_and_the_key_have_these_bytes() {
    let user = User {
        hash: b"hh".to_vec(),
        has_no_password: false,
        roles: vec!["a".into(), "root".into()],
        password_revision: 2,
        restricted_revision: 300,
    };
    let without_password = User {
        has_no_password: true,
        ..User::default()
    };
    let role = Role {
        permissions: vec![
            permission(0, "a", ""),
            permission(2, "b", "c"),
            permission(-1, "d", "\0"),
        ],
        restricted_revision: 5,
    };
    assert_eq!(user.encode(), bytes(USER));
    assert_eq!(without_password.encode(), bytes("1001"));
    assert_eq!(role.encode(), bytes(ROLE));
    assert_eq!(records::cost(b"ualice", &bytes(USER)), 64 + 6 + 18);

    let mut tree = ModelTree::new();
    for (key, hex) in [("\x08ualice", USER), ("\x08rapp", ROLE), ("\x09", "6b")] {
        tree.insert(TreeId::State, key.as_bytes(), &[&bytes(hex)], true)
            .unwrap();
    }
    assert!(User::get(&tree, "alice").unwrap() == Some(user));
    assert_eq!(Role::get(&tree, "app").unwrap(), Some(role));
    assert_eq!(records::token_key(&tree).unwrap(), Some(&b"k"[..]));
    // An unknown field, roles out of order, and the same role twice.
    for hex in ["3001", "1a0162 1a0161", "1a0161 1a0161"] {
        assert!(User::decode(&bytes(hex)).is_none(), "{hex}");
    }
    assert_eq!(Role::decode(&bytes("1801")), None);
}

#[test]
fn the_summary_has_these_bytes_after_the_flags_of_the_alarms() {
    let state = AuthState {
        is_enabled: true,
        revision: 0x0102,
        bytes: 0x0304,
    };
    let mut meta = Meta::default();
    meta.extra.push(2);
    state.store(&mut meta);
    assert_eq!(meta.extra, bytes(EXTRA));
    assert_eq!(AuthState::of_root(&meta.encode()).unwrap(), state);
    meta.extra.push(0);
    for end in 0..=meta.extra.len() {
        let expected = match end {
            0 | 1 => Some(AuthState::default()),
            14 => Some(state),
            _ => None,
        };
        assert_eq!(
            AuthState::decode(&meta.extra[..end]).ok(),
            expected,
            "{end}"
        );
    }
    meta.extra[1] = 2;
    assert!(AuthState::decode(&meta.extra[..14]).is_err());
}

#[test]
fn changed_examples_are_refused_or_read_as_written() {
    // Requests of UserAdd and RoleGrantPermission.
    let requests = ["0a0175 120170 1a020801", "0a0172 1208 0801 120161 1a0162"];
    let mut examples = [&[USER, ROLE, EXTRA][..], &requests].concat();
    examples.extend(changes().map(|(_, hex)| hex));
    examples.extend(auth_contexts().map(|(_, hex)| hex));
    let examples: Vec<Vec<u8>> = examples.into_iter().map(bytes).collect();
    let rng = &mut Rng::new(1);
    let pick = |rng: &mut Rng| &examples[rng.below(examples.len() as u64) as usize];
    for _ in 0..50_000 {
        let mut input = pick(rng).clone();
        for _ in 0..rng.below(4) {
            let at = rng.below(input.len() as u64) as usize;
            match rng.below(4) {
                0 => input[at] ^= 1 << rng.below(8),
                1 => input.insert(at, rng.next_u64() as u8),
                2 => input.truncate(at + 1),
                _ => input.extend(pick(rng)),
            }
        }
        fuzz_stored(&input);
        input.insert(0, rng.next_u64() as u8);
        fuzz_call(&input);
    }
}
