//! HPACK (RFC 7541), by nghttp2.
//!
//! A [`Decoder`] or an [`Encoder`] owns a live object of nghttp2, which nothing else points to. nghttp2 keeps no pointer
//! to our memory, except to the functions of the `allocator`, which are static.

use crate::allocator;
use crate::fields::Fields;
use crate::frame::ErrorCode;
use libnghttp2_sys as sys;
use std::ptr::{self, NonNull};
use std::slice;

/// The size of a table of fields, unless the client asks for a smaller one.
const TABLE_BYTES: usize = 4_096;

/// Decodes the header blocks of a connection, in their order.
#[derive(Debug)]
pub struct Decoder(NonNull<sys::nghttp2_hd_inflater>);

impl Decoder {
    pub fn new() -> Decoder {
        let mut inflater = ptr::null_mut();
        // SAFETY: see the module.
        unsafe { sys::nghttp2_hd_inflate_new2(&mut inflater, allocator::functions()) };
        Decoder(NonNull::new(inflater).expect("only an allocation can fail"))
    }

    /// Adds the fields in the next part of a block to `fields`. After an error, no further block can be decoded.
    pub fn decode(
        &mut self,
        mut part: &[u8],
        is_last: bool,
        fields: &mut Fields,
    ) -> Result<(), ErrorCode> {
        loop {
            let (mut field, mut flags) = (pair((b"", b"")), 0);
            // SAFETY: see the module. nghttp2 reads only these bytes.
            let used = unsafe {
                sys::nghttp2_hd_inflate_hd3(
                    self.0.as_ptr(),
                    &mut field,
                    &mut flags,
                    part.as_ptr(),
                    part.len(),
                    is_last.into(),
                )
            };
            part = &part[usize::try_from(used).map_err(|_| ErrorCode::Compression)?..];
            let has = |flag| flags.cast_unsigned() & flag != 0;
            if has(sys::NGHTTP2_HD_INFLATE_EMIT) {
                // SAFETY: both texts stay until the next call. Each ends with a NUL, so even an empty one is not null.
                unsafe {
                    fields.push(
                        slice::from_raw_parts(field.name, field.namelen),
                        slice::from_raw_parts(field.value, field.valuelen),
                    );
                }
            }
            if has(sys::NGHTTP2_HD_INFLATE_FINAL) {
                // SAFETY: see the module.
                unsafe { sys::nghttp2_hd_inflate_end_headers(self.0.as_ptr()) };
                return Ok(());
            }
            if part.is_empty() && !has(sys::NGHTTP2_HD_INFLATE_EMIT) {
                return Ok(());
            }
        }
    }
}

impl Drop for Decoder {
    fn drop(&mut self) {
        // SAFETY: see the module.
        unsafe { sys::nghttp2_hd_inflate_del(self.0.as_ptr()) };
    }
}

/// Encodes the header blocks of a connection, which must be sent in the same order.
#[derive(Debug)]
pub struct Encoder(NonNull<sys::nghttp2_hd_deflater>);

impl Encoder {
    pub fn new() -> Encoder {
        let mut deflater = ptr::null_mut();
        // SAFETY: see the module.
        unsafe { sys::nghttp2_hd_deflate_new2(&mut deflater, TABLE_BYTES, allocator::functions()) };
        Encoder(NonNull::new(deflater).expect("only an allocation can fail"))
    }

    /// Records the size of the table that the client allows.
    pub fn limit_table(&mut self, bytes: u32) {
        // SAFETY: see the module.
        unsafe { sys::nghttp2_hd_deflate_change_table_size(self.0.as_ptr(), bytes as usize) };
    }

    /// Appends a block to `out`.
    pub fn encode(&mut self, fields: &[(&[u8], &[u8])], out: &mut Vec<u8>) {
        let pairs = Vec::from_iter(fields.iter().copied().map(pair));
        let (deflater, first, count) = (self.0.as_ptr(), pairs.as_ptr(), pairs.len());
        // SAFETY: see the module. nghttp2 only reads the pairs, which point into `fields`. It writes at most as many
        // bytes as the spare capacity has, from its beginning, and returns their number.
        unsafe {
            out.reserve(sys::nghttp2_hd_deflate_bound(deflater, first, count));
            let spare = out.spare_capacity_mut();
            let into = spare.as_mut_ptr().cast();
            let written = sys::nghttp2_hd_deflate_hd2(deflater, into, spare.len(), first, count);
            out.set_len(out.len() + usize::try_from(written).expect("the bound suffices"));
        }
    }
}

impl Drop for Encoder {
    fn drop(&mut self) {
        // SAFETY: see the module.
        unsafe { sys::nghttp2_hd_deflate_del(self.0.as_ptr()) };
    }
}

fn pair((name, value): (&[u8], &[u8])) -> sys::nghttp2_nv {
    sys::nghttp2_nv {
        name: name.as_ptr().cast_mut(),
        value: value.as_ptr().cast_mut(),
        namelen: name.len(),
        valuelen: value.len(),
        flags: 0,
    }
}
