//! Follows the guides for first steps, guarantees, atomic operations, TLS, members and recovery. `migrate` follows the one for a move.

mod atomic_operations;
mod first_steps;
mod guarantees;
mod members;
mod security;
