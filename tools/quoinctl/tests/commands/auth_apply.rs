//! `auth apply` and `auth setup --apply`.

mod owners;

use super::workplace::{Workplace, assert_says};
use quoin_testkit::two_users;
use serde_json::json;
use std::fs;

const SETUP: &str = "quoinctl auth setup --root-password-file password --apply etc/users";
const APPLY: &str = "quoinctl auth apply etc/users --user root:secret";
const UNCHANGED: &str = "Users and roles already match the file\n";

fn workplace() -> Workplace {
    let place = Workplace::with_server("");
    place.run("mkdir etc; echo secret >password; echo one >etc/pw");
    place
}

fn declare(place: &Workplace, text: &str) {
    fs::write(place.dir.path().join("etc/users"), text).expect("a file");
}

#[test]
fn the_example_of_the_manual_precedes_authentication_and_is_applied_once() {
    let page = include_str!("../../../../docs/operating/security.md");
    let example = page
        .split("```")
        .find_map(|it| it.strip_prefix("yaml\n"))
        .expect("an example");
    let place = workplace();
    declare(&place, example);
    place.run("mkdir etc/passwords; echo one >etc/passwords/milvus");
    place.ctl("user add milvus --no-password; user add apisix:old");
    assert!(place.run(SETUP).ends_with("Authentication Enabled\n"));
    let status = place.ctl("auth status");
    assert_eq!(place.run(SETUP), "Authentication is set up already\n");
    declare(
        &place,
        &format!("\u{feff}{}", example.replace('\n', "\r\n")),
    );
    assert_eq!(place.run(APPLY), UNCHANGED);
    for empty in [
        "# nobody",
        "{}",
        "---\nusers:\nroles: {}\n---\n",
        "{\n\t\"users\":null\n}",
    ] {
        declare(&place, empty);
        assert_eq!(place.run(APPLY), UNCHANGED, "it names no owner: {empty}");
    }
    assert_eq!(place.ctl("auth status"), status, "it has the revision");
    place.ctl("put by-dev/a 1 --user milvus:one; get /a --user milvus:one");
    place.refusal(
        "quoinctl put /a 1 --user milvus:one",
        &["permission denied"],
    );
}

#[test]
fn grants_precede_revocations_and_other_users_stay() {
    let place = workplace();
    place.ctl("role add old; user add other:pw; user grant-role other old");
    declare(
        &place,
        "users: {007: {passwordFile: pw, read: [a, b], write: [a], roles: [old]}}",
    );
    place.run(SETUP);
    declare(
        &place,
        "roles: {z: {write: ['']}}\nusers: {007: {passwordFile: pw, read: [a], roles: [z]}}",
    );
    assert_eq!(
        place.run(APPLY),
        "Role z created\n\
         Role z may write all keys\n\
         Role z is granted to user 007\n\
         Role old is revoked from user 007\n\
         Role user:007 may read the prefix \"a\"\n\
         Permission for the prefix \"b\" is revoked from role user:007\n"
    );
    for extra in ["write a", "write a z", "readwrite a --prefix"] {
        place.ctl(&format!(
            "role grant-permission user:007 {extra} --user root:secret"
        ));
    }
    place.run(APPLY);
    assert_eq!(place.run(APPLY), UNCHANGED);
    assert_says(&place.ctl("user get other --user other:pw"), &["old"]);
}

#[test]
fn credentials_change_in_every_direction() {
    let place = workplace();
    let with_password = "users: {app: {passwordFile: pw, read: [a]}}";
    declare(&place, with_password);
    place.run(SETUP);
    place.run("echo two >etc/pw");
    assert_eq!(place.run(SETUP), "Password of app updated\n");
    place.refusal("quoinctl get a --user app:one", &["authentication failed"]);
    declare(&place, "users: {app: {certificate: true, read: [a]}}");
    place.run(APPLY);
    place.refusal("quoinctl get a --user app:two", &["no password"]);
    declare(&place, with_password);
    place.run(&format!("echo new >password; {SETUP} --user root:secret"));
    place.ctl("get a --user app:two");
}

#[test]
fn a_fault_of_one_user_does_not_stop_the_rest() {
    let place = workplace();
    declare(
        &place,
        "users:
           a: {passwordFile: missing}
           b: {passwordFile: long}
           c: {certificate: true, roles: [typo]}
           d: {passwordFile: pw, roles: [root]}",
    );
    place.refusal(
        &format!("printf %088d 0 >etc/long; {SETUP} --wait 1h"),
        &[
            "user a: passwordFile etc/missing",
            "user b: passwordFile etc/long",
            "user c: the role typo",
        ],
    );
    place.refusal("quoinctl get a", &["user name is empty"]);
    place.refusal(&format!("rm etc/pw; {APPLY}"), &["user d: "]);
    assert_eq!(place.ctl("user list --user d:one"), "d\nroot\n");
}

