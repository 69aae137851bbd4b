//! `add`, `append` and `claim`, which are also requests of `txn`.

use super::kv::{parse_lease, parse_ttl, value_from_stdin};
use crate::context::Context;
use crate::error::{CommandError, exit, exit_code};
use crate::go_text::{parse_integer, quote};
use clap::Args;
use quoin_client::{ClientError, ClientResponse};
use quoin_protocol::api::{
    AddRequest, AppendRequest, ClaimAction, ClaimPrefixes, ClaimRequest, Header, Request, Response,
};
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};

#[derive(Debug, Args)]
pub struct AddArgs {
    /// The key
    key: OsString,
    /// The number to add, in decimal; it may be negative
    #[arg(default_value_t = 1, allow_negative_numbers = true)]
    delta: i64,
    /// Write nothing if the sum would be below this number
    #[arg(long, value_name = "N", value_parser = parse_integer::<i64>)]
    floor: Option<i64>,
    /// Write nothing if the sum would be above this number
    #[arg(long, value_name = "N", value_parser = parse_integer::<i64>)]
    ceiling: Option<i64>,
    /// The lease that a missing key gets, in hexadecimal; an existing key keeps its own
    #[arg(long, value_name = "ID", value_parser = parse_lease)]
    lease: Option<i64>,
}

impl AddArgs {
    pub fn request(&self) -> AddRequest<'_> {
        let mut request = AddRequest::new(self.key.as_bytes(), self.delta);
        request.floor = self.floor;
        request.ceiling = self.ceiling;
        request.with_lease(self.lease.unwrap_or(0))
    }
}

pub fn add(context: &mut Context<'_>, arguments: &AddArgs) -> Result<(), CommandError> {
    context.output.refuse_table()?;
    let response = send(context, &Request::Add(arguments.request()))?;
    print_response(context, response)
}

#[derive(Debug, Args)]
pub struct AppendArgs {
    /// The beginning of the key
    prefix: OsString,
    /// The value; read from standard input if it is not given
    value: Option<OsString>,
    /// The end of the key; the appends of one transaction to the same prefix need different ones
    #[arg(long, value_name = "TEXT")]
    suffix: Option<OsString>,
    /// The lease to attach, in hexadecimal
    #[arg(long, value_name = "ID", value_parser = parse_lease)]
    lease: Option<i64>,
}

impl AppendArgs {
    pub fn has_value(&self) -> bool {
        self.value.is_some()
    }

    pub fn request(&self) -> AppendRequest<'_> {
        let value = self.value.as_deref().unwrap_or_default();
        let suffix = self.suffix.as_deref().unwrap_or_default();
        AppendRequest::new(self.prefix.as_bytes(), value.as_bytes())
            .with_suffix(suffix.as_bytes())
            .with_lease(self.lease.unwrap_or(0))
    }
}

pub fn append(context: &mut Context<'_>, mut arguments: AppendArgs) -> Result<(), CommandError> {
    context.output.refuse_table()?;
    if !arguments.has_value() {
        arguments.value = Some(OsString::from_vec(value_from_stdin("append")?));
    }
    let response = send(context, &Request::Append(arguments.request()))?;
    print_response(context, response)
}

#[derive(Debug, Args)]
pub struct ClaimArgs {
    /// The prefix of the items
    items: OsString,
    /// The prefix of their marks; neither prefix may begin with the other
    marks: OsString,
    /// The maximum number of items
    #[arg(long, value_name = "N", value_parser = parse_integer::<u32>, default_value_t = 1)]
    limit: u32,
    #[command(flatten)]
    action: ActionFlags,
}

/// What becomes of the items. There is no default, because a delete cannot be taken back.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct ActionFlags {
    /// Mark the items with this lease, in hexadecimal
    #[arg(long, value_name = "ID", value_parser = parse_lease)]
    lease: Option<i64>,
    /// Mark the items for this time, using a dedicated lease
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl)]
    ttl: Option<i64>,
    /// Delete the items instead of marking them
    #[arg(long)]
    delete: bool,
}

impl ClaimArgs {
    /// Whether `claim` grants a new lease for the marks.
    pub fn has_own_lease(&self) -> bool {
        self.action.ttl.is_some()
    }

    pub fn request(&self) -> ClaimRequest<'_> {
        let action = if self.action.delete {
            ClaimAction::Delete
        } else {
            let lease = self.action.lease.unwrap_or(0);
            ClaimAction::Mark { lease }
        };
        let prefixes = ClaimPrefixes::new(self.items.as_bytes(), self.marks.as_bytes());
        ClaimRequest::new(prefixes, self.limit, action)
    }
}

pub fn claim(context: &mut Context<'_>, mut arguments: ClaimArgs) -> Result<(), CommandError> {
    context.output.refuse_table()?;
    let client = context.client();
    if let Some(ttl) = arguments.action.ttl {
        arguments.action.lease = Some(client.lease_grant(ttl)?.body.id);
    }
    let request = arguments.request();
    let response = send(context, &Request::Claim(request));
    let has_items = response
        .as_ref()
        .is_ok_and(|it| matches!(&it.body, Response::Claim(claim) if !claim.kvs.is_empty()));
    if arguments.has_own_lease() && !has_items {
        // This also releases the marks of a claim whose response was lost. If it fails, the lease expires by itself.
        let _ = client.lease_revoke(request.lease());
    }
    print_response(context, response?)?;
    if has_items {
        Ok(())
    } else {
        let prefix = quote(request.prefixes.items);
        let message = format!("there is no unmarked item below {prefix}");
        Err(exit(exit_code::NOTHING_WRITTEN, message))
    }
}

fn send(
    context: &Context<'_>,
    request: &Request<'_>,
) -> Result<ClientResponse<Response>, CommandError> {
    let response = context.client().request(request);
    response.map_err(|error| context.refusal_of(request, error))
}

/// Prints the response to an atomic operation or a transaction, and then fails if a bound has cancelled it.
pub fn print_response(
    context: &mut Context<'_>,
    response: ClientResponse<Response>,
) -> Result<(), CommandError> {
    fn with<T>(header: Header, body: T) -> ClientResponse<T> {
        ClientResponse { header, body }
    }
    let (output, header) = (&mut context.output, response.header);
    match response.body {
        Response::Add(body) => output.print(&with(header, body)),
        Response::Append(body) => output.print(&with(header, body)),
        Response::Claim(body) => output.print(&with(header, body)),
        Response::Txn(body) => output.print(&with(header, body)),
        Response::OutOfBounds(body) => {
            let side = if body.above_ceiling {
                "above the ceiling"
            } else {
                "below the floor"
            };
            let (key, value) = (quote(&body.key), body.value);
            let message =
                format!("nothing was written: {key} is {value}, and the sum would be {side}");
            output.print(&with(header, body))?;
            Err(exit(exit_code::NOTHING_WRITTEN, message))
        }
        _ => Err(ClientError::WrongReply.into()),
    }
}
