//! Files, standard input and lists, as people, formatters and the shells of Windows write them.

use quoin_testkit::free_address;

use super::workplace::{Workplace, client_of};

/// Filters that change the form of a text, but not what it says.
const FORMS: [&str; 6] = [
    "cat",
    r"printf '\xef\xbb\xbf'; cat",
    r"sed 's/$/\r/'",
    r"cat; printf '\n \n\r\n'",
    r"printf '\xff\xfe'; sed 's/$/\r/' | iconv -f UTF-8 -t UTF-16LE",
    r"printf '\xfe\xff'; iconv -f UTF-8 -t UTF-16BE",
];

/// Forms that keep the meaning only of an export.
const EXPORT_FORMS: [&str; 5] = [
    "head -c -1",
    "echo; sed G",
    r"tr '\n' '\r'",
    r#"sed 's/[{,]/&\n  /g; s/}$/\n}/'"#,
    r#"printf '\xef\xbb\xbf{"keys":0}\n\xef\xbb\xbf'; cat"#,
];

#[test]
fn an_export_is_imported_in_every_form() {
    let place = Workplace::with_server("");
    let export = place.run(
        "{ quoinctl put a 'Ċ😊'; quoinctl put $'\\xff' $'1\\r\\n'; } >&2; quoinctl export | tee saved",
    );
    for form in FORMS.iter().chain(&EXPORT_FORMS) {
        for import in ["import $'\\xff'", "import - <$'\\xff'"] {
            let said = place.run(&format!(
                "({form}) <saved >$'\\xff'; quoinctl del '' --prefix; quoinctl {import}; quoinctl export"
            ));
            assert_eq!(said, format!("2\nimported 2 keys\n{export}"), "{form}");
        }
    }
    for (input, expected) in [
        ("gzip <saved", "line 1: "),
        ("iconv -f UTF-8 -t UTF-16LE saved", "line 1: "),
        ("iconv -f UTF-8 -t UTF-32 saved", "line 1: "),
        ("echo; head -c 9 saved", "line 2: "),
        (r#"printf '{"key":"\xe4","value":""}'"#, "not UTF-8"),
        (r#"echo '{"keys":"0"}'"#, "must be an integer"),
        ("echo '[]'", "an object such as"),
        (r#"echo '{"key":"a","value":1}'"#, "as strings"),
    ] {
        place.refusal(&format!("({input}) | quoinctl import -"), &[expected]);
    }
    for argument in ["-", "backup.jsonl"] {
        let said = place.run(&format!("quoinctl export {argument} 2>&1"));
        assert!(said.contains("is a prefix, not a file"), "{said}");
    }
}

#[test]
fn commands_are_read_in_every_form() {
    let place = Workplace::with_server("");
    place.run("quoinctl put start 'Ċ'");
    for form in FORMS {
        for (text, command, expected) in [
            (
                r#"val("start") = "Ċ"\n\nget start\n\n\n"#,
                "txn",
                "SUCCESS\n\nstart\nĊ\n",
            ),
            (
                r"# one\nput a Ċ\ntxn\n\nget a\n\n\n",
                "shell",
                "OK\nSUCCESS\n\na\nĊ\n",
            ),
        ] {
            let said = place.run(&format!("printf '{text}' | ({form}) | quoinctl {command}"));
            assert_eq!(said, expected, "{command}: {form}");
        }
        // The input stays open until the watch has ended, which its first event causes.
        let said = place.run(&format!(
            "rm -f ended
             (echo 'watch start --rev 0x1 -- false' | ({form}); until [ -e ended ]; do sleep 0.02; done) |
             (quoinctl watch -i || touch ended)"
        ));
        assert_eq!(said, "PUT\nstart\nĊ\n", "{form}");
    }
}

#[test]
fn the_client_library_uses_every_endpoint_of_a_list() {
    let place = Workplace::with_server("");
    let port = place.address.port();
    let list = format!("{}, :{port}\n", free_address());
    for endpoints in [vec![&*list], list.split(',').collect()] {
        let client = client_of(endpoints);
        client.ping().expect("the second endpoint answers");
    }
}

#[test]
fn a_number_that_may_be_decimal_or_octal_gets_a_warning() {
    let place = Workplace::with_server("");
    let get = |limit| place.ctl(&format!("get a --limit {limit}"));
    assert!(get("010").contains("010 is read as 8"));
    assert_eq!(get("007"), "");
}
