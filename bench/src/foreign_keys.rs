//! Looks for keys that this tool did not write, before a load that would harm their owners. With `--prefix`,
//! it looks only there.

use std::collections::BTreeSet;
use std::fmt;

use quoin_protocol::api::AuthError;

use crate::options::{ForeignKeyArgs, Options, Target, Workload};
use crate::watching::store::{self, Store};
use quoin_client::recipes::prefix_end;

/// The number of keys in a page. etcd reads their values, too, and may be in production.
const PAGE_KEYS: i64 = 1000;

/// The number of pages of a section that follow each other without a gap. Later pages begin behind the range of
/// the last own key.
const CONSECUTIVE_PAGES: usize = 40;

/// The most pages that are read from one section.
const PAGES_MAX: usize = 200;

/// The bounds between the sections, after `--prefix`. Each family of own keys has a section, so that many keys of
/// one family hide nothing else.
const BOUNDS: [&[u8]; 6] = [b"/registry/", b"/registry0", b"0", b":", b"w", b"x"];

/// The length of the keys of `sustained`, to which its churn appends a serial number.
const CHURN_DIGITS: usize = 24;

/// The most digits of a number of 64 bits, such as an application's id.
const ID_DIGITS_MAX: usize = 20;

const FLAG: &str = "--allow-foreign-keys";

/// Why a store may belong to somebody else.
#[derive(Debug, PartialEq, Eq)]
enum Finding {
    Key(Vec<u8>),
    Unreadable,
    /// The check has failed with this error.
    Unknown(String),
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Finding::Key(key) => {
                let shown = key[..key.len().min(200)].escape_ascii();
                write!(
                    f,
                    "the store has keys that quoin-bench did not write, such as \"{shown}\""
                )
            }
            Finding::Unknown(error) => write!(
                f,
                "the store could not be checked for other people's keys ({error})"
            ),
            Finding::Unreadable => f.write_str(
                "this user may not read all keys, so the store may have other people's data",
            ),
        }
    }
}

impl ForeignKeyArgs {
    /// Fails if the store may have foreign keys. `harm` says what the load does to them.
    pub fn refuse(&self, options: &Options, harm: &str) -> Result<(), String> {
        if self.allow_foreign_keys {
            return Ok(());
        }
        let place = if options.dialer.key_prefix.is_empty() {
            "an empty store"
        } else {
            "an unused --prefix"
        };
        match look(options)? {
            Some(finding) => Err(format!(
                "{finding}, and this load {harm}; use {place}, or add {FLAG}"
            )),
            None => Ok(()),
        }
    }

    /// Like [`ForeignKeyArgs::refuse`], for a load whose keys are plain numbers. It is harmful only if it writes keys
    /// that are as short as an application's ids. The check cannot read Redis.
    pub fn refuse_overwrites(&self, options: &Options) -> Result<(), String> {
        let writes = match options.workload {
            Workload::Get | Workload::Range => options.preload,
            Workload::KeepAlive => false,
            _ => true,
        };
        let digits = options.key_size - options.prefix.len();
        if !writes || digits > ID_DIGITS_MAX || options.target == Target::Redis {
            return Ok(());
        }
        let harm = format!("overwrites keys that are numbers of {digits} digits");
        self.refuse(options, &harm)
    }
}

/// Fails if only variables lead to the store, and it may have foreign keys. A shell's variables often point
/// at production, and any load can saturate that, so `--allow-foreign-keys` does not skip this check.
pub fn refuse_implicit_store(options: &Options) -> Result<(), String> {
    if !options.is_store_implicit {
        return Ok(());
    }
    match look(options)? {
        Some(finding) => Err(format!(
            "{finding}, and only this shell's variables lead to it, so it may be in production; \
             to load it anyway, add --endpoints {}",
            options.describe_endpoints()
        )),
        None => Ok(()),
    }
}

fn look(options: &Options) -> Result<Option<Finding>, String> {
    let prefix = options.dialer.key_prefix.as_bytes();
    Ok(match find(store::connect(options)?.as_mut(), prefix) {
        Ok(key) => key.map(Finding::Key),
        Err(error) if error.contains(AuthError::PermissionDenied.message()) => {
            Some(Finding::Unreadable)
        }
        Err(error) => Some(Finding::Unknown(error)),
    })
}

