//! Decodes arbitrary bytes as a frame from another member.

#![no_main]

use quoin_fuzz::peer_frame::{run, seeds};

libfuzzer_sys::fuzz_target!(init: quoin_fuzz::add_to_corpus("peer_frame", seeds()), |bytes: &[u8]| {
    run(bytes);
});