#[test]
fn a_malformed_file_changes_nothing() {
    let place = workplace();
    let too_long = format!("  {}: {{}}\nowner: team", "r".repeat(1009));
    declare(&place, "");
    place.refusal(SETUP, &["etc/users: the file is empty"]);
    for (rest, expected) in [
        ("user: {}", "line 3, user: unknown key"),
        ("  a: {}", "line 3, roles.a: duplicate key"),
        ("  b: {Read: [a]}", "roles.b.Read: unknown key"),
        ("  b: {read: a}", "a list is expected"),
        ("  b:\n    read:\n    -\n", "a value is missing"),
        ("  b: {read: [[a]]}", "a string is expected"),
        ("  b: {read: &x [a], write: *x}", "aliases"),
        ("  b: {read: [a", "neither YAML nor JSON"),
        ("  root: {}", "root cannot be declared"),
        ("  'user:a': {}", "is reserved"),
        ("  'declared-by:a:b': {}", "is reserved"),
        ("owner: ~", "line 3, owner: a value is missing"),
        ("owner: ''", "an owner must have"),
        ("owner: 'a:b'", "no colon"),
        (&too_long, "or the owner by 2 bytes"),
        ("  '': {}", "a name must have"),
        ("users: [a]", "a mapping is expected"),
        ("users: {root: {}}", "root cannot be declared"),
        (
            "users: {a: {certificate: false}}",
            "users.a: write exactly one",
        ),
        (
            "users: {a: {certificate: true, passwordFile: pw}}",
            "exactly one",
        ),
        ("users: {a: {password: x}}", "users.a.password: unknown key"),
        ("---\nusers: {}", "a second document"),
        ("\0", "not UTF-8"),
    ] {
        declare(&place, &format!("roles:\n  a: {{}}\n{rest}"));
        place.refusal(SETUP, &["etc/users: ", expected]);
    }
    assert_eq!(place.ctl("role list; user list"), "");
}

#[test]
fn a_run_completes_an_interrupted_one() {
    let place = workplace();
    declare(&place, "users: {}");
    place.run(SETUP);
    declare(&place, "users: {app: {passwordFile: pw, read: [a]}}");
    // A run that cannot print ends after its first change.
    for _ in 0..3 {
        place.refusal(&format!("{APPLY} >/dev/full"), &["could not be written"]);
    }
    assert_eq!(place.run(APPLY), "Role user:app is granted to user app\n");
    place.ctl("get a --user app:one");
}

#[test]
fn simultaneous_runs_succeed() {
    let place = workplace();
    for keys in [
        "passwordFile: pw, read: [a]",
        "certificate: true, write: [a, b]",
        "passwordFile: pw",
    ] {
        let users = String::from_iter((0..5).map(|at| format!("  u{at}: {{{keys}}}\n")));
        declare(&place, &format!("users:\n{users}"));
        for output in place.attempt_all(&[SETUP; 3]) {
            assert!(output.status.success(), "{output:?}");
        }
        assert_eq!(place.run(APPLY), UNCHANGED);
    }
}

#[test]
fn a_run_that_locks_its_caller_out_finishes_first() {
    const PASSWORD: &str = "--user admin:one";
    for (uses_token, keys, password, is_root) in [
        (false, "passwordFile: new, roles: [root]", "two", true),
        (false, "passwordFile: new", "two", false),
        (false, "passwordFile: pw", "one", false),
        (true, "passwordFile: new", "two", false),
        (false, "certificate: true, roles: [root]", "one", true),
        (true, "certificate: true, roles: [root]", "one", true),
    ] {
        let place = workplace();
        let before = "{passwordFile: pw, roles: [root], read: [a]}";
        declare(
            &place,
            &format!("users: {{admin: {before}, app: {before}}}"),
        );
        place.run(&format!("echo two >etc/new; {SETUP}"));
        declare(
            &place,
            &format!("users: {{admin: {{{keys}}}, app: {{passwordFile: new}}}}"),
        );
        let login = json!({"name": "admin", "password": "one"});
        let login = two_users::call(place.address, "", "auth/authenticate", &login).unwrap();
        let token = format!("--auth-jwt-token={}", login["token"]);
        let caller = if uses_token { &token } else { PASSWORD };
        let apply = format!("quoinctl auth apply etc/users {caller}");
        if keys.contains("certificate") {
            place.refusal(&apply, &["as another user"]);
        } else {
            place.run(&apply);
            assert_eq!(place.run(APPLY), UNCHANGED);
        }
        // With a token, `app` may be the caller, too, so the refusal precedes its changes.
        if !(uses_token && keys.contains("certificate")) {
            place.refusal("quoinctl get a --user app:two", &["permission denied"]);
        }
        let roles = place.ctl(&format!("user get admin --user admin:{password}"));
        assert_eq!(roles.contains("root"), is_root, "{keys}");
    }
}

#[test]
fn a_byte_order_mark_sets_no_password_but_a_stored_one_keeps_working() {
    let place = workplace();
    let refuse = |script: &str| place.refusal(script, &["byte order mark"]);
    fs::write(place.dir.path().join("etc/bom"), "\u{feff}one\r\n").unwrap();
    let root_setup = "quoinctl auth setup --root-password-file etc/bom";
    declare(&place, "users: {app: {passwordFile: bom, read: [a]}}");
    refuse(&format!("{SETUP} --wait 1h"));
    refuse(root_setup);
    assert_eq!(place.ctl("role list; user list"), "");

    // Standard input loses its mark.
    place.ctl("user add app --interactive=false <etc/bom");
    place.ctl("auth setup --root-password-file password; user get app --user app:one");
    let status = place.ctl("auth status");
    refuse(APPLY);
    refuse(&format!("{root_setup} --user root:secret"));
    assert_eq!(place.ctl("auth status"), status, "it has the revision");

    place.ctl("auth disable --user root:secret");
    for name in ["app", "root"] {
        let change = json!({"name": name, "password": "\u{feff}one"});
        two_users::call(place.address, "", "auth/user/changepw", &change).unwrap();
    }
    place.ctl("auth enable");
    let said = place.run(&format!("{root_setup} --apply etc/users 2>&1"));
    assert_says(
        &said,
        &[
            "Warning: the password for root",
            "Warning: the password for app",
        ],
    );
    place.ctl("get a --user app --password-file etc/bom");
}
