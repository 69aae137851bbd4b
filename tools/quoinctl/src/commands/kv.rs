//! `get`, `put`, `del` and `compaction`. The first three are also the requests of `txn`.

use super::ranges;
use crate::context::Context;
use crate::error::{CommandError, bad_arguments, exit, exit_code};
use crate::go_text::{parse_duration, parse_integer};
use crate::output::Format;
use clap::{Args, ValueEnum};
use quoin_client::Prefix;
use quoin_protocol::api::{
    CompactRequest, DeleteRangeRequest, PutRequest, RangeRequest, Request, SortOrder, SortTarget,
};
use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal as _, Read as _};
use std::os::unix::ffi::OsStrExt;
use std::thread;
use std::time::Duration;

/// A key or an interval of keys, in the form that requests use.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Interval {
    pub key: Vec<u8>,
    /// Empty for a single key; a single zero byte for all keys from `key` on.
    pub end: Vec<u8>,
}

impl Interval {
    /// Returns a request that reads all pairs in the interval.
    pub fn request(&self) -> RangeRequest<'_> {
        RangeRequest::new(&self.key, &self.end)
    }

    /// Returns whether a key lies in the interval.
    pub fn contains(&self, key: &[u8]) -> bool {
        match &self.end[..] {
            [] => key == self.key,
            end => key >= &self.key[..] && (end == [0] || key < end),
        }
    }

    /// Returns the interval of all keys with a prefix.
    pub fn prefix(prefix: &[u8]) -> Interval {
        let prefix = Prefix::new(prefix);
        Interval {
            key: prefix.key().to_vec(),
            end: prefix.range_end().to_vec(),
        }
    }

    /// Returns the interval of all keys from `key` on.
    fn from_key(key: &[u8]) -> Interval {
        Interval {
            key: if key.is_empty() {
                vec![0]
            } else {
                key.to_vec()
            },
            end: vec![0],
        }
    }

    /// Returns the interval that the arguments of `get`, `del` or a permission describe.
    pub fn from_arguments(
        key: &OsStr,
        range_end: Option<&OsString>,
        prefix: bool,
        from_key: bool,
    ) -> Result<Interval, CommandError> {
        let key = key.as_bytes();
        match (range_end, prefix, from_key) {
            (Some(_), true, _) | (Some(_), _, true) => Err(bad_arguments(
                "too many arguments, only accept one argument when `--prefix` or `--from-key` is set",
            )),
            (_, true, true) => Err(bad_arguments(
                "`--prefix` and `--from-key` cannot be set at the same time, choose one",
            )),
            (None, true, false) => Ok(Interval::prefix(key)),
            (None, false, true) => Ok(Interval::from_key(key)),
            (range_end, false, false) => Ok(Interval {
                key: key.to_vec(),
                end: range_end.map_or_else(Vec::new, |end| end.as_bytes().to_vec()),
            }),
        }
    }
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Order {
    #[value(name = "", hide = true)]
    Unset,
    Ascend,
    Descend,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Target {
    #[value(name = "", hide = true)]
    Unset,
    Create,
    Key,
    Modify,
    Value,
    Version,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Consistency {
    /// Linearizable: the newest state
    L,
    /// Serializable: the state of one member, which may be stale
    S,
}

#[derive(Debug, Args)]
pub struct GetArgs {
    /// The key, or the first key of a range
    key: OsString,
    /// The end of the range (exclusive)
    range_end: Option<OsString>,
    /// Read all keys with this prefix
    #[arg(long)]
    prefix: bool,
    /// Read all keys from this one on
    #[arg(long)]
    from_key: bool,
    /// The maximum number of keys to return; 0 means no limit
    #[arg(long, value_name = "N", value_parser = parse_integer::<i64>)]
    #[arg(default_value_t = 0, hide_default_value = true)]
    limit: i64,
    /// Read the state at an earlier revision
    #[arg(long, value_name = "REVISION", value_parser = parse_integer::<i64>)]
    #[arg(default_value_t = 0, hide_default_value = true)]
    rev: i64,
    /// Return the keys without their values
    #[arg(long, conflicts_with = "count_only")]
    keys_only: bool,
    /// Return only the number of keys
    #[arg(long)]
    count_only: bool,
    /// Print the values without their keys
    #[arg(long)]
    print_value_only: bool,
    /// The order of the results
    #[arg(long, value_enum, ignore_case = true)]
    order: Option<Order>,
    /// The field that the results are sorted by
    #[arg(long, value_enum, ignore_case = true, value_name = "FIELD")]
    sort_by: Option<Target>,
    /// Read consistency: l (linearizable) or s (serializable, may be stale)
    #[arg(long, value_enum, default_value = "l", hide_possible_values = true)]
    consistency: Consistency,
    /// Return only keys that were created at this revision or later
    #[arg(long, value_name = "REVISION", value_parser = parse_integer::<i64>)]
    #[arg(default_value_t = 0, hide_default_value = true)]
    min_create_rev: i64,
    /// Return only keys that were created at this revision or earlier
    #[arg(long, value_name = "REVISION", value_parser = parse_integer::<i64>)]
    #[arg(default_value_t = 0, hide_default_value = true)]
    max_create_rev: i64,
    /// Return only keys whose last change was at this revision or later
    #[arg(long, value_name = "REVISION", value_parser = parse_integer::<i64>)]
    #[arg(default_value_t = 0, hide_default_value = true)]
    min_mod_rev: i64,
    /// Return only keys whose last change was at this revision or earlier
    #[arg(long, value_name = "REVISION", value_parser = parse_integer::<i64>)]
    #[arg(default_value_t = 0, hide_default_value = true)]
    max_mod_rev: i64,
    /// Accepted for compatibility; responses are always read in chunks of bounded size
    #[arg(long, hide = true)]
    stream: bool,
}

/// The request of `get`.
pub struct Get {
    interval: Interval,
    options: RangeRequest<'static>,
}

impl Get {
    pub fn new(arguments: &GetArgs) -> Result<Get, CommandError> {
        let interval = Interval::from_arguments(
            &arguments.key,
            arguments.range_end.as_ref(),
            arguments.prefix,
            arguments.from_key,
        )?;
        for (what, min, max) in [
            ("create", arguments.min_create_rev, arguments.max_create_rev),
            ("mod", arguments.min_mod_rev, arguments.max_mod_rev),
        ] {
            if max > 0 && min > max {
                let message = format!("--min-{what}-rev {min} is above --max-{what}-rev {max}");
                return Err(exit(exit_code::BAD_FEATURE, message));
            }
        }
        let options = RangeRequest {
            limit: arguments.limit,
            revision: arguments.rev.max(0),
            sort_order: match arguments.order {
                None | Some(Order::Unset) => SortOrder::None,
                Some(Order::Ascend) => SortOrder::Ascend,
                Some(Order::Descend) => SortOrder::Descend,
            },
            sort_target: match arguments.sort_by {
                None | Some(Target::Unset | Target::Key) => SortTarget::Key,
                Some(Target::Create) => SortTarget::Create,
                Some(Target::Modify) => SortTarget::Mod,
                Some(Target::Value) => SortTarget::Value,
                Some(Target::Version) => SortTarget::Version,
            },
            serializable: arguments.consistency == Consistency::S,
            keys_only: arguments.keys_only,
            count_only: arguments.count_only,
            min_mod_revision: arguments.min_mod_rev.max(0),
            max_mod_revision: arguments.max_mod_rev.max(0),
            min_create_revision: arguments.min_create_rev.max(0),
            max_create_revision: arguments.max_create_rev.max(0),
            ..RangeRequest::default()
        };
        Ok(Get { interval, options })
    }

    pub fn request(&self) -> RangeRequest<'_> {
        RangeRequest {
            key: &self.interval.key,
            range_end: &self.interval.end,
            ..self.options.clone()
        }
    }
}

pub fn get(context: &mut Context<'_>, arguments: &GetArgs) -> Result<(), CommandError> {
    if arguments.print_value_only && context.output.format != Format::Simple {
        return Err(bad_arguments(
            "print-value-only is only for `--write-out=simple`",
        ));
    }
    let get = Get::new(arguments)?;
    context.output.printer.value_only = arguments.print_value_only;
    ranges::print(context, &get.request())
}

#[derive(Debug, Args)]
pub struct PutArgs {
    /// The key
    key: OsString,
    /// The value; read from standard input if it is not given
    value: Option<OsString>,
    /// The lease to attach, in hexadecimal
    #[arg(long, value_name = "ID", value_parser = parse_lease)]
    #[arg(default_value = "0", hide_default_value = true)]
    lease: i64,
    /// Delete the key after this time, using a dedicated lease
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl, conflicts_with = "lease")]
    ttl: Option<i64>,
    /// Return the previous key-value pair
    #[arg(long)]
    prev_kv: bool,
    /// Keep the current value
    #[arg(long, conflicts_with = "value")]
    ignore_value: bool,
    /// Keep the current lease
    #[arg(long)]
    ignore_lease: bool,
}

