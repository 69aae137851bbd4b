//! Follows the guides for TLS and for members. `migrate` follows the one for a move.

mod members;
mod security;
