//! Tests of the native protocol as a whole.

/// Returns the bytes that rkyv writes for a value.
macro_rules! to_bytes {
    ($value:expr) => {
        rkyv::to_bytes::<rkyv::rancor::Error>(&$value)
            .expect("small")
            .to_vec()
    };
}

mod alarms;
mod atomic;
mod bytes;
mod hostile;
mod leases;
mod samples;
mod vectors;
mod watches;
