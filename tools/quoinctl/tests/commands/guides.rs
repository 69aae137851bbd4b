//! Follows the guides for first steps, for TLS and for members. `migrate` follows the one for a move.

mod first_steps;
mod members;
mod security;
