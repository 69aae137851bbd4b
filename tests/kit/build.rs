//! Names the build dependency that Cargo.toml has only for its features, so that cargo does not report it as unused.

use memchr as _;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
}
