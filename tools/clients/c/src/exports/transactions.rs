//! Builds transactions.

use std::ptr;

use quoin_protocol::api::{CompareResult, CompareTarget};

use super::boundary::dispose;
use super::bytes::quoin_bytes;
use super::holds::hold_of;
use crate::operation::{Branch, Condition, Operand, Operation, Txn};
use crate::request::quoin_request;
use crate::result::quoin_hold;

/// The number of a key that a condition compares. All are 0 for a key that does not exist.
#[derive(Clone, Copy)]
#[repr(u32)]
pub enum quoin_field {
    /// The number of writes since the key was created.
    QUOIN_VERSION = 0,
    /// The revision that created the key.
    QUOIN_CREATE_REVISION = 1,
    /// The revision of the key's last change.
    QUOIN_MOD_REVISION = 2,
    /// The id of the key's lease.
    QUOIN_LEASE = 3,
}

/// How a key must relate to the operand: with `QUOIN_LESS`, its field or value is the smaller one.
#[derive(Clone, Copy)]
#[repr(u32)]
pub enum quoin_relation {
    QUOIN_EQUAL = 0,
    QUOIN_NOT_EQUAL = 1,
    QUOIN_LESS = 2,
    QUOIN_GREATER = 3,
}

fn target_of(field: u32, number: i64) -> Result<CompareTarget<'static>, String> {
    let targets = [
        (quoin_field::QUOIN_VERSION, CompareTarget::Version(number)),
        (
            quoin_field::QUOIN_CREATE_REVISION,
            CompareTarget::Create(number),
        ),
        (quoin_field::QUOIN_MOD_REVISION, CompareTarget::Mod(number)),
        (quoin_field::QUOIN_LEASE, CompareTarget::Lease(number)),
    ];
    let found = targets.into_iter().find(|(it, _)| *it as u32 == field);
    let (_, target) =
        found.ok_or_else(|| format!("`field` is {field}, which is no quoin_field"))?;
    Ok(target)
}

fn result_of(relation: u32) -> Result<CompareResult, String> {
    let results = [
        (quoin_relation::QUOIN_EQUAL, CompareResult::Equal),
        (quoin_relation::QUOIN_NOT_EQUAL, CompareResult::NotEqual),
        (quoin_relation::QUOIN_LESS, CompareResult::Less),
        (quoin_relation::QUOIN_GREATER, CompareResult::Greater),
    ];
    let found = results.into_iter().find(|(it, _)| *it as u32 == relation);
    let (_, result) =
        found.ok_or_else(|| format!("`relation` is {relation}, which is no quoin_relation"))?;
    Ok(result)
}

fn add_condition(
    function: &str,
    txn: Option<&mut quoin_request>,
    build: impl FnOnce() -> Result<Condition, String>,
) {
    if let Some(txn) = txn {
        txn.extend_txn(function, |txn| txn.add_condition(build()?));
    }
}

/// Takes raw pointers, because the two may be the same.
///
/// # Safety
///
/// Each pointer is NULL, or a request that nothing has consumed and no other thread uses.
unsafe fn add_operation(
    function: &str,
    branch: Branch,
    txn: *mut quoin_request,
    operation: *mut quoin_request,
) {
    let is_itself = ptr::eq(txn, operation);
    // SAFETY: the caller guarantees that the request is valid.
    let txn = unsafe { txn.as_mut() };
    let operation = if operation.is_null() || is_itself {
        None
    } else {
        // SAFETY: the request is a box that the caller gives up, and `txn` does not borrow it.
        Some(unsafe { Box::from_raw(operation) })
    };
    match (txn, operation) {
        (None, operation) => dispose(operation),
        (Some(txn), None) if is_itself => {
            txn.refuse(function, "a transaction cannot contain itself")
        }
        (Some(txn), None) => txn.refuse(function, "`operation` is NULL"),
        (Some(txn), Some(operation)) => {
            if let Some(operation) = txn.accept_operation(function, *operation) {
                txn.extend_txn(function, |txn| txn.add_operation(branch, operation));
            }
        }
    }
}

/// Begins a transaction. If all its conditions hold, it runs the operations of `quoin_txn_then`, and otherwise those of
/// `quoin_txn_else`, all in one revision. The caller owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_txn() -> Box<quoin_request> {
    quoin_request::new("quoin_txn", || Ok(Operation::Txn(Txn::default())))
}

/// Adds a condition on a number of a key. `field` is a `quoin_field`, and `relation` a `quoin_relation`. Borrows `txn`,
/// and copies the key. Not thread-safe for one transaction.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_txn_if(
    txn: Option<&mut quoin_request>,
    key: quoin_bytes<'_>,
    field: u32,
    relation: u32,
    number: i64,
) {
    add_condition("quoin_txn_if", txn, || {
        Ok(Condition {
            key: key.copy("key")?,
            result: result_of(relation)?,
            operand: Operand::Number(target_of(field, number)?),
        })
    });
}

/// Adds a condition on the value of a key, which is false if the key does not exist. `relation` is a `quoin_relation`.
/// Borrows `txn`, and copies the bytes. Not thread-safe for one transaction.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_txn_if_value(
    txn: Option<&mut quoin_request>,
    key: quoin_bytes<'_>,
    relation: u32,
    value: quoin_bytes<'_>,
) {
    add_condition("quoin_txn_if_value", txn, || {
        Ok(Condition {
            key: key.copy("key")?,
            result: result_of(relation)?,
            operand: Operand::Value(value.copy("value")?),
        })
    });
}

/// Adds the condition that a lock or a leadership is still held, which the server checks. So any client of the cluster
/// may run the transaction. Borrows both arguments only during this call. Not thread-safe for one transaction.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_txn_if_held(txn: Option<&mut quoin_request>, hold: Option<&quoin_hold>) {
    add_condition("quoin_txn_if_held", txn, || {
        let hold = hold_of(hold)?;
        let key = hold
            .key
            .clone()
            .ok_or("`hold` is a lease, not a lock or a leadership")?;
        Ok(Condition {
            key,
            result: CompareResult::Equal,
            operand: Operand::Number(CompareTarget::Create(hold.fence)),
        })
    });
}

/// Adds an operation that runs if all conditions hold: a get, put, delete, add, append, claim or transaction. Borrows
/// `txn`, and consumes `operation`, unless that is `txn` itself, which is a bad argument. Not thread-safe for one
/// transaction.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quoin_txn_then(txn: *mut quoin_request, operation: *mut quoin_request) {
    // SAFETY: the header asks for requests or NULL.
    unsafe { add_operation("quoin_txn_then", Branch::Then, txn, operation) }
}

/// Like `quoin_txn_then`, for an operation that runs if a condition does not hold. Borrows `txn`, and consumes
/// `operation`. Not thread-safe for one transaction.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quoin_txn_else(txn: *mut quoin_request, operation: *mut quoin_request) {
    // SAFETY: the header asks for requests or NULL.
    unsafe { add_operation("quoin_txn_else", Branch::Else, txn, operation) }
}
