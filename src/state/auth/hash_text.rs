//! The text of a bcrypt hash.

const ALPHABET: &[u8; 64] = b"./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
const SALT_CHARACTERS: usize = 22;
const SUM_CHARACTERS: usize = 31;

/// The costs that bcrypt supports. Each step doubles the time.
pub const COSTS: std::ops::RangeInclusive<u32> = 4..=31;

/// Returns a hash in the form that etcd writes; `None` if etcd accepts no password for it.
///
/// Go's library, and so etcd, reads more than the `bcrypt` crate does: it ignores the minor version,
/// the unused bits of the salt, and whatever follows the hash.
pub fn normalize(hash: &[u8]) -> Option<String> {
    let ([b'$', ..=b'2', b'$', rest @ ..] | [b'$', ..=b'2', _, _, rest @ ..]) = hash else {
        return None;
    };
    let (cost, rest) = rest.split_first_chunk::<3>()?;
    let cost: u32 = str::from_utf8(&cost[..2]).ok()?.parse().ok()?;
    let mut text = format!("$2a${cost:02}$");
    let characters = rest.get(..SALT_CHARACTERS + SUM_CHARACTERS)?;
    for (count, character) in (1..).zip(characters) {
        let bits = ALPHABET.iter().position(|known| known == character)?;
        let used = match count {
            SALT_CHARACTERS => bits & 0b11_0000,
            _ => bits,
        };
        text.push(ALPHABET[used].into());
    }
    COSTS.contains(&cost).then_some(text)
}
