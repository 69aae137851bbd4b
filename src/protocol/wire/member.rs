//! The command with which a member publishes its addresses.

use super::Malformed;
use super::archive::ArchivedPublishMember;
use super::layout::PUBLISH_MEMBER_ROOT;
use super::validator::Validator;
use super::writer::{StructWriter, sum};
use crate::api::PublishMemberRequest;

pub(super) fn request_bytes(request: &PublishMemberRequest<'_>) -> usize {
    sum(&[request.record.len(), PUBLISH_MEMBER_ROOT])
}

pub(super) fn write_request(request: &PublishMemberRequest<'_>, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(request.record);
    StructWriter::<PUBLISH_MEMBER_ROOT>::append_to(out)
        .vec(start, request.record.len())
        .u64(request.member_id)
        .done();
}

pub(super) fn decode_request(body: &[u8]) -> Result<PublishMemberRequest<'_>, Malformed> {
    let (root, mut validator) = Validator::open::<ArchivedPublishMember>(body)?;
    let record = validator.vec(&root.record)?;
    validator.close(root)?;
    Ok(PublishMemberRequest {
        member_id: root.member_id.to_native(),
        record,
    })
}
