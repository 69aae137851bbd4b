//! What quoin's test programs share.

pub mod app_user;
pub mod dns;
pub mod gateway;
pub mod history;
pub mod pki;
pub mod programs;
pub mod raw;
pub mod reference_page;
pub mod seccomp;
pub mod server;
pub mod skip;
pub mod two_users;
pub mod values;
