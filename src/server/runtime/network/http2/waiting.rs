//! The streams of a connection that wait before the front: for the connection's turn, or because it is at a limit.
//!
//! Every stream is taken from the codec as soon as it arrives. So a renewal is found behind thousands of calls, and a
//! call that is cancelled while it waits leaves nothing behind.

use quoin_etcd::Method;
use std::collections::BTreeMap;

/// What waits. Each lane gets the same part of a turn, in this order, so a flood in one starves no other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    Renewals,
    /// The messages of watch streams.
    Messages,
    /// Requests that are not gRPC, whose responses are made in the turns of their connection.
    Responses,
    Calls,
}

impl Lane {
    pub const ALL: [Lane; 4] = [Lane::Renewals, Lane::Messages, Lane::Responses, Lane::Calls];

    pub fn of(method: Method) -> Lane {
        match method {
            Method::LeaseKeepAlive => Lane::Renewals,
            _ if method.is_stream() => Lane::Messages,
            _ => Lane::Calls,
        }
    }
}

/// A position in a lane. Later ones are greater.
pub type Place = (Lane, u64);

/// The keys of the waiting calls and requests.
#[derive(Debug, Default)]
pub struct WaitingStreams {
    keys: BTreeMap<Place, usize>,
    places: BTreeMap<usize, Place>,
    last_position: u64,
}

impl WaitingStreams {
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub fn len(&self) -> usize {
        self.keys.len()
    }

    pub fn contains(&self, key: usize) -> bool {
        self.places.contains_key(&key)
    }

    pub fn has_any_in(&self, lane: Lane) -> bool {
        self.next_after((lane, 0)).is_some()
    }

    /// Adds a stream at the end of a lane, unless it is in that lane.
    pub fn add(&mut self, key: usize, lane: Lane) {
        if self
            .places
            .get(&key)
            .is_none_or(|(current, _)| *current != lane)
        {
            self.remove(key);
            self.last_position += 1;
            self.keys.insert((lane, self.last_position), key);
            self.places.insert(key, (lane, self.last_position));
        }
    }

    #[inline]
    pub fn remove(&mut self, key: usize) {
        if let Some(place) = self.places.remove(&key) {
            self.keys.remove(&place);
        }
    }

    /// Returns the next stream of the same lane. No stream has the position 0.
    pub fn next_after(&self, (lane, position): Place) -> Option<(Place, usize)> {
        let (place, key) = self
            .keys
            .range((lane, position + 1)..=(lane, u64::MAX))
            .next()?;
        Some((*place, *key))
    }
}