impl PutArgs {
    /// Whether `put` grants a new lease for the key.
    pub fn has_own_lease(&self) -> bool {
        self.ttl.is_some()
    }
}

/// Reads the id of a lease.
pub fn parse_lease(text: &str) -> Result<i64, String> {
    let id = i64::from_str_radix(text, 16);
    id.map_err(|_| "a lease id is expected, in hexadecimal".to_owned())
}

/// Reads a time to live: whole seconds, or a duration.
pub fn parse_ttl(text: &str) -> Result<i64, String> {
    if let Ok(seconds) = text.parse() {
        return Ok(seconds);
    }
    let duration = parse_duration(text)?;
    match duration.as_secs() {
        0 => Err("the minimum TTL is one second".to_owned()),
        seconds => Ok(seconds as i64 + i64::from(duration.subsec_nanos() > 0)),
    }
}

/// The request of `put`.
pub struct Put {
    key: Vec<u8>,
    value: Vec<u8>,
    options: PutRequest<'static>,
}

impl Put {
    /// Creates the request. If the arguments contain no value, `read` supplies it.
    pub fn new(
        arguments: &PutArgs,
        read: impl FnOnce() -> Result<Vec<u8>, CommandError>,
    ) -> Result<Put, CommandError> {
        let value = match &arguments.value {
            Some(value) => value.as_bytes().to_vec(),
            None if arguments.ignore_value => Vec::new(),
            None => read()?,
        };
        let options = PutRequest {
            lease: arguments.lease,
            prev_kv: arguments.prev_kv,
            ignore_value: arguments.ignore_value,
            ignore_lease: arguments.ignore_lease,
            ..PutRequest::default()
        };
        Ok(Put {
            key: arguments.key.as_bytes().to_vec(),
            value,
            options,
        })
    }

