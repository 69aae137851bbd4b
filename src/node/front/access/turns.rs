//! A queue in which client addresses take turns, and within an address the users.

use core::net::IpAddr;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

/// Values by key, of which the keys take turns in ascending order.
struct Rotation<K, V> {
    values: BTreeMap<K, V>,
    last: Option<K>,
}

impl<K, V> Default for Rotation<K, V> {
    fn default() -> Self {
        Rotation {
            values: BTreeMap::new(),
            last: None,
        }
    }
}

impl<K: Ord + Clone, V> Rotation<K, V> {
    /// Takes an item from the next value. `take` also says whether the value is empty afterwards.
    fn next<T>(&mut self, take: impl FnOnce(&mut V) -> (Option<T>, bool)) -> Option<T> {
        let after = self.last.take().map_or(Bound::Unbounded, Bound::Excluded);
        let later = self.values.range((after, Bound::Unbounded)).next();
        let key = later.or(self.values.first_key_value())?.0.clone();
        let (item, is_empty) = take(self.values.get_mut(&key)?);
        if is_empty {
            self.values.remove(&key);
        }
        self.last = Some(key);
        item
    }
}

type Users<T> = Rotation<String, VecDeque<T>>;

/// Invariant: no address and no user is without items.
pub struct Turns<T> {
    addresses: Rotation<Option<IpAddr>, Users<T>>,
    len: usize,
}

impl<T> Default for Turns<T> {
    fn default() -> Self {
        Turns {
            addresses: Rotation::default(),
            len: 0,
        }
    }
}

impl<T> Turns<T> {
    /// Returns the number of all items.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns the number of items of an address.
    pub fn len_of(&self, address: Option<IpAddr>) -> usize {
        let users = self.addresses.values.get(&address);
        users.map_or(0, |users| users.values.values().map(VecDeque::len).sum())
    }

    /// Returns the number of items of one user at an address.
    pub fn len_of_user(&self, address: Option<IpAddr>, user: &str) -> usize {
        let users = self.addresses.values.get(&address);
        users
            .and_then(|users| users.values.get(user))
            .map_or(0, VecDeque::len)
    }

    pub fn push(&mut self, address: Option<IpAddr>, user: &str, item: T) {
        let users = self.addresses.values.entry(address).or_default();
        users
            .values
            .entry(user.to_owned())
            .or_default()
            .push_back(item);
        self.len += 1;
    }

    /// Returns the oldest item of the user whose turn it is.
    pub fn pop(&mut self) -> Option<T> {
        let item = self.addresses.next(|users| {
            let item = users.next(|items| (items.pop_front(), items.is_empty()));
            (item, users.values.is_empty())
        });
        self.len -= usize::from(item.is_some());
        item
    }

    /// Removes and returns the first item of an address that `is_wanted`.
    pub fn remove(&mut self, address: Option<IpAddr>, is_wanted: impl Fn(&T) -> bool) -> Option<T> {
        let users = &mut self.addresses.values.get_mut(&address)?.values;
        let item = users.values_mut().find_map(|items| {
            let at = items.iter().position(&is_wanted)?;
            items.remove(at)
        })?;
        users.retain(|_, items| !items.is_empty());
        if users.is_empty() {
            self.addresses.values.remove(&address);
        }
        self.len -= 1;
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_delays_other_addresses_and_other_users_by_one_turn_each() {
        let (flood, other) = (Some([10, 0, 0, 1].into()), Some([10, 0, 0, 2].into()));
        let mut turns = Turns::default();
        (0..5).for_each(|item| turns.push(flood, "a", item));
        turns.push(flood, "b", 10);
        turns.push(other, "a", 20);
        assert_eq!((turns.len(), turns.len_of(flood)), (7, 6));
        assert_eq!(turns.remove(flood, |item| *item == 3), Some(3));
        assert_eq!(turns.remove(other, |item| *item == 3), None);
        let order: Vec<i32> = std::iter::from_fn(|| turns.pop()).collect();
        assert_eq!(order, [0, 20, 10, 1, 2, 4]);
        assert_eq!((turns.len(), turns.len_of(flood)), (0, 0));
    }
}
