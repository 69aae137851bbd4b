//! Reads arbitrary bytes as the input of an HTTP/2 connection.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quoin_http2::fuzz::fuzz_session(bytes));
