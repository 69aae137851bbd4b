//! Follows the guides for first steps, guarantees, TLS, members and recovery. `migrate` follows the one for a move.

mod first_steps;
mod guarantees;
mod members;
mod security;
