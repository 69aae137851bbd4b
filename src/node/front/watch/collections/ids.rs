//! The numbers by which watches, groups, streams and clients refer to each other. Each kind has its
//! own type, and opens only the slab of its kind.

use slab::Slab;
use std::marker::PhantomData;
use std::num::NonZeroU32;
use std::ops::{Index, IndexMut};

/// Identifies an entry of a [`TypedSlab`]. It may be reused after the entry has been removed.
pub trait SlabId: Copy {
    fn from_slot(slot: usize) -> Self;
    fn slot(self) -> usize;
}

/// Defines an id. It stores the slot plus one, so that an `Option` of it takes only four bytes.
macro_rules! slab_id {
    ($(#[$doc:meta])* $visibility:vis struct $name:ident;) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        $visibility struct $name(NonZeroU32);

        impl SlabId for $name {
            #[inline]
            fn from_slot(slot: usize) -> $name {
                let number = u32::try_from(slot + 1).ok().and_then(NonZeroU32::new);
                $name(number.expect("the limits keep the number of entries within a u32"))
            }

            #[inline]
            fn slot(self) -> usize {
                self.0.get() as usize - 1
            }
        }
    };
}

slab_id! {
    /// A watch within its front. Its client uses another number, the watch's id within its stream.
    pub struct WatchIndex;
}

slab_id! {
    /// A group of watches with the same interest.
    pub struct GroupId;
}

slab_id! {
    /// The id of a watch stream within its front. It may be reused after [`crate::watch::Watches::close`].
    pub struct StreamId;
}

slab_id! {
    /// A client, whose streams share its limits.
    pub struct ClientId;
}

slab_id! {
    /// A node of a tree of intervals.
    pub struct NodeId;
}

/// A slab whose entries are found by one type of id.
#[derive(Debug)]
pub struct TypedSlab<I, T> {
    entries: Slab<T>,
    id: PhantomData<I>,
}

impl<I: SlabId, T> TypedSlab<I, T> {
    pub fn new() -> Self {
        TypedSlab {
            entries: Slab::new(),
            id: PhantomData,
        }
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the number of slots, whether they are in use or not.
    pub fn capacity(&self) -> usize {
        self.entries.capacity()
    }

    /// Returns the bytes of memory used by the slots.
    pub fn memory(&self) -> usize {
        self.capacity() * size_of::<Option<T>>()
    }

    pub fn insert(&mut self, entry: T) -> I {
        I::from_slot(self.entries.insert(entry))
    }

    /// Removes an entry, which must exist.
    pub fn remove(&mut self, id: I) -> T {
        self.entries.remove(id.slot())
    }

    #[inline]
    pub fn get(&self, id: I) -> Option<&T> {
        self.entries.get(id.slot())
    }

    #[inline]
    pub fn get_mut(&mut self, id: I) -> Option<&mut T> {
        self.entries.get_mut(id.slot())
    }

    pub fn ids(&self) -> impl Iterator<Item = I> {
        self.entries.iter().map(|(slot, _)| I::from_slot(slot))
    }
}

impl<I: SlabId, T> Index<I> for TypedSlab<I, T> {
    type Output = T;

    #[inline]
    fn index(&self, id: I) -> &T {
        &self.entries[id.slot()]
    }
}

impl<I: SlabId, T> IndexMut<I> for TypedSlab<I, T> {
    #[inline]
    fn index_mut(&mut self, id: I) -> &mut T {
        &mut self.entries[id.slot()]
    }
}
