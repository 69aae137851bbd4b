//! `auth apply` deletes what its file no longer declares, and nothing else.

use super::{APPLY, SETUP, UNCHANGED, declare, workplace};
use crate::workplace::{Workplace, assert_says};
use quoin_testkit::two_users;
use serde_json::json;
use std::fs;

const APP: &str = "owner: shop
roles: {reader: {read: [r]}}
users: {app: {passwordFile: pw, write: [a], roles: [reader]}}";
const NOBODY: &str = "owner: shop\nusers: {}";

/// Returns a workplace with authentication, in which this file has been applied.
fn set_up(text: &str) -> Workplace {
    let place = workplace();
    declare(&place, text);
    place.run(SETUP);
    place
}

/// Applies a file; returns what that prints, including warnings.
#[track_caller]
fn apply(place: &Workplace, text: &str) -> String {
    declare(place, text);
    place.run(&format!("{APPLY} 2>&1"))
}

/// Returns the names of all users or roles.
fn list(place: &Workplace, kind: &str) -> String {
    let lines = place.ctl(&format!("{kind} list --user root:secret"));
    Vec::from_iter(lines.lines()).join(" ")
}

#[test]
fn what_is_no_longer_declared_is_deleted_and_all_else_stays() {
    let place = set_up(APP);
    apply(&place, "owner: other\nusers: {b: {certificate: true}}");
    apply(&place, "users: {c: {certificate: true}}");
    place.run(
        "export QUOINCTL_USER=root:secret
         quoinctl role add manual; quoinctl user add d:pw; quoinctl user grant-role d reader",
    );
    place.ctl("put a 1 --user app:one; get r --user d:pw");
    let marker = "declared-by:shop:user:app";
    let unmark = format!("quoinctl role delete {marker} --user app:one");
    place.refusal(&unmark, &["permission denied"]);

    assert_says(&apply(&place, NOBODY), &["User app deleted"]);
    place.refusal(
        "quoinctl put a 2 --user app:one",
        &["authentication failed"],
    );
    place.refusal("quoinctl get r --user d:pw", &["permission denied"]);
    assert_eq!(list(&place, "user"), "b c d root");
    assert_eq!(
        list(&place, "role"),
        "declared-by:other:user:b manual root user:b user:c"
    );
    // The name is free again.
    place.ctl("user add app:pw --user root:secret");
    assert_eq!(place.run(APPLY), UNCHANGED);
}

#[test]
fn a_file_without_an_owner_fails_after_a_removal_and_an_owner_adopts_what_it_declares() {
    let place = set_up("users: {a: {passwordFile: pw}, b: {passwordFile: pw}}");
    place.ctl("user add manual:one --user root:secret");
    declare(&place, "users: {a: {passwordFile: pw}}");
    let said = place.refusal(APPLY, &["user b: it keeps its access", "owner: NAME"]);
    assert_eq!(said.matches("keeps its access").count(), 1, "{said}");
    let adopting = "owner: shop\nusers: {a: {passwordFile: pw}, manual: {passwordFile: pw}}";
    assert_says(&apply(&place, adopting), &["user b: it keeps its access"]);
    apply(&place, NOBODY);
    assert_eq!(list(&place, "user"), "b root");
    place.ctl("user delete b --user root:secret");
    assert_eq!(apply(&place, NOBODY), UNCHANGED);
}

#[test]
fn a_name_has_one_owner() {
    let place = set_up(APP);
    let rest = "roles: {reader: {}}\nusers: {app: {certificate: true}, b: {certificate: true}}";
    for owner in ["", "owner: other"] {
        declare(&place, &format!("{owner}\n{rest}"));
        let faults = [
            "user app: it belongs to the owner shop",
            "role reader: it belongs to the owner shop",
            "role delete declared-by:shop:user:app",
        ];
        place.refusal(APPLY, &faults);
        assert_eq!(list(&place, "user"), "app b root");
    }
    apply(&place, "owner: other");
    place.ctl("put a 1 --user app:one; get r --user app:one");

    // Two runs have raced, and both have marked the user.
    place.ctl("role add declared-by:zoo:user:app --user root:secret");
    assert_eq!(
        apply(&place, "owner: zoo"),
        "Owner zoo has released user app\n"
    );

    place.ctl("role delete declared-by:shop:user:app --user root:secret");
    apply(&place, "owner: other\nusers: {app: {passwordFile: pw}}");
    apply(&place, NOBODY);
    assert_eq!(list(&place, "user"), "app root");
}

