//! Finds a flag among the current and the former ones.

use super::flags::{FLAGS, Flag};
use super::former::FORMER_FLAGS;

/// Returns all flags. The former ones come first, so that their successors override them.
pub fn all() -> impl Iterator<Item = &'static Flag> {
    FORMER_FLAGS.iter().chain(FLAGS)
}

/// Returns the flag of that name.
pub fn find(name: &str) -> Option<&'static Flag> {
    all().find(|flag| flag.name == name)
}

/// Returns whether only releases of etcd before 3.7 have the flag.
pub fn is_former(flag: &Flag) -> bool {
    FORMER_FLAGS.iter().any(|former| former.name == flag.name)
}
