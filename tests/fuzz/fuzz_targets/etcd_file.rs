//! Reads a snapshot of etcd in which arbitrary bytes are changed.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    quoin_data::etcd_file::fuzz::fuzz_file(include_bytes!("../../bbolt/etcd-3.7.3.db"), bytes);
});
