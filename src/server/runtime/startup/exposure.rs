//! Warns if other machines can reach the keys without proving who they are.

use crate::config::Config;
use crate::runtime::network::listen::{Listener, ListenerKind};
use crate::runtime::peers::has_users;
use quoin_storage::tree::TreeHandle;

/// The addresses that only users protect, and the store that says whether there are any.
pub struct Exposure {
    addresses: Vec<String>,
    tree: TreeHandle,
}

impl Exposure {
    /// Finds the listeners that serve keys beyond loopback to clients without a certificate.
    pub fn new(config: &Config, listeners: &[Listener], tree: TreeHandle) -> Exposure {
        let has_authorities = config.tls.clients.trusted_ca_file.is_some();
        let exposed = listeners.iter().filter(|listener| {
            let is_only_tls = listener.tls.as_ref().is_some_and(|tls| !tls.allows_plain);
            // A Unix socket has no such address.
            let address = listener.socket.local_addr();
            address.is_ok_and(|address| !address.ip().is_loopback())
                && listener.listener_kind != ListenerKind::Metrics
                && !(is_only_tls && has_authorities)
        });
        let addresses = exposed.map(|listener| listener.address.clone()).collect();
        Exposure { addresses, tree }
    }

    /// Logs the warning if it is due. The log must have been applied, because it may enable
    /// authentication.
    pub fn warn(&self) {
        let is_open = |reader| has_users(&reader) == Some(false);
        if !self.addresses.is_empty() && self.tree.reader().is_some_and(is_open) {
            crate::log_warn!(
                "anyone who can connect to {} can read and change every key: enable authentication, \
                 or require certificates of clients (quoin explain 'The server is open to everyone')",
                self.addresses.join(" or ")
            );
        }
    }
}
