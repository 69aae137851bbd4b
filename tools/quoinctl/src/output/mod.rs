//! Prints responses in the formats that etcdctl has: simple, fields, json, protobuf and table.

mod atomic;
mod auth;
mod endpoints;
mod kv;
mod lease;
mod members;
mod message;
mod range;
mod recovery;
mod role;
mod snapshot;
mod table;

pub use auth::{AuthChange, AuthStatus, Listing, Names};
pub use endpoints::{
    EndpointDisk, EndpointHash, EndpointHealth, EndpointStatus, alarm_kind, format_bytes,
};
pub use kv::{WatchReport, event_kind};
pub use lease::{LeaseInfo, Revoked};
pub use members::{LeaderMoved, Member, MemberChange, Members, WantedMembers};
pub use message::{Message, Value};
pub use range::PrintPair;
pub use recovery::{Kept, Recovery, Silent, Step, Survivor, Verdict};
pub use role::{Permission, PermissionKind, Role, permitted_range};
pub use snapshot::{FileHash, SnapshotStatus};
pub use table::Table;

use crate::error::{CommandError, exit, exit_code};
use crate::go_text::{lease_id, quote};
use crate::screen;
use clap::ValueEnum;
use quoin_protocol::api::{Header, OwnedKeyValue};
use std::fmt::Display;
use std::io::{self, Write};

/// The value of `--write-out`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Format {
    /// One line for each field
    Fields,
    /// One line of JSON for each response
    Json,
    /// The response as etcd's protobuf message
    Protobuf,
    /// Text for people and scripts
    #[default]
    Simple,
    /// A table, for members and endpoints
    Table,
}

impl Format {
    /// Returns whether this is JSON, for a command that has only that format and the simple one.
    pub fn is_json(self) -> Result<bool, CommandError> {
        match self {
            Format::Simple | Format::Json => Ok(self == Format::Json),
            _ => Err(exit(
                exit_code::BAD_FEATURE,
                "this command prints only the formats simple and json",
            )),
        }
    }
}

/// A response that can be printed. A format that a response does not have is refused, as by
/// etcdctl.
pub trait Printable {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()>;
    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()>;
    fn json(&self, hex: bool) -> Value;
    fn protobuf(&self) -> Option<Message> {
        None
    }
    fn table(&self) -> Option<Table> {
        None
    }
}

/// Where responses are printed, and how.
pub struct Output<'a> {
    pub format: Format,
    pub printer: Printer<'a>,
}

impl Output<'_> {
    /// Prints a response.
    pub fn print(&mut self, response: &impl Printable) -> Result<(), CommandError> {
        let printer = &mut self.printer;
        match self.format {
            Format::Simple => response.simple(printer)?,
            Format::Fields => response.fields(printer)?,
            Format::Json => printer.line(response.json(printer.hex).to_json())?,
            Format::Protobuf => {
                let message = response.protobuf().ok_or_else(|| unsupported("protobuf"))?;
                printer.to.write_all(&message.to_protobuf())?;
            }
            Format::Table => {
                let table = response.table().ok_or_else(|| unsupported("table"))?;
                table.write(printer.to)?;
            }
        }
        Ok(())
    }

    /// Refuses the one format that responses about keys lack. A command calls this before a write whose result
    /// would otherwise be lost.
    pub fn refuse_table(&self) -> Result<(), CommandError> {
        match self.format {
            Format::Table => Err(unsupported("table")),
            _ => Ok(()),
        }
    }

    /// Prints a response and flushes the output, for commands that run until they are stopped.
    pub fn print_now(&mut self, response: &impl Printable) -> Result<(), CommandError> {
        self.print(response)?;
        Ok(self.printer.to.flush()?)
    }
}

fn unsupported(format: &str) -> CommandError {
    let message = format!(
        "{format} not supported as output format for this command; simple, fields and json are"
    );
    exit(exit_code::BAD_FEATURE, message)
}

/// Writes the parts of responses as text.
pub struct Printer<'a> {
    pub to: &'a mut dyn Write,
    /// Whether bytes and ids are written in hexadecimal.
    pub hex: bool,
    /// Whether only the values of pairs are written.
    pub value_only: bool,
}

impl Printer<'_> {
    pub fn line(&mut self, text: impl Display) -> io::Result<()> {
        writeln!(self.to, "{text}")
    }

    /// Writes a field, as Go's `Println` does with the name in quotes.
    fn field(&mut self, name: &str, value: impl Display) -> io::Result<()> {
        writeln!(self.to, "\"{name}\" : {value}")
    }

    /// Writes the id of a member or of the cluster.
    fn id_field(&mut self, name: &str, id: u64) -> io::Result<()> {
        if self.hex {
            self.field(name, format_args!("{id:x}"))
        } else {
            self.field(name, id)
        }
    }

    fn lease_field(&mut self, name: &str, id: i64) -> io::Result<()> {
        if self.hex {
            self.field(name, lease_id(id))
        } else {
            self.field(name, id)
        }
    }

    fn header_fields(&mut self, header: &Header) -> io::Result<()> {
        self.id_field("ClusterID", header.cluster_id)?;
        self.id_field("MemberID", header.member_id)?;
        if header.revision > 0 {
            self.field("Revision", header.revision)?;
        }
        self.field("RaftTerm", header.raft_term)
    }

    /// Writes the fields of a pair, with a prefix in front of their names.
    fn pair_fields(&mut self, prefix: &str, kv: &OwnedKeyValue) -> io::Result<()> {
        self.field(&format!("{prefix}Key"), quote(&kv.key))?;
        self.field(&format!("{prefix}CreateRevision"), kv.create_revision)?;
        self.field(&format!("{prefix}ModRevision"), kv.mod_revision)?;
        self.field(&format!("{prefix}Version"), kv.version)?;
        self.field(&format!("{prefix}Value"), quote(&kv.value))?;
        self.lease_field(&format!("{prefix}Lease"), kv.lease)
    }

    /// Writes the key on one line and the value on the next.
    fn pair(&mut self, kv: &OwnedKeyValue) -> io::Result<()> {
        if !self.value_only {
            self.key(&kv.key)?;
        }
        self.bytes(&kv.value)
    }

    fn key(&mut self, key: &[u8]) -> io::Result<()> {
        if self.hex {
            self.bytes(key)
        } else {
            self.bytes(&screen::one_line(key))
        }
    }

    fn bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.hex {
            bytes
                .iter()
                .try_for_each(|byte| write!(self.to, "\\x{byte:02x}"))?
        } else {
            self.to.write_all(bytes)?
        }
        self.to.write_all(b"\n")
    }
}

/// Returns the fields of a response's header.
fn header_message(header: &Header) -> Message {
    Message::default()
        .field(1, "cluster_id", Value::Uint(header.cluster_id))
        .field(2, "member_id", Value::Uint(header.member_id))
        .field(3, "revision", Value::Int(header.revision))
        .field(4, "raft_term", Value::Uint(header.raft_term))
}

/// Begins the message of a response with its header.
fn response_message(header: &Header) -> Message {
    Message::default().field(1, "header", Value::Message(header_message(header)))
}

/// Returns a field with a list of texts.
fn text_list(texts: &[String]) -> Value {
    Value::List(texts.iter().cloned().map(Value::Text).collect())
}
