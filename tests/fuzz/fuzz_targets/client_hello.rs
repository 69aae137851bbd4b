//! Passes arbitrary bytes through the filter that rewrites a ClientHello.

#![no_main]

use quoin_fuzz::client_hello::{run, seeds};

libfuzzer_sys::fuzz_target!(init: quoin_fuzz::add_to_corpus("client_hello", seeds()), |bytes: &[u8]| {
    run(bytes);
});
