//! Decides whether a store that was set aside may be deleted.

use crate::consensus::lineage::LogSummary;
use crate::peer::server_status::ClusterView;
use quoin_etcd::ids::HistoryId;
use quoin_etcd::pb::{put_element, put_u64, read_fields};

/// The entries of a store that was set aside, which the cluster must have before it is deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptEntries {
    /// Their history.
    pub history: HistoryId,
    /// The log up to the last of them.
    pub log: LogSummary,
}

impl KeptEntries {
    /// Returns whether a store provably has all these entries. A store of another history never
    /// counts, not even one that `--force-new-cluster` has made from this history. The old store
    /// may hold acknowledged writes that it does not know to be committed, and the recovery may
    /// have lost them.
    pub fn are_in(&self, view: &ClusterView) -> bool {
        view.history == Some(self.history)
            && view.log.as_ref().is_some_and(|log| log.contains(&self.log))
    }

    /// Returns them as a protobuf message.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_u64(&mut out, 1, self.history.get());
        put_element(&mut out, 2, &self.log.encode());
        out
    }

    /// Decodes the result of [`KeptEntries::encode`].
    pub fn decode(message: &[u8]) -> Option<KeptEntries> {
        let (mut history, mut log) = (None, None);
        read_fields(message, |field, value| {
            match field {
                1 => history = HistoryId::decode(value.number()?),
                2 => log = LogSummary::decode(value.bytes()?),
                _ => return None,
            }
            Some(())
        })?;
        Some(KeptEntries {
            history: history?,
            log: log?,
        })
    }
}
