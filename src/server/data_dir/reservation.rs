//! The reservation of a server that manages itself and has no store, and how it becomes the identity of one.
//! `docs/reference/formats.md` describes the file.

use quoin_data::data_dir::directory::FORCED;
use quoin_data::data_dir::{Identity, ids};
use quoin_data::start_error::StartError;
use quoin_etcd::Member;
use quoin_etcd::ids::{ClusterId, DirectoryId};
use quoin_replica::cluster::cluster_file::{CLUSTER_FILE, CLUSTER_FILE_BYTES_MAX, ClusterFile};
use quoin_replica::cluster::self_managing::empty::{bootstrap_number, bootstrapped_cluster};
use quoin_replica::peer::server_status::ClusterView;
use quoin_storage::disk::Disk;

/// The name of the file.
pub const RESERVATION: &str = "ticket";

/// What a server without a store has committed itself to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reservation {
    /// The log id that the store will have.
    log_id: u64,
    /// The initial members of the only cluster that the server may bootstrap, in the order of its list.
    pub initial_members: Vec<Member>,
}

impl Reservation {
    /// Returns the stored reservation of the server with this name, or else a new one. A reservation is stored only
    /// with its initial members, so that copies of an empty volume do not share one.
    pub fn open(disk: &dyn Disk, name: &str) -> Result<Reservation, StartError> {
        let stored = disk.read_small(RESERVATION, CLUSTER_FILE_BYTES_MAX)?;
        // To lose a reservation is to lose an empty volume, which the others cope with.
        let stored = stored.and_then(|bytes| ClusterFile::decode(&bytes));
        let reservation = stored.map(|file| Reservation {
            log_id: file.log_id,
            initial_members: file.members,
        });
        match reservation.filter(|reservation| {
            reservation
                .initial_member()
                .is_some_and(|own| own.name == name)
        }) {
            Some(reservation) => Ok(reservation),
            None => Reservation::draw(disk),
        }
    }

    /// Returns a new reservation, in the place of the stored one.
    pub fn draw(disk: &dyn Disk) -> Result<Reservation, StartError> {
        Reservation::discard(disk)?;
        Ok(Reservation {
            log_id: ids::random()?,
            initial_members: Vec::new(),
        })
    }

    /// Returns the initial member that has this reservation.
    pub fn initial_member(&self) -> Option<&Member> {
        let mut initial_members = self.initial_members.iter();
        initial_members.find(|initial_member| initial_member.directory == Some(self.directory()))
    }

    /// Removes the stored reservation. Once a store has its number, no later one may get it.
    pub fn discard(disk: &dyn Disk) -> Result<(), StartError> {
        if disk.list()?.iter().any(|name| name == RESERVATION) {
            disk.remove(RESERVATION)?;
            disk.sync_dir()?;
        }
        Ok(())
    }

    /// Returns the id that the data directory will have.
    pub fn directory(&self) -> DirectoryId {
        DirectoryId::from_random(self.log_id)
    }

    /// Makes the reservation durable.
    pub fn store(&self, disk: &dyn Disk) -> Result<(), StartError> {
        let file = ClusterFile {
            log_id: self.log_id,
            members: self.initial_members.clone(),
            ..ClusterFile::default()
        };
        Ok(disk.write_small(RESERVATION, &file.encode())?)
    }

    /// Makes the data directory that of its initial member; returns the cluster. `is_forced` says that
    /// the server has `--force-new-cluster`, which must not act on the new store.
    pub fn found(&self, disk: &dyn Disk, is_forced: bool) -> Result<ClusterId, StartError> {
        let cluster =
            bootstrapped_cluster(&self.initial_members).expect("it has agreed to initial members");
        let own = self
            .initial_member()
            .expect("a server agrees only to initial members that include it")
            .id;
        let mut ids = Vec::from_iter(
            self.initial_members
                .iter()
                .map(|initial_member| initial_member.id),
        );
        ids.sort_unstable();
        let cluster_file = ClusterFile {
            // All initial members know each other's directories from their reservations.
            confirmed_by: ids.iter().copied().filter(|id| *id != own).collect(),
            was_forced: is_forced,
            ..ClusterFile::new(self.log_id, ids, self.initial_members.clone())
        };
        let identity = Identity {
            restored_state: bootstrap_number(&self.initial_members),
            ..self.identity(cluster, own.0)
        };
        redeem(disk, &cluster_file, &identity).map(|()| cluster)
    }

    /// Makes the data directory that of the member `id`, which a running cluster has added.
    pub fn join(
        &self,
        disk: &dyn Disk,
        id: u64,
        view: &ClusterView,
        is_forced: bool,
    ) -> Result<(), StartError> {
        let cluster_file = ClusterFile {
            history_id: view.history,
            was_forced: is_forced,
            ..ClusterFile::new(self.log_id, Vec::new(), view.roster.members.clone())
        };
        redeem(disk, &cluster_file, &self.identity(view.cluster, id))
    }

    fn identity(&self, cluster: ClusterId, member_id: u64) -> Identity {
        Identity {
            cluster_id: cluster.0,
            member_id,
            log_id: self.log_id,
            renewed_log_id: 0,
            restored_state: 0,
            initialized: false,
        }
    }
}

/// Writes the identity last: only then does the directory belong to a member. The next start discards the reservation.
fn redeem(
    disk: &dyn Disk,
    cluster_file: &ClusterFile,
    identity: &Identity,
) -> Result<(), StartError> {
    if cluster_file.members.len() > 1 {
        disk.write_small(CLUSTER_FILE, &cluster_file.encode())?;
    } else if cluster_file.was_forced {
        disk.write_small(FORCED, &[])?;
    }
    identity.write(disk)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_etcd::ids::MemberId;
    use quoin_storage::disk::sim::SimDisk;

    /// The log id 7, and the member 5, which has the name "a" and that directory.
    const GOLDEN: &[u8] = b"quoincls\x01\0\0\0\x0b\x9f\x65\x6a\x08\x07\
        \x2a\x14\x08\x05\x12\x01a\x1a\x0ahttp://a:1\xc8\x3e\x07";

    #[test]
    fn a_reservation_has_these_bytes() {
        let disk = SimDisk::new(1);
        disk.write_small(RESERVATION, GOLDEN).unwrap();
        let reservation = Reservation::open(&disk, "a").unwrap();
        assert_eq!(
            reservation.initial_member().map(|own| own.id),
            Some(MemberId(5))
        );
        reservation.store(&disk).unwrap();
        assert_eq!(disk.read_small(RESERVATION, 100).unwrap().unwrap(), GOLDEN);
    }
}
