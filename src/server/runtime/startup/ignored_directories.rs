//! Refuses to start without the data that lies where an ignored flag or variable says.

use crate::config::{Config, IgnoredDirectory};
use crate::data_dir::adoption;
use quoin_data::data_dir::directory::is_segment;
use quoin_data::data_dir::layout::{self, MEMBER};
use quoin_data::data_dir::paths;
use quoin_data::start_error::StartError;
use std::path::Path;

/// Checks the directories that the configuration file overrides.
pub fn check(config: &Config) -> Result<(), StartError> {
    let data_dir = &config.data_dir;
    if let Some(ignored) = &config.ignored_data_dir
        && holds_store(&ignored.path)
        && !holds_store(data_dir)
    {
        return Err(refusal(ignored, "a store", data_dir, "data-dir"));
    }
    if let Some(ignored) = &config.unplaced_data_dir
        && !holds_store(data_dir)
    {
        // In a container, the default directory lies outside the volume.
        return Err(StartError::Flags(format!(
            "the configuration file overrides {ignored}, but has no data-dir, so a new store would be created \
             in '{}'; set data-dir in the file",
            data_dir.display()
        )));
    }
    let member = data_dir.join(MEMBER);
    let used = match &config.wal_dir {
        Some(wal_dir) => vec![wal_dir.clone()],
        // The places of today's log, of etcd's, and of that of releases up to 0.2.0.
        None => vec![member.clone(), member.join("wal"), data_dir.clone()],
    };
    if let Some(ignored) = &config.ignored_wal_dir
        && holds_log(&ignored.path)
        && !used.iter().any(|dir| holds_log(dir))
    {
        return Err(refusal(ignored, "a WAL", &used[0], "wal-dir"));
    }
    Ok(())
}

/// Returns whether a data directory holds a store of quoin or of etcd.
pub fn holds_store(dir: &Path) -> bool {
    layout::has_store(dir) || adoption::is_pending(dir)
}

/// Returns whether a directory holds a log of quoin or of etcd.
fn holds_log(dir: &Path) -> bool {
    let is_log = |name: &String| is_segment(name) || name.ends_with(".wal") && name.contains('-');
    paths::names(dir).is_ok_and(|names| names.iter().any(is_log))
}

fn refusal(ignored: &IgnoredDirectory, what: &str, used: &Path, key: &str) -> StartError {
    let setting = &ignored.setting;
    StartError::Flags(format!(
        "{setting} selects '{}', which holds {what}, but the configuration file overrides all flags \
         and variables, and selects '{}', which holds none; set {key} in the file, or remove {setting}",
        ignored.path.display(),
        used.display()
    ))
}
