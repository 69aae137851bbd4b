//! Executes adds.

use super::decisions::Sum;
use crate::apply::failure::Failure;
use crate::apply::lease;
use crate::apply::progress::CommandStatus;
use core::fmt::NumBuffer;
use quoin_protocol::api::{AddRequest, AddResponse, Error, OutOfBoundsResponse, Response};
use quoin_storage::mvcc::{ScanItem, View, WriteTxn};
use quoin_storage::tree::{TreeRead, TreeWrite};

/// The length of `i64::MIN` in decimal. No longer value counts as a number.
const NUMBER_BYTES_MAX: usize = 20;

/// Executes an add that is a command of its own.
#[inline]
pub fn run<T: TreeWrite>(
    store: &mut WriteTxn<'_, T>,
    request: &AddRequest<'_>,
) -> Result<CommandStatus, Failure> {
    let decided = decide(&store.view(), request)?;
    Ok(CommandStatus::responded(match decided {
        Ok(sum) => write(store, request, sum)?,
        Err(refused) => Response::OutOfBounds(refused),
    }))
}

/// Returns what an add writes, or the bound that cancels it.
#[inline]
pub fn decide<T: TreeRead>(
    view: &View<'_, T>,
    request: &AddRequest<'_>,
) -> Result<Result<Sum, OutOfBoundsResponse>, Failure> {
    lease::check(view.tree(), request.lease)?;
    let (before, lease) = match view.item(request.key, 0)? {
        Some(item) => (number_of(&item)?, item.latest.lease),
        None => (0, request.lease),
    };
    // The bounds come first, so that a sum between two of them never fails with an overflow.
    let sum = i128::from(before) + i128::from(request.delta);
    let is_above = request.ceiling.is_some_and(|it| sum > i128::from(it));
    let is_below = request.floor.is_some_and(|it| sum < i128::from(it));
    if is_above || is_below {
        let key = request.key.to_vec();
        return Ok(Err(OutOfBoundsResponse::new(key, before, is_above)));
    }
    let value = i64::try_from(sum).map_err(|_| Error::Overflow)?;
    Ok(Ok(Sum { value, lease }))
}

#[inline]
pub fn write<T: TreeWrite>(
    store: &mut WriteTxn<'_, T>,
    request: &AddRequest<'_>,
    sum: Sum,
) -> Result<Response, Failure> {
    let mut buffer = NumBuffer::new();
    let decimal = sum.value.format_into(&mut buffer);
    store.put(request.key, decimal.as_bytes(), sum.lease)?;
    Ok(Response::Add(AddResponse::new(sum.value)))
}

/// Reads a value that consists of an optional sign and decimal digits.
#[inline]
fn number_of(item: &ScanItem<'_>) -> Result<i64, Failure> {
    // A long value is neither read nor decompressed.
    if item.latest.value_len as usize > NUMBER_BYTES_MAX {
        return Err(Error::NotANumber.into());
    }
    let bytes = item.value()?.decompress(item.key)?;
    let text = std::str::from_utf8(&bytes).map_err(|_| Error::NotANumber)?;
    Ok(text.parse::<i64>().map_err(|_| Error::NotANumber)?)
}
