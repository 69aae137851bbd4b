//! Reads arbitrary bytes as the input of a gRPC stream.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    quoin::etcd::fuzz::fuzz_message(bytes);
    quoin::auth::fuzz::fuzz_call(bytes);
});
