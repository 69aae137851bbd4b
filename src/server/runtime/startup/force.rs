//! Carries out `--force-new-cluster` on a store that has been recovered.

use super::member::OpenedMember;
use super::store::Store;
use crate::config::Config;
use crate::data_dir::{ended_histories, fence, forced};
use quoin_data::data_dir::directory::FORCED;
use quoin_data::data_dir::{DataDir, ids};
use quoin_data::start_error::StartError;
use quoin_etcd::ids::{DirectoryId, HistoryId, MemberId};
use quoin_replica::cluster::force::{self, NewHistory};
use quoin_state::apply::history_id;
use quoin_storage::disk::Disk;

impl Store {
    /// Forces a new cluster if that is due, and records whether the flag is used up. Returns `true` if that has
    /// to wait until the other servers have been asked.
    pub(super) fn force_if_due(
        &mut self,
        config: &Config,
        dir: &DataDir,
        disk: &dyn Disk,
        member: &OpenedMember,
    ) -> Result<bool, StartError> {
        // In a cluster that has grown again, a flag that was left set must never remove the new members.
        if member.cluster_file.get().members.len() <= 1 && forced::is_copied(dir, disk)? {
            member.cluster_file.update(|it| it.was_forced = false)?;
            disk.remove(FORCED)?;
        }
        let cluster_file = member.cluster_file.get();
        let history = self.history(config, member)?;
        let is_named = config
            .forced_history
            .is_none_or(|named| Some(named) == history);
        let is_asked = config.forces_new_cluster && is_named;
        if config.forces_new_cluster && !is_named && !cluster_file.is_forcing {
            crate::log_warn!(
                "--force-new-cluster-on has no effect, because it names a different history than \
                 this member has; remove it"
            );
        }
        if !member.cluster_file.has_had_others() {
            return self
                .force_alone(config, is_asked, dir, disk, member)
                .map(|()| false);
        }
        let is_due = is_asked && !cluster_file.was_forced;
        if cluster_file.is_forcing || is_due && !config.self_managing.is_enabled {
            return self
                .force(config, history, dir, disk, member)
                .map(|()| false);
        }
        if is_due {
            return Ok(true);
        }
        if is_asked && cluster_file.members.len() > 1 {
            crate::log_warn!(
                "--force-new-cluster has no effect, because it is used up; remove it. To \
                 force a new cluster again, start the member once without the flag, stop it, and \
                 start it with the flag (quoin explain 'The majority is lost')"
            );
        }
        let noted = member.cluster_file.update(|it| it.was_forced = is_asked);
        if cluster_file.was_forced && !config.forces_new_cluster && noted.is_ok() {
            crate::log_info!("--force-new-cluster acts again at the next start that has it");
        }
        Ok(false)
    }

    /// Returns the id of the history after the whole log, if the start may force a new one.
    fn history(
        &mut self,
        config: &Config,
        member: &OpenedMember,
    ) -> Result<Option<HistoryId>, StartError> {
        if !config.forces_new_cluster && !member.cluster_file.get().is_forcing {
            return Ok(None);
        }
        let stored = history_id(&self.machine.store_mut().begin())?;
        let logged = self.recovered.unapplied.history;
        Ok(logged.or(stored).or(member.lone_history()))
    }

    /// A server that has always run alone has nobody to remove. But operators use the flag after they have put
    /// back a copy of its data, so its history gets a new id, though not again if the flag stays.
    fn force_alone(
        &mut self,
        config: &Config,
        is_asked: bool,
        dir: &DataDir,
        disk: &dyn Disk,
        member: &OpenedMember,
    ) -> Result<(), StartError> {
        let was_forced = disk.list()?.iter().any(|name| name == FORCED);
        let own = MemberId(member.identity.member_id);
        if is_asked && !was_forced && self.member_ids(member) == [own] {
            let history = new_history(config)?;
            force::renew_history(&mut self.log, &mut self.recovered, own, history, [])?;
            fence::lift(disk)?;
            if config.forces_any_history() {
                forced::record(dir, disk)?;
            }
        } else if was_forced && !is_asked {
            disk.remove(FORCED)?;
        }
        // The flag must be used up when this member has grown into a cluster.
        let is_used_up = config.forces_any_history();
        member
            .cluster_file
            .update(|it| it.was_forced = is_used_up)?;
        Ok(())
    }

    /// Removes all other members, and ends the history `ended`. The data directory gets a new id first, so the
    /// others refuse it from then on, and the next start completes what a crash interrupts.
    fn force(
        &mut self,
        config: &Config,
        ended: Option<HistoryId>,
        dir: &DataDir,
        disk: &dyn Disk,
        member: &OpenedMember,
    ) -> Result<(), StartError> {
        let id = MemberId(member.identity.member_id);
        let member_ids = self.member_ids(member);
        let directory = Some(DirectoryId::from_random(ids::random()?));
        member.cluster_file.update(|cluster_file| {
            cluster_file.members.retain(|member| member.id == id);
            for own in &mut cluster_file.members {
                own.directory = directory;
                own.is_learner = false;
            }
            cluster_file.directory = directory;
            cluster_file.is_forcing = true;
            cluster_file.history_id = None;
            cluster_file.removed.clear();
        })?;
        let own = member.cluster_file.get().members.pop();
        let own = own.ok_or_else(|| {
            StartError::Storage("the member list does not include this member".into())
        })?;
        // After the next step, the store no longer says which history it had.
        if config.self_managing.is_enabled {
            ended_histories::add(disk, ended)?;
        }
        let history = new_history(config)?;
        force::remove_others(
            &mut self.log,
            &mut self.recovered,
            &own,
            member_ids,
            history,
        )?;
        fence::lift(disk)?;
        forced::record(dir, disk)?;
        let last = self.recovered.last_index;
        member.cluster_file.update(|cluster_file| {
            cluster_file.is_forcing = false;
            // A flag that names a history can never act again anyway.
            cluster_file.was_forced = config.forces_any_history();
            cluster_file.forced_at = last;
        })?;
        crate::log_warn!(
            "--force-new-cluster: this member has removed all others, and continues with its log up \
             to entry {last}; remove the flag and any --keep-history, and add new members with empty \
             data directories"
        );
        Ok(())
    }
}

fn new_history(config: &Config) -> Result<NewHistory, StartError> {
    Ok(NewHistory {
        id: HistoryId::from_random(ids::random()?),
        bumps: !config.keeps_history,
    })
}
