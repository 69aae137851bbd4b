//! Passes the controlling terminal between quoinctl's process group and that of the command of `lock`.

use super::group::Group;
use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use rustix::process::{Pid, getpgrp};
use rustix::termios::{tcgetpgrp, tcsetpgrp};
use std::fs::File;

/// The controlling terminal, if there is one.
pub struct Terminal(Option<File>);

impl Terminal {
    pub fn open() -> Terminal {
        Terminal(File::open("/dev/tty").ok())
    }

    /// Puts a group in the foreground if quoinctl's is there; returns whether it has.
    pub fn give_to(&self, group: Group) -> bool {
        self.pass(getpgrp(), group.0)
    }

    /// Puts quoinctl's group in the foreground if this one is there; returns whether it has.
    pub fn take_from(&self, group: Group) -> bool {
        self.pass(group.0, getpgrp())
    }

    fn pass(&self, from: Pid, to: Pid) -> bool {
        let Some(terminal) = self.0.as_ref().filter(|it| tcgetpgrp(it) == Ok(from)) else {
            return false;
        };
        // In the background, the call would otherwise stop this process.
        let mask = SigSet::from(Signal::SIGTTOU).thread_swap_mask(SigmaskHow::SIG_BLOCK);
        let passed = tcsetpgrp(terminal, to);
        mask.and_then(|mask| mask.thread_set_mask())
            .expect("the masks are valid");
        passed.is_ok()
    }
}
