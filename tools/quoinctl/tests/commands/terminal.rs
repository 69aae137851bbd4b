//! Runs a program in a terminal of its own, and checks that users' text cannot control it.

use super::workplace::Workplace;
use quoin_testkit::PATIENCE;
use rustix::pty::{OpenptFlags, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, tcgetattr};
use std::fs::File;
use std::io::{Read as _, Write as _};

use std::process::{Child, Stdio};

/// The user's end of a terminal, and the program at the other end.
pub struct Terminal {
    user: File,
    program: Child,
    shown: Vec<u8>,
}

impl Terminal {
    /// Starts a script, which may take [`PATIENCE`]. The workplace is its home directory.
    pub fn start(place: &Workplace, script: &str) -> Terminal {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let user = openpt(flags).expect("the system has terminals");
        unlockpt(&user).expect("it is ours");
        let path = ptsname(&user, Vec::new()).expect("it has a name");
        // This process keeps no copy of the program's end. Otherwise a read would block after the
        // program has ended, instead of failing.
        let end = || {
            let path = path.to_str().expect("plain text");
            Stdio::from(
                File::options()
                    .read(true)
                    .write(true)
                    .open(path)
                    .expect("it is unlocked"),
            )
        };
        // `setsid` makes the new terminal the controlling one, which turns Ctrl-C into a signal.
        let wrapper = format!("timeout {} setsid --ctty --wait", PATIENCE.as_secs());
        let program = place
            .shell(&wrapper, script)
            .env("TERM", "xterm")
            .env("HOME", place.dir.path())
            .stdin(end())
            .stdout(end())
            .stderr(end())
            .spawn()
            .expect("util-linux and coreutils are installed");
        Terminal {
            user: user.into(),
            program,
            shown: Vec::new(),
        }
    }

    pub fn type_in(&mut self, text: &str) {
        self.user
            .write_all(text.as_bytes())
            .expect("the program reads");
    }

    /// Reads until the next occurrence of a text.
    #[track_caller]
    pub fn wait_for(&mut self, text: &str) {
        let (start, mut byte) = (self.shown.len(), [0]);
        while !self.shown[start..].ends_with(text.as_bytes()) {
            let read = self.user.read_exact(&mut byte);
            assert!(read.is_ok(), "'{text}' does not appear: {}", self.shown());
            self.shown.extend(byte);
        }
    }

    /// Waits for the end of the program, and returns its exit code.
    pub fn finish(&mut self) -> Option<i32> {
        // The read ends with an error when the program has closed its end.
        let _ = self.user.read_to_end(&mut self.shown);
        self.program.wait().expect("it ends").code()
    }

    /// Returns all that has been read.
    pub fn shown(&self) -> String {
        String::from_utf8_lossy(&self.shown).into_owned()
    }

    /// Whether the terminal shows what is typed.
    pub fn has_echo(&self) -> bool {
        let settings = tcgetattr(&self.user).expect("it is a terminal");
        settings.local_modes.contains(LocalModes::ECHO)
    }
}

/// Sets the variable `t` to a text with controls of each kind: C0, DEL, C1 and bidirectional.
const CONTROLS: &str = r"t=$'\e[31m\a\r\b\x7f\xc2\x9b\xe2\x80\xae\xe2\x81\xa6\xc3\xa4'";
/// How a terminal shows that text.
const ESCAPED: &str = r"\x1b[31m\x07\r\x08\u007f\u009b\u202e\u2066ä";

/// Runs a script in a terminal, in which `$q` is quoinctl. Returns what the terminal has received.
fn show(place: &Workplace, script: &str) -> Vec<u8> {
    let script = format!("set +e; q=quoinctl; {CONTROLS}; {script}");
    let mut terminal = Terminal::start(place, &script);
    terminal.finish();
    terminal.shown
}

/// Returns the text, after a check that it has no control but line breaks and tabs.
#[track_caller]
fn plain(shown: &[u8], what: &str) -> String {
    let text = String::from_utf8(shown.to_vec()).expect(what);
    let text = text.replace("\r\n", "\n");
    let controls =
        |c: char| c.is_control() && !"\n\t".contains(c) || "\u{202e}\u{2066}".contains(c);
    assert!(!text.contains(controls), "{what}: {text:?}");
    text
}

