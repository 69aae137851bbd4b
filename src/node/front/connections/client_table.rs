//! Counts connections by client address. At the limit, a new connection replaces a connection of
//! the address that has the most.

use crate::requests::ids::ConnectionId;
use core::net::{IpAddr, Ipv6Addr};
use std::collections::{BTreeMap, BTreeSet};

/// The part of an address that identifies a client; `None` is a Unix socket of this machine.
type Address = Option<IpAddr>;

/// The network part of an IPv6 address; a client can choose the rest freely.
const NETWORK_BITS: u128 = !0 << 64;

/// The position of a connection among those of its address. [`ClientTable::busiest_address`] moves
/// the connections that it returns to the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientKey(Address, u64);

/// The connections by address.
#[derive(Debug, Default)]
pub struct ClientTable {
    connections: BTreeMap<ClientKey, ConnectionId>,
    counts: BTreeMap<Address, usize>,
    /// The addresses, sorted by their number of connections.
    ranks: BTreeSet<(usize, Address)>,
    next: u64,
}

impl ClientTable {
    /// Returns how many connections there are.
    pub fn len(&self) -> usize {
        self.connections.len()
    }

    /// Adds a connection from this address.
    pub fn add(&mut self, peer: Option<IpAddr>, id: ConnectionId) -> ClientKey {
        let address = peer.map(client_network);
        self.next += 1;
        let client_key = ClientKey(address, self.next);
        self.connections.insert(client_key, id);
        self.count(address, 1);
        client_key
    }

    /// Removes a connection, if it is still there.
    pub fn remove(&mut self, client_key: ClientKey) {
        if self.connections.remove(&client_key).is_some() {
            self.count(client_key.0, -1);
        }
    }

    fn count(&mut self, address: Address, more: isize) {
        let count = self.counts.entry(address).or_default();
        let before = *count;
        let now = before.checked_add_signed(more);
        let now = now.expect("a connection is removed once");
        *count = now;
        if now == 0 {
            self.counts.remove(&address);
        }
        self.ranks.remove(&(before, address));
        if now > 0 {
            self.ranks.insert((now, address));
        }
    }

    /// Returns up to `count` connections of the address that has the most; the next call returns
    /// others. Also returns whether that address has more connections than the new client's address
    /// will have.
    pub fn busiest_address(
        &mut self,
        newcomer: Option<IpAddr>,
        count: usize,
    ) -> (Vec<(ClientKey, ConnectionId)>, bool) {
        let Some((most, address)) = self.ranks.last().copied() else {
            return (Vec::new(), false);
        };
        let own = self.counts.get(&newcomer.map(client_network)).copied();
        let all = ClientKey(address, 0)..=ClientKey(address, u64::MAX);
        let first: Vec<_> = self.connections.range(all).take(count).collect();
        let first: Vec<_> = first.into_iter().map(|(at, id)| (*at, *id)).collect();
        let moved = first.into_iter().map(|(client_key, id)| {
            self.connections.remove(&client_key);
            self.next += 1;
            let client_key = ClientKey(address, self.next);
            self.connections.insert(client_key, id);
            (client_key, id)
        });
        (moved.collect(), most > own.unwrap_or(0) + 1)
    }
}

/// Returns the part of an address that distinguishes clients: one IPv6 client controls its whole
/// network.
pub fn client_network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & NETWORK_BITS).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(slot: usize) -> ConnectionId {
        ConnectionId::new(slot, 1)
    }

    #[test]
    fn the_address_with_the_most_connections_is_looked_at_first() {
        let mut client_table = ClientTable::default();
        let one: IpAddr = "10.0.0.1".parse().unwrap();
        let networked = |host: u16| Some(IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, host]));
        client_table.add(Some(one), id(0));
        client_table.add(None, id(1));
        let places: Vec<_> = (2..6_u16)
            .map(|at| client_table.add(networked(at), id(at.into())))
            .collect();
        assert_eq!(client_table.len(), 6);
        let ids = |found: &[(ClientKey, ConnectionId)]| -> Vec<_> {
            found.iter().map(|(_, id)| id.slot()).collect()
        };
        let (found, more) = client_table.busiest_address(Some(one), 3);
        assert_eq!((ids(&found), more), (vec![2, 3, 4], true));
        let (found, more) = client_table.busiest_address(networked(99), 3);
        assert_eq!((ids(&found), more), (vec![5, 2, 3], false));
        // This connection has moved, so nothing is removed at its old position.
        client_table.remove(places[0]);
        assert_eq!(client_table.len(), 6);
        for (client_key, _) in found {
            client_table.remove(client_key);
        }
        assert_eq!(client_table.len(), 3);
        let (found, more) = client_table.busiest_address(None, 9);
        assert_eq!((found.len(), more), (1, false));
    }
}
