//! Validated access to an archive, and the check that it is canonical.
//!
//! rkyv's own validation proves that every vector lies within the body. The check here proves the
//! rest: the vectors follow each other without gaps in the order of the fields, from the first byte
//! of the body to the root, which ends the body. So each value has exactly one valid body, without
//! unused bytes.

use std::any::Any;
use std::fmt;

use rkyv::Portable;
use rkyv::api::low::{LowValidator, access};
use rkyv::bytecheck::{CheckBytes, StructCheckContext};
use rkyv::rancor::{Failure, Source, Trace};
use rkyv::vec::ArchivedVec;

use super::Malformed;

/// An archived struct that rkyv can validate, with either type of error.
pub(super) trait Root:
    Portable
    + for<'c> CheckBytes<LowValidator<'c, Failure>>
    + for<'c> CheckBytes<LowValidator<'c, InvalidField>>
{
}

impl<T> Root for T where
    T: Portable
        + for<'c> CheckBytes<LowValidator<'c, Failure>>
        + for<'c> CheckBytes<LowValidator<'c, InvalidField>>
{
}

/// An error of rkyv's validation that keeps the name of the innermost field. It has none if the root
/// itself lies outside the body.
#[derive(Debug)]
pub(super) struct InvalidField(Option<&'static str>);

impl fmt::Display for InvalidField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invalid {}", self.0.unwrap_or("root"))
    }
}

impl std::error::Error for InvalidField {}

impl Trace for InvalidField {
    fn trace<R>(self, trace: R) -> Self
    where
        R: fmt::Debug + fmt::Display + Send + Sync + 'static,
    {
        let context = (&trace as &dyn Any).downcast_ref::<StructCheckContext>();
        InvalidField(self.0.or(context.map(|context| context.field_name)))
    }
}

impl Source for InvalidField {
    fn new<T: std::error::Error + Send + Sync + 'static>(_: T) -> Self {
        InvalidField(None)
    }
}

/// Validates a refused body again to find the cause. The first validation has an empty type of error,
/// so that valid bodies do not pay for this.
#[cold]
#[inline(never)]
fn explain<T: Root>(body: &[u8]) -> Malformed {
    match access::<T, InvalidField>(body) {
        Err(InvalidField(Some(field))) => Malformed::BadArchive(field),
        _ => Malformed::TooShort {
            bytes: body.len() as u64,
            needed: size_of::<T>() as u64,
        },
    }
}

/// The position at which the next vector of a body must begin.
pub(super) struct Validator {
    next: usize,
}

impl Validator {
    /// Returns the archive that fills `body`, and begins the check at its first byte.
    #[inline]
    pub fn open<T: Root>(body: &[u8]) -> Result<(&T, Validator), Malformed> {
        match access::<T, Failure>(body) {
            Ok(root) => Ok((
                root,
                Validator {
                    next: body.as_ptr().addr(),
                },
            )),
            Err(Failure) => Err(explain::<T>(body)),
        }
    }

    /// Checks and skips a vector whose elements contain no vectors, or only ones that were already
    /// checked.
    #[inline]
    pub fn vec<'a, T>(&mut self, vec: &'a ArchivedVec<T>) -> Result<&'a [T], Malformed> {
        let slice = vec.as_slice();
        self.check_position(slice.as_ptr().addr(), size_of_val(slice))?;
        Ok(slice)
    }

    /// Ends the check at the root.
    #[inline]
    pub fn close<T>(mut self, root: &T) -> Result<(), Malformed> {
        self.check_position(std::ptr::from_ref(root).addr(), size_of::<T>())
    }

    #[inline]
    fn check_position(&mut self, address: usize, bytes: usize) -> Result<(), Malformed> {
        if address != self.next {
            return Err(Malformed::NotCanonical);
        }
        // The sum is within the body, so it cannot overflow.
        self.next += bytes;
        Ok(())
    }
}

/// Decodes the archive that fills `body`. `read` has to check each vector, in the order of the
/// bytes.
#[inline]
pub(super) fn decode<'a, T, R>(
    body: &'a [u8],
    read: impl FnOnce(&'a T, &mut Validator) -> Result<R, Malformed>,
) -> Result<R, Malformed>
where
    T: Root + 'a,
{
    let (root, mut validator) = Validator::open::<T>(body)?;
    let message = read(root, &mut validator)?;
    validator.close(root)?;
    Ok(message)
}

/// Returns the archive that fills `body`: a single struct without vectors.
pub(super) fn decode_flat<T: Root>(body: &[u8]) -> Result<&T, Malformed> {
    decode(body, |root, _| Ok(root))
}

/// Decodes a flag, which must be 0 or 1.
#[inline]
pub(super) fn flag(byte: u8, field: &'static str) -> Result<bool, Malformed> {
    match byte {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(Malformed::BadValue(field)),
    }
}

/// Checks option bits, of which only those in `known` may be set.
#[inline]
pub(super) fn options(bits: u8, known: u8) -> Result<u8, Malformed> {
    match bits & !known {
        0 => Ok(bits),
        _ => Err(Malformed::BadValue("options")),
    }
}

/// Checks that a body is empty.
pub fn decode_empty(body: &[u8]) -> Result<(), Malformed> {
    match body {
        [] => Ok(()),
        _ => Err(Malformed::NotCanonical),
    }
}
