//! The checks and the examples of one release.
//! Written by tests/releases/library/record; do not edit.

examples!(barrier, cache, election, lock, queue, registry, semaphore, update);
