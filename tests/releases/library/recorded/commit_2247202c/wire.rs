//! Uses what this release has added to `quoin::wire`.
//! Written by tests/releases/library/record; do not edit.

use crate::library::exactly::*;

check!("wire::Features::NONCES", const fn f() -> Exactly<quoin::wire::Features> { exactly!(<quoin::wire::Features>::NONCES) });
check!("wire::OwnWrites::oldest", fn f(value: &quoin::wire::OwnWrites) -> () { let _: Exactly<&u64> = exactly!(&value.oldest); });
check!("wire::OwnWrites::nonces", fn f(value: &quoin::wire::OwnWrites) -> () { let _: Exactly<&std::vec::Vec<u64>> = exactly!(&value.nonces); });
check!("wire::OwnWrites::new", fn f(a0: u64, a1: std::vec::Vec<u64>) -> Exactly<quoin::wire::OwnWrites> { call((a0, a1), <quoin::wire::OwnWrites>::new) });
check!("wire::OwnWrites::encode", fn f<'this>(a0: &'this quoin::wire::OwnWrites, a1: &mut std::vec::Vec<u8>) -> Exactly<()> { call((a0, a1), <quoin::wire::OwnWrites>::encode) });
check!("wire::OwnWrites::decode", fn f(a0: &[u8]) -> Exactly<std::result::Result<std::option::Option<quoin::wire::OwnWrites>, quoin::wire::Malformed>> { call((a0,), <quoin::wire::OwnWrites>::decode) });
check!("wire::OwnWrites traits", fn f(value: quoin::wire::OwnWrites) -> impl std::clone::Clone + std::cmp::Eq + std::cmp::PartialEq + std::fmt::Debug + std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::RefUnwindSafe + std::panic::UnwindSafe { value });
check!("wire::SessionFrame import", use quoin::wire::SessionFrame::*;);
check!("wire::SessionFrame::Request", fn f(a0: u64, a1: std::option::Option<quoin::wire::OwnWrites>) -> quoin::wire::SessionFrame { quoin::wire::SessionFrame::Request { session: a0, own_writes: a1 } });
check!("wire::SessionFrame::Request pattern", fn f(value: quoin::wire::SessionFrame) -> () { if let quoin::wire::SessionFrame::Request { session: a0, own_writes: a1 } = value { let _: Exactly<&u64> = exactly!(&a0); let _: Exactly<&std::option::Option<quoin::wire::OwnWrites>> = exactly!(&a1); } });
check!("wire::SessionFrame::Nonce", fn f() -> quoin::wire::SessionFrame { quoin::wire::SessionFrame::Nonce });
check!("wire::SessionFrame::Nonce pattern", fn f(value: quoin::wire::SessionFrame) -> () { if let quoin::wire::SessionFrame::Nonce = value { } });
check!("wire::SessionFrame::Close", fn f() -> quoin::wire::SessionFrame { quoin::wire::SessionFrame::Close });
check!("wire::SessionFrame::Close pattern", fn f(value: quoin::wire::SessionFrame) -> () { if let quoin::wire::SessionFrame::Close = value { } });
check!("wire::SessionFrame traits", fn f(value: quoin::wire::SessionFrame) -> impl std::clone::Clone + std::cmp::Eq + std::cmp::PartialEq + std::fmt::Debug + std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::RefUnwindSafe + std::panic::UnwindSafe { value });
check!("wire::decode_session_frame", fn f(a0: &[u8], a1: quoin::wire::Features) -> Exactly<std::result::Result<std::option::Option<quoin::wire::SessionFrame>, quoin::wire::Malformed>> { call((a0, a1), quoin::wire::decode_session_frame) });
check!("wire::encode_long_session", fn f(a0: u64, a1: &quoin::wire::OwnWrites, a2: quoin::wire::Ticket, a3: &mut std::vec::Vec<u8>) -> Exactly<()> { call((a0, a1, a2, a3), quoin::wire::encode_long_session) });
check!("wire::encode_nonce", fn f(a0: u64, a1: &mut std::vec::Vec<u8>) -> Exactly<()> { call((a0, a1), quoin::wire::encode_nonce) });
check!("wire::encode_session_close", fn f(a0: quoin::wire::Ticket, a1: &mut std::vec::Vec<u8>) -> Exactly<()> { call((a0, a1), quoin::wire::encode_session_close) });