    pub fn request(&self) -> PutRequest<'_> {
        PutRequest {
            key: &self.key,
            value: &self.value,
            ..self.options.clone()
        }
    }
}

/// Reads the value that the arguments of this command lack.
pub fn value_from_stdin(command: &str) -> Result<Vec<u8>, CommandError> {
    let mut value = Vec::new();
    let mut stdin = io::stdin();
    if stdin.is_terminal() {
        eprintln!("the value is read from the terminal; end it with Enter and Ctrl-D");
    }
    match stdin.read_to_end(&mut value) {
        Ok(1..) => Ok(value),
        _ => Err(bad_arguments(format_args!(
            "{command} command needs 1 argument and input from stdin or 2 arguments"
        ))),
    }
}

pub fn put(context: &mut Context<'_>, arguments: &PutArgs) -> Result<(), CommandError> {
    let mut put = Put::new(arguments, || value_from_stdin("put"))?;
    let client = context.client();
    if let Some(ttl) = arguments.ttl {
        put.options.lease = client.lease_grant(ttl)?.body.id;
    }
    let response = client.put_with(put.request());
    if response.is_err() && arguments.has_own_lease() {
        // If this fails as well, the lease expires by itself.
        let _ = client.lease_revoke(put.options.lease);
    }
    let response = response.map_err(|it| context.refusal_of(&Request::Put(put.request()), it))?;
    context.output.print(&response)
}