/// Returns a foreign key, if a bounded sample of the keys with this prefix has one.
fn find(store: &mut dyn Store, prefix: &[u8]) -> Result<Option<Vec<u8>>, String> {
    // No key is empty.
    let first: &[u8] = if prefix.is_empty() { b"\0" } else { prefix };
    let mut bounds = vec![first.to_vec()];
    bounds.extend(BOUNDS.map(|bound| [prefix, bound].concat()));
    bounds.push(prefix_end(prefix));
    let sections = bounds.windows(2);
    let mut results = sections.map(|it| find_between(store, prefix.len(), &it[0], &it[1]));
    results.find_map(Result::transpose).transpose()
}

fn find_between(
    store: &mut dyn Store,
    prefix_length: usize,
    start: &[u8],
    end: &[u8],
) -> Result<Option<Vec<u8>>, String> {
    let mut from = start.to_vec();
    let mut padded_lengths = BTreeSet::new();
    for pages in 1..=PAGES_MAX {
        let (page, has_more) = store.page(&from, end, PAGE_KEYS)?;
        for (key, _) in page {
            let name = key.get(prefix_length..).unwrap_or_default();
            if name.starts_with(b"0") {
                padded_lengths.insert(name.len());
            }
            from = match own_range(name, &padded_lengths) {
                None => return Ok(Some(key)),
                Some(_) if pages < CONSECUTIVE_PAGES => [&key[..], &[0]].concat(),
                Some(shared) => prefix_end(&key[..prefix_length + shared.len()]),
            };
        }
        if !has_more {
            break;
        }
    }
    Ok(None)
}

/// If a load of any release writes keys of this shape, returns the prefix that the key shares with similar ones.
///
/// The numbers of a load are padded with zeros to one length, unlike the ids of most applications. `padded_lengths`
/// has the lengths of the keys that begin with a zero, which sort before the other numbers.
fn own_range<'k>(key: &'k [u8], padded_lengths: &BTreeSet<usize>) -> Option<&'k [u8]> {
    let text = str::from_utf8(key).ok()?;
    let in_namespace = |namespace: &str, is_own_name: bool| {
        let at = text.rfind("/namespace-")?;
        (is_own_name && is_numbered(namespace, "namespace-")).then_some(at + "/namespace-".len())
    };
    let prefix_length = match Vec::from_iter(text.split('/'))[..] {
        [plain]
            if padded_lengths.contains(&plain.len())
                && (is_decimal(plain) || is_from_churn(plain)) =>
        {
            let leading_zeros = plain.len() - plain.trim_start_matches('0').len();
            plain.len().min(leading_zeros + 1)
        }
        [run, number] if is_run(run) && is_decimal(number) => run.len() + 1,
        [run, "items" | "claims", _, ..] if is_run(run) => run.len() + 1,
        ["", "registry", "leases", "kube-node-lease", node]
            if is_numbered(node, "node-") && node.len() >= "node-000000".len() =>
        {
            text.len() - node.len() + "node-".len()
        }
        ["", "registry", "events", namespace, name] => {
            in_namespace(namespace, is_numbered(name, "event-"))?
        }
        ["", "registry", _, namespace, name] => in_namespace(namespace, is_object(name))?,
        _ => return None,
    };
    Some(&key[..prefix_length])
}

