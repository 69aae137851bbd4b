//! The paths of etcd's gRPC methods, and messages that are encoded by hand.

/// The path of `KV.Range`.
pub const RANGE: &str = "/etcdserverpb.KV/Range";
/// The path of `KV.Put`.
pub const PUT: &str = "/etcdserverpb.KV/Put";
/// The path of `KV.DeleteRange`.
pub const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
/// The path of `KV.Txn`.
pub const TXN: &str = "/etcdserverpb.KV/Txn";
/// The path of `Watch.Watch`.
pub const WATCH: &str = "/etcdserverpb.Watch/Watch";
/// The path of `Lease.LeaseGrant`.
pub const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
/// The path of `Lease.LeaseKeepAlive`.
pub const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
/// The path of `Lease.LeaseTimeToLive`.
pub const TIME_TO_LIVE: &str = "/etcdserverpb.Lease/LeaseTimeToLive";
/// The path of `Lease.LeaseLeases`.
pub const LEASES: &str = "/etcdserverpb.Lease/LeaseLeases";
/// The path of `Maintenance.Snapshot`.
pub const SNAPSHOT: &str = "/etcdserverpb.Maintenance/Snapshot";
/// The path of `Lock.Lock`.
pub const LOCK: &str = "/v3lockpb.Lock/Lock";
/// The path of `Election.Campaign`.
pub const CAMPAIGN: &str = "/v3electionpb.Election/Campaign";
/// The path of `Election.Leader`.
pub const LEADER: &str = "/v3electionpb.Election/Leader";
/// The path of `Election.Observe`.
pub const OBSERVE: &str = "/v3electionpb.Election/Observe";

/// Encodes a field that contains bytes, text or a nested message.
pub fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    [&tagged(number << 3 | 2, bytes.len() as u64), bytes].concat()
}

/// Encodes a number field.
pub fn number(field: u8, value: u64) -> Vec<u8> {
    tagged(field << 3, value)
}

/// Returns the tag of a field, followed by a varint.
fn tagged(tag: u8, mut value: u64) -> Vec<u8> {
    let mut out = vec![tag];
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
    out
}

/// Adds gRPC's prefix to a message.
pub fn framed(message: &[u8]) -> Vec<u8> {
    let mut out = vec![0];
    out.extend_from_slice(&u32::try_from(message.len()).expect("short").to_be_bytes());
    out.extend_from_slice(message);
    out
}

/// Returns the first message without its prefix, and the bytes after it; `None` if it is incomplete.
pub fn split_message(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&[_, length @ ..], rest) = bytes.split_first_chunk::<5>()?;
    rest.split_at_checked(u32::from_be_bytes(length) as usize)
}

/// Returns the message of a put, with its prefix.
pub fn put(key: &[u8], value: &[u8]) -> Vec<u8> {
    framed(&[field(1, key), field(2, value)].concat())
}

/// Returns the message that reads one key, with its prefix.
pub fn get(key: &[u8]) -> Vec<u8> {
    framed(&field(1, key))
}