#[derive(Debug, Args)]
pub struct DelArgs {
    /// The key, or the first key of a range
    key: OsString,
    /// The end of the range (exclusive)
    range_end: Option<OsString>,
    /// Delete all keys with this prefix
    #[arg(long)]
    prefix: bool,
    /// Delete all keys from this one on
    #[arg(long)]
    from_key: bool,
    /// Return the deleted key-value pairs
    #[arg(long)]
    prev_kv: bool,
    /// Delete a range without the usual two-second pause
    #[arg(long)]
    range: bool,
}

/// The request of `del`.
pub struct Del {
    interval: Interval,
    prev_kv: bool,
}

impl Del {
    pub fn new(arguments: &DelArgs) -> Result<Del, CommandError> {
        let interval = Interval::from_arguments(
            &arguments.key,
            arguments.range_end.as_ref(),
            arguments.prefix,
            arguments.from_key,
        )?;
        Ok(Del {
            interval,
            prev_kv: arguments.prev_kv,
        })
    }

    pub fn request(&self) -> DeleteRangeRequest<'_> {
        DeleteRangeRequest {
            key: &self.interval.key,
            range_end: &self.interval.end,
            prev_kv: self.prev_kv,
        }
    }
}

/// The pause before a range is deleted, in which the user can still interrupt the command.
const PAUSE: Duration = Duration::from_secs(2);

pub fn del(context: &mut Context<'_>, arguments: &DelArgs) -> Result<(), CommandError> {
    let del = Del::new(arguments)?;
    if let Some(end) = &arguments.range_end
        && !arguments.range
    {
        eprintln!(
            "Warning: Keys between {:?} and {end:?} will be deleted. Please interrupt the command \
             within next 2 seconds to cancel. You can provide `--range` flag to avoid the delay.",
            arguments.key
        );
        thread::sleep(PAUSE);
    }
    let response = context.client().delete_range(del.request());
    let request = Request::DeleteRange(del.request());
    let response = response.map_err(|error| context.refusal_of(&request, error))?;
    context.output.print(&response)
}

#[derive(Debug, Args)]
pub struct CompactionArgs {
    /// The oldest revision that stays readable
    revision: i64,
    /// Wait until the space of the old revisions can be reused
    #[arg(long)]
    physical: bool,
}

pub fn compaction(
    context: &mut Context<'_>,
    arguments: &CompactionArgs,
) -> Result<(), CommandError> {
    let CompactionArgs { revision, physical } = *arguments;
    let mut client = context.client();
    if physical {
        // Without a server or a leader, this read fails soon. A compaction would wait for an hour.
        client.get(b"\0")?;
        client = client.with_deadline(context.flags.long_command_timeout());
    }
    client.compact(CompactRequest { revision, physical })?;
    context.line(format_args!("compacted revision {revision}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interval(key: &str, end: Option<&str>, prefix: bool, from_key: bool) -> Option<Interval> {
        let end = end.map(OsString::from);
        Interval::from_arguments(key.as_ref(), end.as_ref(), prefix, from_key).ok()
    }

    #[test]
    fn arguments_name_intervals_as_in_etcdctl() {
        let expect = |key: &str, end: &str| {
            Some(Interval {
                key: key.into(),
                end: end.into(),
            })
        };
        assert_eq!(interval("a", None, false, false), expect("a", ""));
        assert_eq!(interval("a", Some("c"), false, false), expect("a", "c"));
        assert_eq!(interval("a/", None, true, false), expect("a/", "a0"));
        assert_eq!(interval("", None, true, false), expect("\0", "\0"));
        assert_eq!(interval("b", None, false, true), expect("b", "\0"));
        assert_eq!(interval("", None, false, true), expect("\0", "\0"));
        assert_eq!(interval("a", Some("c"), true, false), None);
        assert_eq!(interval("a", None, true, true), None);
    }

    #[test]
    fn a_time_to_live_is_whole_seconds() {
        assert_eq!(parse_ttl("60"), Ok(60));
        assert_eq!(parse_ttl("1m1.5s"), Ok(62));
        assert!(parse_ttl("5ms").is_err());
        assert!(parse_ttl("soon").is_err());
    }
}
