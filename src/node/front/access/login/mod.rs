//! How a client proves who it is: with one of the `passwords`, and afterwards with one of the `tokens`.

mod claims;
pub mod expiries;
pub mod jwt;
pub mod passwords;
pub mod tokens;
