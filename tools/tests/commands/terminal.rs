//! Runs a program in a terminal of its own.

use rustix::pty::{OpenptFlags, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, tcgetattr};
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// The user's end of a terminal, and the program at the other end.
pub struct Terminal {
    user: File,
    program: Child,
    shown: Vec<u8>,
}

impl Terminal {
    /// Starts a program for the server at `address`, with this home directory.
    pub fn start(program: &Path, arguments: &[&str], (address, home): (&str, &Path)) -> Terminal {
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
        let program = Command::new("timeout")
            .args(["60", "setsid", "--ctty", "--wait"])
            .arg(program)
            .args(arguments)
            .envs([("ETCDCTL_ENDPOINTS", address), ("TERM", "xterm")])
            .env("HOME", home)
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
