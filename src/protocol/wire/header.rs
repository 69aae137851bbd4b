//! The header of replies.

use rkyv::Archive;

use super::Malformed;
use super::archive::{ArchivedHeader, ArchivedReply};
use super::layout::HEADER;
use super::validator::{Root, Validator, decode, decode_flat};
use super::view::Reply;
use super::writer::StructWriter;
use crate::api::Header;

/// Writes the header as the first fields of a struct.
#[inline]
pub(super) fn with_header<'o, const N: usize>(
    root: StructWriter<'o, N>,
    header: &Header,
) -> StructWriter<'o, N> {
    root.u64(header.cluster_id)
        .u64(header.member_id)
        .i64(header.revision)
        .u64(header.raft_term)
}

pub(super) fn write_header(header: &Header, out: &mut Vec<u8>) {
    with_header(StructWriter::<HEADER>::append_to(out), header).done();
}

fn header(archived: &ArchivedHeader) -> Header {
    Header {
        cluster_id: archived.cluster_id.to_native(),
        member_id: archived.member_id.to_native(),
        revision: archived.revision.to_native(),
        raft_term: archived.raft_term.to_native(),
    }
}

/// Decodes a reply that consists of a header.
pub(super) fn decode_header(body: &[u8]) -> Result<Header, Malformed> {
    decode_flat(body).map(header)
}

/// Decodes a reply that consists of a header and a result; `read` decodes the result.
#[inline]
pub(super) fn decode_with_header<'a, T>(
    body: &'a [u8],
    read: impl FnOnce(&'a T::Archived, &mut Validator) -> Result<Reply<'a>, Malformed>,
) -> Result<(Header, Reply<'a>), Malformed>
where
    T: Archive + 'static,
    ArchivedReply<T>: Root,
{
    decode(body, |root: &'a ArchivedReply<T>, validator| {
        let reply = read(&root.result, validator)?;
        Ok((header(&root.header), reply))
    })
}
