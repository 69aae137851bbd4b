//! Replaces the credentials when their files change.

use super::context::TlsContext;
use crate::config::Side;
use std::thread;
use std::time::Duration;

/// How often the files are examined. They are read when they have not changed for this long,
/// because a file that is cut off between two CAs looks complete.
const INTERVAL: Duration = Duration::from_millis(500);

/// Watches the files of one side, for the life of the process.
pub fn watch_files(context: &TlsContext) {
    let whom = match context.side {
        Side::Clients => "clients",
        Side::Peers => "members",
    };
    let mut used = context.first_stamps.clone();
    let mut seen = used.clone();
    let mut last_error = None;
    loop {
        thread::sleep(INTERVAL);
        let before = std::mem::replace(&mut seen, context.stamps());
        if seen != before {
            last_error = None;
        }
        if seen != before || seen == used {
            continue;
        }
        match context.read() {
            // The files have changed again while they were read.
            _ if context.stamps() != seen => {}
            Ok(credentials) => {
                used.clone_from(&seen);
                let closed = context.replace(credentials);
                crate::log_info!(
                    "reloaded the certificates for {whom}; this closes {closed} open connections"
                );
            }
            // The files are tried again, because a lack of file descriptors passes by itself.
            Err(error) if last_error.as_ref() == Some(&error) => {}
            Err(error) => {
                crate::log_warn!(
                    "the server keeps its previous certificates for {whom}, because {error} \
                     (quoin explain 'The certificates cannot be used')"
                );
                last_error = Some(error);
            }
        }
    }
}
