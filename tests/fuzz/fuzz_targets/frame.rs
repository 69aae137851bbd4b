//! Reads arbitrary bytes as the input of a native connection.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quoin_protocol::wire::fuzz::fuzz_frame(bytes));
