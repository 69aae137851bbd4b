//! Looks for a path through arbitrary certificates with valid signatures.

#![no_main]

use quoin_fuzz::certificate_path::{run, seeds};

libfuzzer_sys::fuzz_target!(init: quoin_fuzz::add_to_corpus("certificate_path", seeds()), |bytes: &[u8]| {
    run(bytes);
});
