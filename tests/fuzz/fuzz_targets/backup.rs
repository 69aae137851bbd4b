//! Reads arbitrary bytes as a compressed backup.

#![no_main]

use quoin_fuzz::backup::{run, seeds};

libfuzzer_sys::fuzz_target!(init: quoin_fuzz::add_to_corpus("backup", seeds()), |bytes: &[u8]| {
    run(bytes);
});
