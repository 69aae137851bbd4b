//! Keeps a forked child away from the values of its parent.
//!
//! The child has none of the library's threads, so a call would wait forever. It shares the sockets, so a destructor
//! would end the parent's connections and sessions.

use std::mem;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::error::{Fallible, quoin_error};

/// Grows in each child. Reading it is much cheaper than `getpid`.
static GENERATION: AtomicU64 = AtomicU64::new(0);

/// A value that only the process that has created it uses and drops.
pub struct ProcessBound<T> {
    /// `None` only during the drop.
    value: Option<T>,
    generation: u64,
}

impl<T> ProcessBound<T> {
    pub fn new(value: T) -> ProcessBound<T> {
        count_forks();
        ProcessBound {
            value: Some(value),
            generation: GENERATION.load(Ordering::Relaxed),
        }
    }

    pub fn get(&self) -> Fallible<&T> {
        match &self.value {
            Some(value) if !self.is_inherited() => Ok(value),
            _ => Err(quoin_error::invalid(
                "the handle belongs to the parent process; after a fork, create a new client and a new loop",
            )),
        }
    }

    fn is_inherited(&self) -> bool {
        self.generation != GENERATION.load(Ordering::Relaxed)
    }
}

impl<T> Drop for ProcessBound<T> {
    fn drop(&mut self) {
        if self.is_inherited() {
            mem::forget(self.value.take());
        }
    }
}

/// Registers the handler. Threads that race may both do so, which is harmless; a `Once` that a fork has interrupted
/// would block the child.
#[expect(unsafe_code, reason = "none of the libraries in use has this call")]
fn count_forks() {
    static IS_REGISTERED: AtomicBool = AtomicBool::new(false);

    extern "C" fn in_child() {
        GENERATION.fetch_add(1, Ordering::Relaxed);
    }

    if !IS_REGISTERED.load(Ordering::Acquire) {
        // SAFETY: the handler only changes an atomic integer, which a child of a threaded process may do.
        if unsafe { libc::pthread_atfork(None, None, Some(in_child)) } == 0 {
            IS_REGISTERED.store(true, Ordering::Release);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[test]
    fn a_value_of_another_process_is_neither_used_nor_dropped() {
        let value = Arc::new(());
        let mut inherited = ProcessBound::new(Arc::clone(&value));
        inherited.generation += 1;
        let own = ProcessBound::new(Arc::clone(&value));
        assert!(own.get().is_ok() && inherited.get().is_err());
        drop((own, inherited));
        assert_eq!(Arc::strong_count(&value), 2);
    }
}
