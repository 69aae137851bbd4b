//! Counts the calls of etcd's API, for the metrics.

use quoin_etcd::{Code, Method};
use quoin_node_base::counters::{Counter, DurationHistogram};

/// The calls that one front has served. Only its thread writes these counters.
#[derive(Debug)]
pub struct CallCounters {
    methods: Vec<MethodMetrics>,
    /// Bytes of the messages of gRPC requests.
    pub received_bytes: Counter,
    /// Bytes of the messages of gRPC responses.
    pub sent_bytes: Counter,
    /// Calls by the version of etcd's client, and by whether they are streams.
    pub clients: [[Counter; 2]; CLIENT_VERSIONS.len()],
}

impl Default for CallCounters {
    fn default() -> CallCounters {
        CallCounters {
            methods: Method::ALL
                .iter()
                .map(|_| MethodMetrics::default())
                .collect(),
            received_bytes: Counter::default(),
            sent_bytes: Counter::default(),
            clients: Default::default(),
        }
    }
}

impl CallCounters {
    /// Returns the counters of a method.
    pub fn of(&self, method: Method) -> &MethodMetrics {
        // The index is in bounds, because there is an entry for each of `Method::ALL`, which contains every method.
        &self.methods[method as usize]
    }

    /// Counts a call that has begun. `version` is the result of [`client_version_index`].
    pub fn record_start(&self, method: Method, version: usize) {
        self.of(method).started.add(1);
        let is_stream = method.is_stream() || method.server_streaming();
        self.clients[version][usize::from(is_stream)].add(1);
    }
}

/// The number of status codes with which a call can end.
const CODES: usize = Code::ALL.len();

/// The counters of one method.
#[derive(Debug, Default)]
pub struct MethodMetrics {
    /// Calls that have begun.
    pub started: Counter,
    /// Calls that have ended, by code.
    pub handled: [Counter; CODES],
    /// Messages received from clients.
    pub received: Counter,
    /// Messages sent to clients.
    pub sent: Counter,
    /// The durations of the successful calls, and of the others.
    pub durations: [DurationHistogram; 2],
}

impl MethodMetrics {
    /// Counts a call that has ended.
    pub fn record_end(&self, code: Code, took_ns: u64) {
        self.handled[code as usize].add(1);
        self.durations[usize::from(code != Code::Ok)].record(took_ns);
    }
}

/// The client versions that are counted separately. The first entry stands for clients that send no
/// version or another one.
pub const CLIENT_VERSIONS: [&str; 10] = [
    "unknown", "3.0", "3.1", "3.2", "3.3", "3.4", "3.5", "3.6", "3.7", "3.8",
];

/// Returns the index in [`CLIENT_VERSIONS`] of the version that a client sends.
pub fn client_version_index(version: Option<&[u8]>) -> usize {
    // This runs for every call, so it does not search the list.
    match version {
        Some([b'3', b'.', minor @ b'0'..=b'8']) => 1 + usize::from(minor - b'0'),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_known_by_their_versions() {
        let name = |version| CLIENT_VERSIONS[client_version_index(version)];
        for version in &CLIENT_VERSIONS[1..] {
            assert_eq!(name(Some(version.as_bytes())), *version);
        }
        for other in [&b"3.9"[..], b"3.70", b"3", b"", b"unknown"] {
            assert_eq!(name(Some(other)), "unknown");
        }
        assert_eq!(name(None), "unknown");
    }

    #[test]
    fn every_method_has_a_place() {
        let counters = CallCounters::default();
        for method in Method::ALL {
            counters.of(method).started.add(1);
        }
        assert!(
            counters
                .methods
                .iter()
                .all(|calls| calls.started.get() == 1)
        );
    }
}
