//! Prepared gRPC messages, for load tools that only repeat the same bytes.

use crate::load::Call;
use quoin_bench_kit::grpc_messages::{field, framed, get, put};

/// The key that the prepared messages and etcd's own tool read; it is one of the loaded keys.
pub const KEY: &str = "000000000000000000004711";

/// Returns the path of the method.
pub fn path(call: Call) -> &'static str {
    match call {
        Call::Get | Call::List => "/etcdserverpb.KV/Range",
        Call::ListStream => "/etcdserverpb.KV/RangeStream",
        Call::KeepAlive => "/etcdserverpb.Lease/LeaseKeepAlive",
        Call::FanOut | Call::Watch => "/etcdserverpb.Watch/Watch",
        Call::Put => "/etcdserverpb.KV/Put",
    }
}

/// Returns the message of a call as gRPC sends it; a put writes a value of `value_size` bytes.
pub fn message(call: Call, value_size: usize) -> Vec<u8> {
    match call {
        Call::Put => {
            let value: Vec<u8> = (0..value_size).map(|at| (at * 7) as u8).collect();
            put(KEY.as_bytes(), &value)
        }
        // From the first key on, without an end.
        Call::List | Call::ListStream => framed(&[field(1, &[0]), field(2, &[0])].concat()),
        _ => get(KEY.as_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prepared_messages_are_grpc_frames() {
        for (call, value_size, bytes) in [
            (Call::Put, 256, 2 + 24 + 3 + 256),
            (Call::Put, 65_536, 2 + 24 + 4 + 65_536),
            (Call::Get, 256, 2 + 24),
            (Call::List, 256, 6),
        ] {
            let frame = message(call, value_size);
            let length = u32::from_be_bytes([frame[1], frame[2], frame[3], frame[4]]);
            assert_eq!(length as usize, frame.len() - 5);
            assert_eq!(length, bytes, "{call:?}");
        }
        assert_eq!(KEY, format!("{:024}", 4711));
    }
}
