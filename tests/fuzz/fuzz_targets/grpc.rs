//! Reads arbitrary bytes as the input of a gRPC stream.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    quoin_etcd::fuzz::fuzz_message(bytes);
    quoin_state::auth::fuzz::fuzz_call(bytes);
});