#[test]
fn a_terminal_shows_the_text_of_users_as_text() {
    let place = Workplace::with_server("");
    let prepared = show(
        &place,
        r#"$q put "k$t" "$t"$'\xff\n\tend' --ttl 1h; $q put $'two\nlines' v
           $q user add "u$t" --no-password; $q user add $'x\nroot' --no-password; $q role add "r$t"
           $q user grant-role "u$t" "r$t"; $q role grant-permission "r$t" read "k$t""#,
    );
    assert!(plain(&prepared, "changes").contains(ESCAPED));
    let pair = format!("k{ESCAPED}\n{ESCAPED}\\xff\n\tend\n");
    for (command, expected) in [
        ("$q get k --prefix", &pair[..]),
        ("$q get two --prefix", "two\\nlines\nv\n"),
        ("$q get k --prefix -w fields", r"\u202e"),
        ("$q get k --prefix -w protobuf", ESCAPED),
        ("$q watch k --prefix --rev 1 -- false", &pair),
        (r#"$q history "k$t""#, "[31m"),
        ("$q du -w fields", r"\u202e"),
        (
            "$q lease timetolive --keys $($q lease list | tail -1)",
            ESCAPED,
        ),
        ("$q user list", "x\\nroot\n"),
        (r#"$q user get "u$t" --detail"#, ESCAPED),
        ("echo 'role list' | $q shell", ESCAPED),
        // Errors: of a command, of the command line, and from the library's log.
        (r#"echo "k$t" | $q txn >/dev/null"#, ESCAPED),
        (r#"$q get k --limit "$t""#, "invalid value"),
        (
            r#"$q ping --debug --endpoints "unix://$t" --command-timeout 200ms"#,
            ESCAPED,
        ),
    ] {
        let text = plain(&show(&place, command), command);
        assert!(text.contains(expected), "{command}: {text}");
    }
    let json = |text: &str| serde_json::from_str::<serde_json::Value>(text).expect(text);
    let piped = place.ctl("user list -w json");
    let shown = plain(&show(&place, "$q user list -w json"), "JSON");
    assert_eq!(json(&shown), json(&piped));

    // A pipe gets the bytes, even if the other output is a terminal.
    let piped = r#"$q get k --prefix | cmp - <(printf 'k%s\n%s\xff\n\tend\n' "$t" "$t") && echo same
        $q get two --prefix | wc -l; echo "$t" | $q txn 2>&1 | grep -cF "$t""#;
    assert_eq!(plain(&show(&place, piped), "pipes"), "same\n3\n1\n");
    assert!(show(&place, "$q top --reports 1 --interval 1").starts_with(b"\x1b[H\x1b[J"));
}

#[test]
fn the_shell_completes_no_key_with_a_control() {
    let place = Workplace::with_server("");
    for key in ["k\u{202e}a", "k\u{1b}b", "kept"] {
        place.ctl(&format!("put {key} found"));
    }
    let mut terminal = Terminal::start(&place, "exec quoinctl shell");
    terminal.wait_for("\x1b[1mquoin> ");
    terminal.type_in("get k\t\r");
    terminal.wait_for("kept\r\nfound");
    terminal.wait_for("quoin> ");
    terminal.type_in("exit\r");
    assert_eq!(terminal.finish(), Some(0), "{}", terminal.shown());
}

#[test]
fn names_control_neither_the_log_nor_a_table() {
    for format in ["console", "json"] {
        let mut place = Workplace::with_endpoint();
        place.exports += &format!("; {CONTROLS}");
        place.serve(&format!(
            r#"quoin --name "$t" --data-dir "$t"$'\nforged\xe2\x80\xa8' --log-format {format} \
               --listen-client-urls http://$a --warning-apply-duration 1ns"#
        ));
        place.wait_for(r#"quoinctl put "slow$t" v"#, "OK");
        place.wait_for_logs("forged", 1);
        let log = plain(place.processes[0].log().as_bytes(), format);
        assert!(
            !log.contains("\nforged") && !log.contains(['\u{2028}', char::REPLACEMENT_CHARACTER]),
            "{log}"
        );
        let is_json = |line| serde_json::from_str::<serde_json::Value>(line).is_ok();
        assert!(format == "console" || log.lines().all(is_json), "{log}");

        let mut terminal = Terminal::start(&place, "quoinctl member list -w table");
        assert_eq!(terminal.finish(), Some(0), "{}", terminal.shown());
        let table = plain(&terminal.shown, "the table");
        let mut widths = table.lines().map(|line| line.chars().count());
        let first = widths.next();
        assert!(widths.all(|width| Some(width) == first), "{table}");
        assert!(table.contains(ESCAPED), "{table}");
    }
}
