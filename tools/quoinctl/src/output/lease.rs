//! Prints the responses about leases.

use super::{Message, Printable, Printer, Value, header_message, response_message};
use crate::go_text::lease_id;
use crate::go_text::quote;
use crate::screen;
use quoin_client::ClientResponse;
use quoin_protocol::api::{
    Header, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseTimeToLiveResponse,
};
use std::io;

/// A revoked lease.
pub struct Revoked {
    pub header: Header,
    pub id: i64,
}

fn lease_fields(header: &Header, id: i64, ttl: i64, to: &mut Printer<'_>) -> io::Result<()> {
    to.header_fields(header)?;
    to.lease_field("ID", id)?;
    to.field("TTL", ttl)
}

fn lease_message(header: &Header, id: i64, ttl: i64) -> Message {
    header_message(header)
        .json_field("ID", Value::Int(id))
        .json_field("TTL", Value::Int(ttl))
}

impl Printable for ClientResponse<LeaseGrantResponse> {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        let LeaseGrantResponse { id, ttl } = self.body;
        to.line(format_args!(
            "lease {} granted with TTL({ttl}s)",
            lease_id(id)
        ))
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        lease_fields(&self.header, self.body.id, self.body.ttl, to)
    }

    fn json(&self, _hex: bool) -> Value {
        let message = lease_message(&self.header, self.body.id, self.body.ttl);
        Value::Message(message.json_field("Error", Value::Text(String::new())))
    }
}

impl Printable for ClientResponse<LeaseKeepAliveResponse> {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        let LeaseKeepAliveResponse { id, ttl } = self.body;
        to.line(format_args!(
            "lease {} keepalived with TTL({ttl})",
            lease_id(id)
        ))
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        lease_fields(&self.header, self.body.id, self.body.ttl, to)
    }

    fn json(&self, _hex: bool) -> Value {
        Value::Message(lease_message(&self.header, self.body.id, self.body.ttl))
    }
}

impl Printable for Revoked {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.line(format_args!("lease {} revoked", lease_id(self.id)))
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.header_fields(&self.header)
    }

    fn json(&self, _hex: bool) -> Value {
        Value::Message(response_message(&self.header))
    }
}

/// The remaining time of a lease, and its keys if they were requested.
pub struct LeaseInfo {
    pub header: Header,
    pub lease: LeaseTimeToLiveResponse,
    pub with_keys: bool,
}

impl Printable for LeaseInfo {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        let LeaseTimeToLiveResponse {
            id,
            ttl,
            granted_ttl,
            keys,
            ..
        } = &self.lease;
        let id = lease_id(*id);
        if *granted_ttl == 0 && *ttl == -1 {
            return to.line(format_args!("lease {id} already expired"));
        }
        write!(
            to.to,
            "lease {id} granted with TTL({granted_ttl}s), remaining({ttl}s)"
        )?;
        if self.with_keys {
            write!(to.to, ", attached keys([")?;
            to.to.write_all(&screen::one_line(&keys.join(&b' ')))?;
            write!(to.to, "])")?;
        }
        to.line("")
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        lease_fields(&self.header, self.lease.id, self.lease.ttl, to)?;
        to.field("GrantedTTL", self.lease.granted_ttl)?;
        let mut keys = self.lease.keys.iter();
        keys.try_for_each(|key| to.field("Key", quote(key)))
    }

    fn json(&self, _hex: bool) -> Value {
        let keys = match &self.lease.keys[..] {
            [] => Value::Null,
            keys => Value::List(keys.iter().cloned().map(Value::Bytes).collect()),
        };
        let message = header_message(&self.header)
            .json_field("id", Value::Int(self.lease.id))
            .json_field("ttl", Value::Int(self.lease.ttl))
            .json_field("granted-ttl", Value::Int(self.lease.granted_ttl))
            .json_field("keys", keys);
        Value::Message(message)
    }
}

// The ids of all leases.
impl Printable for ClientResponse<Vec<i64>> {
    fn simple(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.line(format_args!("found {} leases", self.body.len()))?;
        let mut ids = self.body.iter();
        ids.try_for_each(|id| to.line(lease_id(*id)))
    }

    fn fields(&self, to: &mut Printer<'_>) -> io::Result<()> {
        to.header_fields(&self.header)?;
        self.body
            .iter()
            .try_for_each(|id| to.lease_field("ID", *id))
    }

    fn json(&self, _hex: bool) -> Value {
        let lease = |id: &i64| Value::Message(Message::default().json_field("id", Value::Int(*id)));
        let leases = Value::List(self.body.iter().map(lease).collect());
        Value::Message(header_message(&self.header).json_field("leases", leases))
    }
}
