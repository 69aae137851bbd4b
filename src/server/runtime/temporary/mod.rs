//! The life of a server with `--temporary`: it creates its `directory`, prints its URL, and stops when
//! its parent process ends.

mod directory;

use self::directory::TemporaryDirectory;
use crate::config::{Config, Url};
use crate::runtime::channels::messages::LifecycleEvent;
use crate::runtime::channels::queue::Sender;
use crate::runtime::machine::chores;
use quoin_data::start_error::StartError;
use std::io::Write as _;
use std::ops::ControlFlow;
use std::os::unix::process::parent_id;
use std::time::Duration;

/// The pause between two checks of the parent process.
const PARENT_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// What only a temporary server has. Dropping it deletes the data.
pub struct TemporaryServer {
    parent: u32,
    _directory: TemporaryDirectory,
}

impl TemporaryServer {
    /// Creates the directory, and makes it the data directory of `config`.
    pub fn create(config: &mut Config) -> Result<TemporaryServer, StartError> {
        let parent = parent_id();
        let base = std::env::temp_dir();
        let directory = TemporaryDirectory::create(&base).map_err(|error| {
            StartError::Flags(format!(
                "--temporary cannot create a directory in '{}': {error}; set TMPDIR to another one",
                base.display()
            ))
        })?;
        config.data_dir = directory.data_dir();
        // No store is expected anywhere else.
        (config.ignored_data_dir, config.unmerged_data_dir) = (None, None);
        crate::log_warn!(
            "this server is temporary: ALL ITS DATA IS DELETED when it or its parent process \
             ({parent}) ends; the data directory is {}",
            config.data_dir.display()
        );
        Ok(TemporaryServer {
            parent,
            _directory: directory,
        })
    }

    /// Makes the server stop when the parent process has ended.
    ///
    /// `PR_SET_PDEATHSIG` would stop it as soon as the *thread* that has started it ends, as the threads
    /// of test runners do. The parent's id changes only when the whole process ends, and unlike a pidfd,
    /// it is available in every sandbox.
    pub fn watch_parent(&self, events: Sender<LifecycleEvent>) -> Result<(), StartError> {
        let parent = self.parent;
        chores::repeat(PARENT_CHECK_INTERVAL, move || {
            if parent_id() == parent {
                return ControlFlow::Continue(());
            }
            crate::log_info!("the parent process has ended: stopping");
            events.send_waiting(LifecycleEvent::Orphaned);
            ControlFlow::Break(())
        })
    }
}

/// Prints the URL, or else stops the server. A parent that ends before the server has read its id is
/// noticed only here, by its closed pipe.
pub fn print_url(url: &Url, events: &Sender<LifecycleEvent>) {
    if let Err(error) = writeln!(std::io::stdout(), "{url}") {
        crate::log_error!("the URL cannot be written to standard output ({error}): stopping");
        events.send(LifecycleEvent::Orphaned);
    }
}
