//! Decodes arbitrary bytes as the data of a log entry, and as the parts of one that concern users.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    quoin_state::command::fuzz_batch(bytes);
    quoin_state::auth::fuzz::fuzz_stored(bytes);
});
