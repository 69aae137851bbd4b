//! Executes appends.

use crate::apply::failure::Failure;
use crate::apply::lease;
use crate::apply::progress::CommandStatus;
use crate::command::CommandKind;
use quoin_protocol::api::{AppendRequest, AppendResponse, Response};
use quoin_storage::mvcc::WriteTxn;
use quoin_storage::tree::TreeWrite;

/// Executes an append that is a command of its own.
pub fn run<T: TreeWrite>(
    store: &mut WriteTxn<'_, T>,
    request: &AppendRequest<'_>,
    kind: CommandKind,
) -> Result<CommandStatus, Failure> {
    lease::check(store.tree(), request.lease)?;
    write(store, request, kind).map(CommandStatus::responded)
}

/// Writes the key. The caller has checked that the lease exists, if there is one.
pub fn write<T: TreeWrite>(
    store: &mut WriteTxn<'_, T>,
    request: &AppendRequest<'_>,
    kind: CommandKind,
) -> Result<Response, Failure> {
    let key = request.key_at(store.next_revision());
    store.put(&key, kind.value_of(request.value), request.lease)?;
    Ok(Response::Append(AppendResponse::new(key)))
}
