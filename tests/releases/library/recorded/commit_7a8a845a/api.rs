//! Uses what this release has added to `quoin::api`.
//! Written by tests/releases/library/record; do not edit.

use crate::library::exactly::*;

check!("api::Compare::equal", fn f<'a>(a0: &'a [u8], a1: quoin::api::CompareTarget<'a>) -> Exactly<quoin::api::Compare<'a>> { call((a0, a1), <quoin::api::Compare<'a>>::equal) });
check!("api::DeleteRangeRequest::new", fn f<'a>(a0: &'a [u8], a1: &'a [u8]) -> Exactly<quoin::api::DeleteRangeRequest<'a>> { call((a0, a1), <quoin::api::DeleteRangeRequest<'a>>::new) });
check!("api::Error::TxnTooCostly", fn f() -> quoin::api::Error { quoin::api::Error::TxnTooCostly });
check!("api::Error::TxnTooCostly pattern", fn f(value: quoin::api::Error) -> () { if let quoin::api::Error::TxnTooCostly = value { } });
check!("api::Error::TxnTooCostly number", const C: () = assert!(quoin::api::Error::TxnTooCostly as i128 == 23););
check!("api::Error::RevisionsExhausted", fn f() -> quoin::api::Error { quoin::api::Error::RevisionsExhausted });
check!("api::Error::RevisionsExhausted pattern", fn f(value: quoin::api::Error) -> () { if let quoin::api::Error::RevisionsExhausted = value { } });
check!("api::Error::RevisionsExhausted number", const C: () = assert!(quoin::api::Error::RevisionsExhausted as i128 == 24););
check!("api::Error::Cancelled", fn f() -> quoin::api::Error { quoin::api::Error::Cancelled });
check!("api::Error::Cancelled pattern", fn f(value: quoin::api::Error) -> () { if let quoin::api::Error::Cancelled = value { } });
check!("api::Error::Cancelled number", const C: () = assert!(quoin::api::Error::Cancelled as i128 == 25););
check!("api::Error match", fn f(value: quoin::api::Error) -> () { match value { quoin::api::Error::EmptyKey => {} quoin::api::Error::KeyNotFound => {} quoin::api::Error::ValueProvided => {} quoin::api::Error::LeaseProvided => {} quoin::api::Error::TooManyOps => {} quoin::api::Error::DuplicateKey => {} quoin::api::Error::InvalidSortOption => {} quoin::api::Error::RequestTooLarge => {} quoin::api::Error::Compacted => {} quoin::api::Error::FutureRevision => {} quoin::api::Error::NoSpace => {} quoin::api::Error::TooManyRequests => {} quoin::api::Error::LeaseNotFound => {} quoin::api::Error::Corrupt => {} quoin::api::Error::NoLeader => {} quoin::api::Error::LeaderChanged => {} quoin::api::Error::Stopped => {} quoin::api::Error::Timeout => {} quoin::api::Error::Unimplemented => {} quoin::api::Error::ResponseTooLarge => {} quoin::api::Error::LeaseExists => {} quoin::api::Error::LeaseTtlTooLarge => {} quoin::api::Error::TxnTooCostly => {} quoin::api::Error::RevisionsExhausted => {} quoin::api::Error::Cancelled => {} } });
check!("api::Error::ALL", const fn f() -> Exactly<[quoin::api::Error; 25]> { exactly!(<quoin::api::Error>::ALL) });
check!("api::Error::has_unknown_outcome", fn f(a0: quoin::api::Error) -> Exactly<bool> { call((a0,), <quoin::api::Error>::has_unknown_outcome) });
check!("api::KvSink::is_full", fn f<'this, This>(a0: &'this This) -> Exactly<bool> where This: quoin::api::KvSink { call((a0,), <This>::is_full) });
check!("api::KvSink provided", struct S; impl quoin::api::KvSink for S { fn push(self: &mut Self, _: quoin::api::KeyValue<'_>) -> () { unreachable!() } fn is_full(self: &Self) -> bool { unreachable!() } });
check!("api::PublishMemberRequest::member_id", fn f<'a>(value: &quoin::api::PublishMemberRequest<'a>) -> () { let _: Exactly<&u64> = exactly!(&value.member_id); });
check!("api::PublishMemberRequest::record", fn f<'a>(value: &quoin::api::PublishMemberRequest<'a>) -> () { let _: Exactly<&&'a [u8]> = exactly!(&value.record); });
check!("api::PublishMemberRequest literal", fn f<'a>(a0: u64, a1: &'a [u8]) -> quoin::api::PublishMemberRequest<'a> { quoin::api::PublishMemberRequest { member_id: a0, record: a1 } });
check!("api::PublishMemberRequest traits", fn f<'a>(value: quoin::api::PublishMemberRequest<'a>) -> impl std::clone::Clone + std::cmp::Eq + std::cmp::PartialEq + std::default::Default + std::fmt::Debug + std::marker::Copy + std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::RefUnwindSafe + std::panic::UnwindSafe { value });
check!("api::PutRequest::new", fn f<'a>(a0: &'a [u8], a1: &'a [u8]) -> Exactly<quoin::api::PutRequest<'a>> { call((a0, a1), <quoin::api::PutRequest<'a>>::new) });
check!("api::RangeRequest::PAGE_LIMIT", const fn f<'a>() -> Exactly<i64> { exactly!(<quoin::api::RangeRequest<'a>>::PAGE_LIMIT) });
check!("api::RangeRequest::new", fn f<'a>(a0: &'a [u8], a1: &'a [u8]) -> Exactly<quoin::api::RangeRequest<'a>> { call((a0, a1), <quoin::api::RangeRequest<'a>>::new) });
check!("api::RangeRequest::has_filters", fn f<'this, 'a>(a0: &'this quoin::api::RangeRequest<'a>) -> Exactly<bool> { call((a0,), <quoin::api::RangeRequest<'a>>::has_filters) });
check!("api::Request::PublishMember", fn f<'a>(a0: quoin::api::PublishMemberRequest<'a>) -> quoin::api::Request<'a> { quoin::api::Request::PublishMember(a0) });
check!("api::Request::PublishMember pattern", fn f<'a>(value: quoin::api::Request<'a>) -> () { if let quoin::api::Request::PublishMember(a0) = value { let _: Exactly<&quoin::api::PublishMemberRequest<'a>> = exactly!(&a0); } });
check!("api::Request match", fn f<'a>(value: quoin::api::Request<'a>) -> () { match value { quoin::api::Request::Range { .. } => {} quoin::api::Request::Put { .. } => {} quoin::api::Request::DeleteRange { .. } => {} quoin::api::Request::Txn { .. } => {} quoin::api::Request::Compact { .. } => {} quoin::api::Request::LeaseGrant { .. } => {} quoin::api::Request::LeaseRevoke { .. } => {} quoin::api::Request::LeaseKeepAlive { .. } => {} quoin::api::Request::LeaseTimeToLive { .. } => {} quoin::api::Request::Leases => {} quoin::api::Request::LeaseExpire { .. } => {} quoin::api::Request::LeaseCheckpoint { .. } => {} quoin::api::Request::Alarm { .. } => {} quoin::api::Request::PublishMember { .. } => {} } });
check!("api::Request::name", fn f<'this>(a0: &'this quoin::api::Request<'_>) -> Exactly<&'static str> { call((a0,), <quoin::api::Request<'_>>::name) });
