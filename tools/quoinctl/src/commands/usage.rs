//! `du`: how many keys and bytes there are under each prefix.

use super::kv::Interval;
use super::pages::read_pages;
use crate::context::Context;
use crate::error::CommandError;
use crate::go_text::quote;
use crate::output::{Message, Printable, Printer, Table, Value, format_bytes};
use crate::printable::escaped;
use clap::Args;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStrExt;

/// How keys are grouped.
#[derive(Debug, Args)]
pub struct Grouping {
    /// The prefix of the keys that are counted
    #[arg(default_value = "", hide_default_value = true)]
    pub prefix: OsString,
    /// Group keys by this many slash-separated path segments after the prefix
    #[arg(long, value_name = "N", default_value_t = 1)]
    depth: usize,
}

impl Grouping {
    /// Returns the part of a key that names its group.
    pub fn group<'a>(&self, key: &'a [u8]) -> &'a [u8] {
        let start = self.prefix.len().min(key.len());
        let slashes = key[start..]
            .iter()
            .enumerate()
            .filter(|(_, byte)| **byte == b'/');
        // A slash directly after the prefix does not end a group.
        let mut ends = slashes.map(|(at, _)| at + 1).filter(|at| *at > 1);
        match self.depth.checked_sub(1) {
            None => &key[..start],
            Some(skipped) => ends.nth(skipped).map_or(key, |end| &key[..start + end]),
        }
    }
}

/// The size of a group.
#[derive(Debug, Default, Clone, Copy)]
struct Size {
    keys: u64,
    bytes: u64,
}

/// The size of each group.
struct Sizes(BTreeMap<Vec<u8>, Size>);

impl Printable for Sizes {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        let mut total = Size::default();
        to.line(format_args!("{:>10} {:>8}  PREFIX", "KEYS", "SIZE"))?;
        for (group, size) in &self.0 {
            total.keys += size.keys;
            total.bytes += size.bytes;
            write!(to.to, "{:>10} {:>8}  ", size.keys, format_bytes(size.bytes))?;
            to.line(escaped(&String::from_utf8_lossy(group)))?;
        }
        to.line(format_args!(
            "{:>10} {:>8}  total",
            total.keys,
            format_bytes(total.bytes)
        ))
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        self.0.iter().try_for_each(|(group, size)| {
            to.line(format_args!("\"Prefix\" : {}", quote(group)))?;
            to.line(format_args!(
                "\"Keys\" : {}\n\"Bytes\" : {}\n",
                size.keys, size.bytes
            ))
        })
    }

    fn json(&self, _hex: bool) -> Value {
        let group = |(group, size): (&Vec<u8>, &Size)| {
            let message = Message::default()
                .json_field("prefix", Value::Bytes(group.clone()))
                .json_field("keys", Value::Uint(size.keys))
                .json_field("bytes", Value::Uint(size.bytes));
            Value::Message(message)
        };
        Value::List(self.0.iter().map(group).collect())
    }

    fn table(&self) -> Option<Table> {
        let row = |(group, size): (&Vec<u8>, &Size)| {
            let group = String::from_utf8_lossy(group).into_owned();
            vec![size.keys.to_string(), format_bytes(size.bytes), group]
        };
        Some(Table {
            header: ["keys", "size", "prefix"].map(str::to_owned).to_vec(),
            rows: self.0.iter().map(row).collect(),
        })
    }
}

pub fn du(context: &mut Context<'_>, grouping: &Grouping) -> Result<(), CommandError> {
    let mut sizes = BTreeMap::<Vec<u8>, Size>::new();
    let interval = Interval::prefix(grouping.prefix.as_bytes());
    read_pages(&context.client(), &interval.request(), |page| {
        for kv in page.body.kvs {
            let size = sizes.entry(grouping.group(&kv.key).to_vec()).or_default();
            size.keys += 1;
            size.bytes += (kv.key.len() + kv.value.len()) as u64;
        }
        Ok(())
    })?;
    context.output.print(&Sizes(sizes))
}

#[cfg(test)]
mod tests {
    use super::Grouping;

    #[test]
    fn keys_are_grouped_by_their_next_part() {
        let group = |prefix: &str, depth, key: &'static str| {
            let grouping = Grouping {
                prefix: prefix.into(),
                depth,
            };
            String::from_utf8_lossy(grouping.group(key.as_bytes())).into_owned()
        };
        assert_eq!(group("", 1, "a/b/c"), "a/");
        assert_eq!(group("", 2, "a/b/c"), "a/b/");
        assert_eq!(group("", 1, "/registry/pods/x"), "/registry/");
        assert_eq!(group("/registry", 1, "/registry/pods/x"), "/registry/pods/");
        assert_eq!(
            group("/registry/", 1, "/registry/pods/x"),
            "/registry/pods/"
        );
        assert_eq!(group("a/", 1, "a/b"), "a/b");
        assert_eq!(group("a/", 0, "a/b"), "a/");
    }
}