fn is_decimal(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_hex(text: &str, lengths: std::ops::RangeInclusive<usize>) -> bool {
    lengths.contains(&text.len())
        && text
            .bytes()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

fn is_numbered(text: &str, word: &str) -> bool {
    text.strip_prefix(word).is_some_and(is_decimal)
}

fn is_from_churn(text: &str) -> bool {
    let parts = text.split_at_checked(CHURN_DIGITS);
    parts.is_some_and(|(number, serial)| is_decimal(number) && is_hex(serial, 1..=16))
}

/// See [`Options::new_run_prefix`].
fn is_run(text: &str) -> bool {
    text.strip_prefix('w').is_some_and(|id| is_hex(id, 15..=16))
}

fn is_object(name: &str) -> bool {
    let parts = name
        .strip_prefix("object-")
        .and_then(|rest| rest.split_once('-'));
    parts.is_some_and(|(hash, number)| is_hex(hash, 16..=16) && is_decimal(number))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watching::store::KeyEntry;

    /// A store that counts its requests.
    struct Model(BTreeSet<Vec<u8>>, usize);

    impl Store for Model {
        fn page(
            &mut self,
            from: &[u8],
            end: &[u8],
            limit: i64,
        ) -> Result<(Vec<KeyEntry>, bool), String> {
            self.1 += 1;
            let keys = self.0.range(from.to_vec()..);
            let mut keys = keys.take_while(|key| end == b"\0" || &key[..] < end);
            let page = keys.by_ref().take(limit as usize);
            let page = page.map(|key| (key.clone(), Default::default())).collect();
            Ok((page, keys.next().is_some()))
        }

        fn revision(&mut self) -> Result<i64, String> {
            unreachable!()
        }

        fn compact(&mut self, _: i64) -> Result<(), String> {
            unreachable!()
        }

        fn leases(&mut self) -> Result<Vec<i64>, String> {
            unreachable!()
        }
    }

    /// Keys of applications that begin like the tool's own, or lie between them.
    const FOREIGN: [&[u8]; 16] = [
        b"\0",
        b"/app/mode",
        b"/registry/pods/default/object-0123456789abcdef-1",
        b"/registry/pods/namespace-0/nginx",
        b"/registry/pods/production/nginx",
        b"/registry/leases/kube-node-lease/node-1",
        b"/registry/secrets/kube-system/token",
        b"000000000000000000000001/child",
        b"1001",
        b"2027-01-05",
        b"compact_rev_key",
        b"wab/1",
        b"web/1",
        b"web/items/1",
        b"w1234567890abcdef/0-config",
        b"\xff\xfe",
    ];

    #[test]
    fn a_foreign_key_is_found_among_many_own_ones_in_a_bounded_sample() {
        let own = (0..60_000).flat_map(|n| {
            [
                format!("{n:024}"),
                format!("{:03}", n % 100 * 2 + 300 * (n % 2)),
                format!("{n:024}a{n:x}"),
                format!("w1234567890abcdef/{n:06}"),
                format!("w1234567890abcde0/items/32768/{:016x}", n % 100),
                format!("w1234567890abcde0/claims/32768/{:016x}", n % 10),
                format!("/registry/pods/namespace-{}/object-{n:016x}-{n}", n % 50),
                format!("/registry/leases/kube-node-lease/node-{:06}", n % 10),
                format!(
                    "/registry/events/namespace-{}/event-{:012}",
                    n % 50,
                    n % 100
                ),
            ]
        });
        let mut store = Model(own.map(String::into_bytes).collect(), 0);
        assert_eq!(find(&mut store, b""), Ok(None));
        assert!(store.1 < 150, "{} requests", store.1);
        for key in FOREIGN {
            store.0.insert(key.to_vec());
            assert_eq!(
                find(&mut store, b""),
                Ok(Some(key.to_vec())),
                "{}",
                key.escape_ascii()
            );
            store.0.remove(key);
        }
    }

    #[test]
    fn with_a_prefix_only_its_keys_count() {
        let own = (0..50_000).map(|n| format!("app/{n:024}").into_bytes());
        let outside = FOREIGN.into_iter().chain([&b"app"[..], b"app0"]);
        let mut store = Model(own.chain(outside.map(<[u8]>::to_vec)).collect(), 0);
        assert_eq!(find(&mut store, b"app/"), Ok(None));
        for name in FOREIGN.into_iter().chain([&b""[..]]) {
            let key = [&b"app/"[..], name].concat();
            store.0.insert(key.clone());
            assert_eq!(find(&mut store, b"app/"), Ok(Some(key.clone())));
            store.0.remove(&key);
        }
    }

    #[test]
    fn a_foreign_key_cannot_control_the_terminal() {
        let text = Finding::Key(b"\x1b[2J\xff".to_vec()).to_string();
        assert!(text.ends_with(r#""\x1b[2J\xff""#), "{text}");
    }
}
