//! Validated access to an archive, and the check that it is canonical.
//!
//! rkyv's own validation proves that every vector lies within the body. The check here proves the
//! rest: the vectors follow each other without gaps in the order of the fields, from the first byte
//! of the body to the root, which ends the body. So each value has exactly one valid body, without
//! unused bytes.

use rkyv::Portable;
use rkyv::api::low::{LowValidator, access};
use rkyv::bytecheck::CheckBytes;
use rkyv::rancor::Failure;
use rkyv::vec::ArchivedVec;

use super::Malformed;

/// The position at which the next vector of a body must begin.
pub(super) struct Validator {
    next: usize,
}

impl Validator {
    /// Returns the archive that fills `body`, and begins the check at its first byte.
    #[inline]
    pub fn open<T>(body: &[u8]) -> Result<(&T, Validator), Malformed>
    where
        T: Portable + for<'c> CheckBytes<LowValidator<'c, Failure>>,
    {
        match access::<T, Failure>(body) {
            Ok(root) => Ok((
                root,
                Validator {
                    next: body.as_ptr().addr(),
                },
            )),
            Err(Failure) => Err(Malformed::BadArchive),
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
    T: Portable + for<'c> CheckBytes<LowValidator<'c, Failure>> + 'a,
{
    let (root, mut validator) = Validator::open::<T>(body)?;
    let message = read(root, &mut validator)?;
    validator.close(root)?;
    Ok(message)
}

/// Returns the archive that fills `body`: a single struct without vectors.
pub(super) fn decode_flat<T>(body: &[u8]) -> Result<&T, Malformed>
where
    T: Portable + for<'c> CheckBytes<LowValidator<'c, Failure>>,
{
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
