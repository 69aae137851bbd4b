//! The settings of a member that manages itself, and its member list.

use super::error::FlagError;
use super::members::{check_members, check_own_entry, parse_members};
use super::settings::{ClusterMember, Config};
use super::yaml::read_file;
use quoin_etcd::cluster::list_in_file;

/// Refuses flags that need `--initial-cluster-state=auto` without it, and those that contradict it.
pub fn check(config: &Config) -> Result<(), FlagError> {
    let settings = &config.self_managing;
    let has_file = settings.list_file.is_some();
    let has_archive = !settings.archive.is_empty();
    let refusal = if settings.restores && !has_archive {
        "--bootstrap-restore needs --bootstrap-archive"
    } else if !settings.is_enabled {
        if !has_file && !has_archive {
            return Ok(());
        }
        "--initial-cluster-file and --bootstrap-archive need --initial-cluster-state=auto"
    } else if config.discovery.is_some() || has_file != config.cluster.is_empty() {
        "--initial-cluster-state=auto needs the list of members in either --initial-cluster or \
         --initial-cluster-file, and works without discovery"
    } else if config.bootstraps_with_majority {
        "--bootstrap-with-majority contradicts --initial-cluster-state=auto, which bootstraps a \
         cluster only when all listed servers respond"
    } else {
        return Ok(());
    };
    Err(FlagError(refusal.to_owned()))
}

/// Reads the value of `--force-new-cluster-on`, which is `NAME` or `NAME@HISTORY`, and checks that
/// `--keep-history` has a purpose.
pub fn read_survivor(config: &mut Config, survivor: &str) -> Result<(), FlagError> {
    let rest = survivor.strip_prefix(config.name.as_str());
    if let Some(history) = rest.and_then(|rest| rest.strip_prefix('@')) {
        if config.forces_new_cluster {
            return Err(FlagError(
                "--force-new-cluster contradicts --force-new-cluster-on with a history".to_owned(),
            ));
        }
        let wrong = |why| FlagError(format!("--force-new-cluster-on: {why}"));
        config.forced_history = Some(history.parse().map_err(wrong)?);
    }
    config.forces_new_cluster |= rest == Some("") || config.forced_history.is_some();
    // Members share one command line, so the survivor may be another one.
    let may_bump =
        config.forces_new_cluster || !survivor.is_empty() || config.self_managing.restores;
    if config.keeps_history && !may_bump {
        return Err(FlagError(
            "--keep-history needs --force-new-cluster, --force-new-cluster-on or --bootstrap-restore; \
             for a backup, pass it to 'quoinctl snapshot restore'"
                .to_owned(),
        ));
    }
    Ok(())
}

impl Config {
    /// Returns whether this member is to force a new cluster, whichever history its store has.
    pub fn forces_any_history(&self) -> bool {
        self.forces_new_cluster && self.forced_history.is_none()
    }

    /// Returns the operator's member list as it is now.
    pub fn current_list(&self) -> Result<Vec<ClusterMember>, FlagError> {
        let Some(path) = &self.self_managing.list_file else {
            return Ok(self.cluster.clone());
        };
        self.read_list(path)
            .map_err(|why| FlagError(format!("--initial-cluster-file {path}: {why}")))
    }

    fn read_list(&self, path: &str) -> Result<Vec<ClusterMember>, FlagError> {
        let text = read_file(path).map_err(|error| FlagError(error.to_string()))?;
        let members = parse_members(&list_in_file(&text), &self.name)?;
        if members.is_empty() {
            return Err(FlagError("it lists no members".to_owned()));
        }
        check_members(&members, self)?;
        Ok(members)
    }

    /// Checks that a list has this member at its own URLs, as that of an initial member must.
    pub fn check_listed(&self, members: &[ClusterMember]) -> Result<(), FlagError> {
        check_own_entry(members, self)
    }
}
