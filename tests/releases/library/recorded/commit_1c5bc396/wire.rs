//! Uses what this release has added to `quoin::wire`.
//! Written by tests/releases/library/record; do not edit.

use crate::library::exactly::*;

check!("wire::Features::SESSIONS", const fn f() -> Exactly<quoin::wire::Features> { exactly!(<quoin::wire::Features>::SESSIONS) });
check!("wire::Features::TRACES", const fn f() -> Exactly<quoin::wire::Features> { exactly!(<quoin::wire::Features>::TRACES) });
check!("wire::Ticket::OPEN_MAX", const fn f() -> Exactly<u64> { exactly!(<quoin::wire::Ticket>::OPEN_MAX) });
check!("wire::Ticket::new", fn f(a0: u64, a1: u64) -> Exactly<quoin::wire::Ticket> { call((a0, a1), <quoin::wire::Ticket>::new) });
check!("wire::Ticket::from_id", fn f(a0: u64) -> Exactly<std::option::Option<quoin::wire::Ticket>> { call((a0,), <quoin::wire::Ticket>::from_id) });
check!("wire::Ticket::id", fn f(a0: quoin::wire::Ticket) -> Exactly<u64> { call((a0,), <quoin::wire::Ticket>::id) });
check!("wire::Ticket::number", fn f(a0: quoin::wire::Ticket) -> Exactly<u64> { call((a0,), <quoin::wire::Ticket>::number) });
check!("wire::Ticket::oldest", fn f(a0: quoin::wire::Ticket) -> Exactly<u64> { call((a0,), <quoin::wire::Ticket>::oldest) });
check!("wire::Ticket traits", fn f(value: quoin::wire::Ticket) -> impl std::clone::Clone + std::cmp::Eq + std::cmp::PartialEq + std::fmt::Debug + std::marker::Copy + std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::RefUnwindSafe + std::panic::UnwindSafe { value });
check!("wire::TraceParent::trace_id", fn f(value: &quoin::wire::TraceParent) -> () { let _: Exactly<&[u8; 16]> = exactly!(&value.trace_id); });
check!("wire::TraceParent::span_id", fn f(value: &quoin::wire::TraceParent) -> () { let _: Exactly<&[u8; 8]> = exactly!(&value.span_id); });
check!("wire::TraceParent::is_sampled", fn f(value: &quoin::wire::TraceParent) -> () { let _: Exactly<&bool> = exactly!(&value.is_sampled); });
check!("wire::TraceParent::state", fn f(value: &quoin::wire::TraceParent) -> () { let _: Exactly<&std::string::String> = exactly!(&value.state); });
check!("wire::TraceParent traits", fn f(value: quoin::wire::TraceParent) -> impl std::clone::Clone + std::cmp::Eq + std::cmp::PartialEq + std::default::Default + std::fmt::Debug + std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::RefUnwindSafe + std::panic::UnwindSafe { value });
check!("wire::decode_session", fn f(a0: &[u8]) -> Exactly<std::result::Result<u64, quoin::wire::Malformed>> { call((a0,), quoin::wire::decode_session) });
check!("wire::decode_session_reply", fn f(a0: &[u8]) -> Exactly<std::result::Result<(quoin::api::Header, u64), quoin::wire::Malformed>> { call((a0,), quoin::wire::decode_session_reply) });
check!("wire::decode_trace", fn f(a0: &[u8]) -> Exactly<std::result::Result<std::option::Option<quoin::wire::TraceParent>, quoin::wire::Malformed>> { call((a0,), quoin::wire::decode_trace) });
check!("wire::encode_session", fn f(a0: u64, a1: quoin::wire::Ticket, a2: &mut std::vec::Vec<u8>) -> Exactly<()> { call((a0, a1, a2), quoin::wire::encode_session) });
check!("wire::encode_session_reply", fn f(a0: &quoin::api::Header, a1: u64, a2: u64, a3: &mut std::vec::Vec<u8>) -> Exactly<()> { call((a0, a1, a2, a3), quoin::wire::encode_session_reply) });
check!("wire::encode_trace", fn f(a0: &quoin::wire::TraceParent, a1: u64, a2: &mut std::vec::Vec<u8>) -> Exactly<()> { call((a0, a1, a2), quoin::wire::encode_trace) });
check!("wire::renumber", fn f(a0: &mut [u8], a1: u64, a2: u16) -> Exactly<()> { call((a0, a1, a2), quoin::wire::renumber) });
