//! Prints a role with its permissions.

use super::{Message, Printable, Printer, Value, response_message};
use crate::go_text::quote;
use crate::screen;
use quoin_client::recipes::prefix_end;
use quoin_protocol::api::Header;
use std::io;

/// What a permission permits; the numbers are etcd's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PermissionKind {
    Read = 0,
    Write = 1,
    ReadWrite = 2,
}

impl PermissionKind {
    /// Returns the name in etcd's API.
    pub fn name(self) -> &'static str {
        match self {
            PermissionKind::Read => "READ",
            PermissionKind::Write => "WRITE",
            PermissionKind::ReadWrite => "READWRITE",
        }
    }

    /// Reads a name in any case.
    pub fn parse(text: &str) -> Result<PermissionKind, &'static str> {
        let mut all = [Self::Read, Self::Write, Self::ReadWrite].into_iter();
        let found = all.find(|kind| kind.name().eq_ignore_ascii_case(text));
        found.ok_or("read, write or readwrite is expected")
    }
}

/// A permission for keys, which are given as in a range request.
pub struct Permission {
    pub kind: PermissionKind,
    pub key: Vec<u8>,
    pub end: Vec<u8>,
}

/// Returns a range of keys as etcdctl writes it.
pub fn permitted_range(key: &[u8], end: &[u8]) -> Vec<u8> {
    match end {
        [0] => [b"[", key, b", <open ended>"].concat(),
        _ => [b"[", key, b", ", end, b")"].concat(),
    }
}

impl Permission {
    fn line(&self) -> Vec<u8> {
        let (key, end) = (&self.key[..], &self.end[..]);
        let mut keys = match end {
            [] => key.to_vec(),
            _ => permitted_range(key, end),
        };
        if !key.is_empty() && prefix_end(key) == end {
            keys.extend([b" (prefix ", key, b")"].concat());
        }
        [b"\t", &screen::one_line(&keys)[..], b"\n"].concat()
    }

    fn message(&self) -> Value {
        let message = Message::default()
            .field(1, "permType", Value::Int(self.kind as i64))
            .field(2, "key", Value::Bytes(self.key.clone()))
            .field(3, "range_end", Value::Bytes(self.end.clone()));
        Value::Message(message)
    }
}

/// The response of `role get`.
pub struct Role {
    pub header: Header,
    pub name: String,
    pub permissions: Vec<Permission>,
}

impl Role {
    fn message(&self) -> Message {
        let permissions = self.permissions.iter().map(Permission::message);
        response_message(&self.header).field(2, "perm", Value::List(permissions.collect()))
    }
}

impl Printable for Role {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.line(format_args!("Role {}", screen::name(&self.name)))?;
        for (title, other) in [
            ("KV Read:", PermissionKind::Write),
            ("KV Write:", PermissionKind::Read),
        ] {
            to.line(title)?;
            let mut listed = self.permissions.iter().filter(|it| it.kind != other);
            listed.try_for_each(|permission| to.to.write_all(&permission.line()))?;
        }
        Ok(())
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.header_fields(&self.header)?;
        self.permissions.iter().try_for_each(|permission| {
            // etcdctl prints a second space here.
            to.field("PermType", format_args!(" {}", permission.kind.name()))?;
            to.field("Key", quote(&permission.key))?;
            to.field("RangeEnd", quote(&permission.end))
        })
    }

    fn json(&self, _hex: bool) -> Value {
        Value::Message(self.message())
    }

    fn protobuf(&self) -> Option<Message> {
        Some(self.message())
    }
}