#[test]
fn a_removed_role_is_deleted_although_a_declared_user_names_it() {
    let place = set_up(APP);
    declare(&place, &APP.replace("reader: {read: [r]}", ""));
    place.refusal(APPLY, &["user app: the role reader does not exist"]);
    place.refusal("quoinctl get r --user app:one", &["permission denied"]);
}

#[test]
fn the_caller_is_never_deleted() {
    let users = "admin: {passwordFile: pw, roles: [root]}, app: {passwordFile: pw}";
    let place = set_up(&format!("owner: shop\nusers: {{{users}}}"));
    declare(&place, NOBODY);
    let login = json!({"name": "admin", "password": "one"});
    let login = two_users::call(place.address, "", "auth/authenticate", &login).unwrap();
    let token = format!("--auth-jwt-token={}", login["token"]);
    for caller in [&token, "--user admin:one"] {
        let apply = format!("quoinctl auth apply etc/users {caller}");
        place.refusal(&apply, &["user admin: ", "as another user"]);
        assert_eq!(place.ctl("user list --user admin:one"), "admin\nroot\n");
    }
    place.run(APPLY);
    assert_eq!(list(&place, "user"), "root");
}

#[test]
fn no_interruption_leaves_a_user_behind() {
    let place = set_up(NOBODY);
    // A run that cannot print ends after its first change.
    let interrupt = |times| {
        for _ in 0..times {
            place.refusal(&format!("{APPLY} >/dev/full"), &["could not be written"]);
        }
    };
    let creations = (1..=9).map(|changes| (changes, 0));
    for (created, deleted) in creations.chain((1..=5).map(|changes| (9, changes))) {
        declare(&place, APP);
        interrupt(created);
        declare(&place, NOBODY);
        interrupt(deleted);
        place.run(APPLY);
        let left = [list(&place, "user"), list(&place, "role")];
        assert_eq!(left, ["root", "root"], "{created}, {deleted}");
    }
}

#[test]
fn no_race_leaves_a_user_behind() {
    let place = set_up(NOBODY);
    let users = String::from_iter((0..5).map(|at| format!("u{at}: {{certificate: true}}, ")));
    for owner in ["shop", "other"] {
        let path = place.dir.path().join(owner);
        fs::write(path, format!("owner: {owner}\nusers: {{{users}}}")).expect("a file");
    }
    let [shop, other] = ["shop", "other"].map(|file| APPLY.replace("etc/users", file));
    for _ in 0..3 {
        place.attempt_all(&[&shop, &other, APPLY, &shop, APPLY]);
    }
    // The owner that has lost a race releases the name only in its next run.
    for owner in ["owner: other", NOBODY] {
        declare(&place, owner);
        for output in place.attempt_all(&[APPLY; 3]) {
            assert!(output.status.success(), "{output:?}");
        }
    }
    assert_eq!([list(&place, "user"), list(&place, "role")], ["root"; 2]);
}

#[test]
fn owners_survive_a_backup_in_either_format() {
    let mut place = set_up(APP);
    place.ctl("snapshot save own --user root:secret; snapshot export etcds --user root:secret");
    declare(&place, NOBODY);
    for (server, backup) in ["own", "etcds"].into_iter().enumerate() {
        place.stop(server);
        place.ctl(&format!("snapshot restore {backup} --data-dir {backup}.d"));
        place.serve_quoin(&format!("--data-dir {backup}.d"));
        let said = place.run(&format!("{APPLY} --wait 1m"));
        assert_says(&said, &["User app deleted", "Role reader deleted"]);
    }
}
