//! Bytes and strings of C.

use std::ffi::{CStr, OsStr, c_char};
use std::marker::PhantomData;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::{ptr, slice};

use super::boundary::present;
use crate::operation::ARGUMENT_BYTES_MAX;

/// Borrowed bytes, which need not end with 0. `{NULL, 0}` is empty. An argument has at most 16 MiB.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct quoin_bytes<'a> {
    // Unless it is NULL, it points to `size` bytes that do not change during `'a`.
    data: *const c_char,
    size: usize,
    lender: PhantomData<&'a [u8]>,
}

impl Default for quoin_bytes<'_> {
    fn default() -> Self {
        quoin_bytes {
            data: ptr::null(),
            size: 0,
            lender: PhantomData,
        }
    }
}

impl<'a> quoin_bytes<'a> {
    pub fn lend(bytes: &'a [u8]) -> quoin_bytes<'a> {
        // An empty vector has no valid address, which functions such as `memcmp` need.
        let data = if bytes.is_empty() {
            c"".as_ptr()
        } else {
            bytes.as_ptr().cast()
        };
        quoin_bytes {
            data,
            size: bytes.len(),
            lender: PhantomData,
        }
    }

    /// Returns the bytes of the argument with this name, or the reason to refuse them.
    pub fn read(self, name: &str) -> Result<&'a [u8], String> {
        match self.size {
            0 => Ok(&[]),
            _ if self.data.is_null() => Err(format!("`{name}` is NULL")),
            size if size > ARGUMENT_BYTES_MAX => Err(format!(
                "`{name}` is too large: it has {size} bytes, and no server accepts more than {ARGUMENT_BYTES_MAX}"
            )),
            // SAFETY: `data` is not NULL, so it points to `size` bytes, which are far fewer than `isize::MAX`.
            size => Ok(unsafe { slice::from_raw_parts(self.data.cast(), size) }),
        }
    }

    pub fn copy(self, name: &str) -> Result<Vec<u8>, String> {
        self.read(name).map(<[u8]>::to_vec)
    }
}

/// An argument that is a string of C, or NULL.
#[derive(Clone, Copy)]
pub struct Text<'a>(Option<&'a CStr>);

impl<'a> Text<'a> {
    /// # Safety
    ///
    /// `text` is NULL, or a string that ends with 0 and does not change during `'a`.
    pub unsafe fn new(text: *const c_char) -> Text<'a> {
        // SAFETY: the caller guarantees it.
        Text((!text.is_null()).then(|| unsafe { CStr::from_ptr(text) }))
    }

    pub fn utf8(self, name: &str) -> Result<&'a str, String> {
        // The message leaves out the text, which may be a password.
        let text = present(self.0, name)?.to_str();
        text.map_err(|_| format!("`{name}` is not valid UTF-8"))
    }

    /// The name of a file may have any encoding.
    pub fn path(self) -> Option<PathBuf> {
        self.0.map(|path| OsStr::from_bytes(path.to_bytes()).into())
    }
}

/// Returns the version of the library, such as "1.2.3". The string is static. Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_version() -> *const c_char {
    concat!(env!("CARGO_PKG_VERSION"), "\0").as_ptr().cast()
}

/// Returns the bytes of a string without its final 0; they borrow `text`. NULL gives bytes that every function
/// refuses. Thread-safe.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quoin_text<'a>(text: *const c_char) -> quoin_bytes<'a> {
    // SAFETY: the header asks for a string or NULL.
    match unsafe { Text::new(text) } {
        Text(Some(text)) => quoin_bytes::lend(text.to_bytes()),
        Text(None) => quoin_bytes {
            size: 1,
            ..quoin_bytes::default()
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_checked_before_a_byte_is_read() {
        let bytes = |size| quoin_bytes {
            size,
            ..quoin_bytes::lend(b"k")
        };
        assert_eq!(bytes(1).read("key"), Ok(&b"k"[..]));
        for size in [ARGUMENT_BYTES_MAX + 1, usize::MAX] {
            assert!(bytes(size).read("key").unwrap_err().contains("too large"));
        }
        assert_eq!(quoin_bytes::default().copy("key"), Ok(Vec::new()));
    }
}
