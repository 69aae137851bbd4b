//! The servers that have recently requested this one's status. A server whose list is as old as its
//! volume learns of the others only that way.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quoin_etcd::Member;
use quoin_state::limits::MEMBERS_MAX;
use quoin_transport::sync::lock;
use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// A server restarts when a peer shows that it must not serve. The next process finds the recent peers
/// in this variable of its environment, or it would serve until their next request. The value has the
/// record of each member in base64, with commas between them; the number in the name is the version of
/// that format.
pub const RECENT_PEERS_VARIABLE: &str = "QUOIN_ASKERS_1";

/// Longer records are not passed on, because the kernel limits the length of a variable.
const RECORD_BYTES_MAX: usize = 2 << 10;

pub struct RecentPeers {
    /// Each with the time of its last request; the newest first.
    known: Mutex<VecDeque<(Member, Instant)>>,
    kept: Duration,
}

impl RecentPeers {
    /// Begins with the peers that the previous process knew. Each is remembered for `kept` after its
    /// last request.
    pub fn inherited(kept: Duration) -> RecentPeers {
        RecentPeers::decode(
            &std::env::var(RECENT_PEERS_VARIABLE).unwrap_or_default(),
            kept,
        )
    }

    fn decode(text: &str, kept: Duration) -> RecentPeers {
        let recent_peers = RecentPeers {
            known: Mutex::default(),
            kept,
        };
        let texts = text.split_terminator(',').rev();
        for record in texts.filter_map(|text| STANDARD.decode(text).ok()) {
            if let Ok(server) = Member::decode(&record) {
                recent_peers.add(&server);
            }
        }
        recent_peers
    }

    /// Returns the value for [`RECENT_PEERS_VARIABLE`].
    pub fn encode(&self) -> String {
        let records = self.recent().into_iter().map(|server| server.encode());
        let records = records.filter(|record| record.len() <= RECORD_BYTES_MAX);
        Vec::from_iter(records.map(|record| STANDARD.encode(record))).join(",")
    }

    /// Notes a request of this server.
    pub fn add(&self, server: &Member) {
        let mut known = lock(&self.known);
        known.retain(|(known, _)| !known.shares_url(server));
        known.truncate(MEMBERS_MAX);
        known.push_front((server.clone(), Instant::now()));
    }

    /// Returns the servers that have asked recently.
    pub fn recent(&self) -> Vec<Member> {
        let mut known = lock(&self.known);
        known.retain(|(_, at)| at.elapsed() < self.kept);
        known.iter().map(|(server, _)| server.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_process_knows_the_same_peers() {
        let server = |name: &str| Member {
            name: name.to_owned(),
            peer_urls: vec![format!("http://{name}:1")],
            ..Member::default()
        };
        let recent_peers = RecentPeers::decode("", Duration::MAX);
        for name in ["a", &"long".repeat(1_000), "b", "a"] {
            recent_peers.add(&server(name));
        }
        let text = recent_peers.encode() + ",not base64";
        let inherited = RecentPeers::decode(&text, Duration::MAX).recent();
        assert_eq!(inherited, [server("a"), server("b")]);
        assert_eq!(RecentPeers::decode(&text, Duration::ZERO).recent(), []);
    }
}
