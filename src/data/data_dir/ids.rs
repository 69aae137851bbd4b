//! Member and cluster ids, computed as etcd computes them, and random ids.

use crate::start_error::StartError;
use rustix::rand::{GetRandomFlags, getrandom};
use sha1::{Digest, Sha1};
use std::fs::File;
use std::io::Read as _;

/// Returns a random number from the kernel, different each time.
pub fn random() -> Result<u64, StartError> {
    let mut bytes = [0; 8];
    // A few bytes are returned all at once.
    getrandom(&mut bytes, GetRandomFlags::empty())
        .map(drop)
        // A sandbox may forbid the call.
        .or_else(|_| File::open("/dev/urandom")?.read_exact(&mut bytes))
        .map_err(StartError::system("the kernel returned no random number"))?;
    Ok(u64::from_le_bytes(bytes))
}

/// The id of a member that bootstraps a cluster: the first eight bytes of the SHA-1 of its sorted
/// peer URLs and the cluster token.
pub fn member_id(peer_urls: &[String], cluster_token: &str) -> u64 {
    let mut urls: Vec<&str> = peer_urls.iter().map(String::as_str).collect();
    urls.sort_unstable();
    let mut hash = Sha1::new();
    for url in urls {
        hash.update(url.as_bytes());
    }
    hash.update(cluster_token.as_bytes());
    first_eight(hash)
}

/// The id of a cluster: the first eight bytes of the SHA-1 of its members' sorted ids, followed by
/// the `restored_state` of its identity unless that is 0.
pub fn cluster_id(members: &[u64], restored_state: u64) -> u64 {
    let mut numbers = members.to_vec();
    numbers.sort_unstable();
    numbers.extend((restored_state != 0).then_some(restored_state));
    hash_numbers(&numbers)
}

/// Returns the first eight bytes of the SHA-1 of these numbers.
pub(super) fn hash_numbers(numbers: &[u64]) -> u64 {
    let mut hash = Sha1::new();
    for number in numbers {
        hash.update(number.to_be_bytes());
    }
    first_eight(hash)
}

fn first_eight(hash: Sha1) -> u64 {
    let digest: [u8; 20] = hash.finalize().into();
    let [a, b, c, d, e, f, g, h, ..] = digest;
    u64::from_be_bytes([a, b, c, d, e, f, g, h])
}

#[cfg(test)]
mod tests {
    use super::{cluster_id, member_id};

    #[test]
    fn the_default_node_has_the_ids_that_etcd_gives_it() {
        let member = member_id(&["http://localhost:2380".to_owned()], "etcd-cluster");
        assert_eq!(member, 0x8e9e_05c5_2164_694d);
        assert_eq!(cluster_id(&[member], 0), 0xcdf8_1819_4e3a_8c32);
    }

    #[test]
    fn the_order_of_urls_and_members_does_not_matter() {
        let a = "http://a:1".to_owned();
        let b = "http://b:1".to_owned();
        assert_eq!(
            member_id(&[a.clone(), b.clone()], "t"),
            member_id(&[b, a], "t")
        );
        assert_eq!(cluster_id(&[1, 2], 3), cluster_id(&[2, 1], 3));
    }
}
