//! Uses what this release has added to `quoin::wire`.
//! Written by tests/releases/library/record; do not edit.

use crate::library::exactly::*;

check!("wire::Features::NONE", const fn f() -> Exactly<quoin::wire::Features> { exactly!(<quoin::wire::Features>::NONE) });
check!("wire::Features::TIMEOUTS", const fn f() -> Exactly<quoin::wire::Features> { exactly!(<quoin::wire::Features>::TIMEOUTS) });
check!("wire::Features::CANCEL", const fn f() -> Exactly<quoin::wire::Features> { exactly!(<quoin::wire::Features>::CANCEL) });
check!("wire::Features::LEADER", const fn f() -> Exactly<quoin::wire::Features> { exactly!(<quoin::wire::Features>::LEADER) });
check!("wire::Features::GOING_AWAY", const fn f() -> Exactly<quoin::wire::Features> { exactly!(<quoin::wire::Features>::GOING_AWAY) });
check!("wire::Features::LOGIN", const fn f() -> Exactly<quoin::wire::Features> { exactly!(<quoin::wire::Features>::LOGIN) });
check!("wire::Features::IMPLIED", const fn f() -> Exactly<quoin::wire::Features> { exactly!(<quoin::wire::Features>::IMPLIED) });
check!("wire::Features::SUPPORTED", const fn f() -> Exactly<quoin::wire::Features> { exactly!(<quoin::wire::Features>::SUPPORTED) });
check!("wire::Features::contains", fn f(a0: quoin::wire::Features, a1: quoin::wire::Features) -> Exactly<bool> { call((a0, a1), <quoin::wire::Features>::contains) });
check!("wire::Features::contains const", const fn f(a0: quoin::wire::Features, a1: quoin::wire::Features) -> bool { <quoin::wire::Features>::contains(a0, a1) });
check!("wire::Features::union", fn f(a0: quoin::wire::Features, a1: quoin::wire::Features) -> Exactly<quoin::wire::Features> { call((a0, a1), <quoin::wire::Features>::union) });
check!("wire::Features::union const", const fn f(a0: quoin::wire::Features, a1: quoin::wire::Features) -> quoin::wire::Features { <quoin::wire::Features>::union(a0, a1) });
check!("wire::Features::intersection", fn f(a0: quoin::wire::Features, a1: quoin::wire::Features) -> Exactly<quoin::wire::Features> { call((a0, a1), <quoin::wire::Features>::intersection) });
check!("wire::Features::intersection const", const fn f(a0: quoin::wire::Features, a1: quoin::wire::Features) -> quoin::wire::Features { <quoin::wire::Features>::intersection(a0, a1) });
check!("wire::Features::implied_by", fn f(a0: &quoin::wire::Frame<'_>) -> Exactly<std::option::Option<quoin::wire::Features>> { call((a0,), <quoin::wire::Features>::implied_by) });
check!("wire::Features traits", fn f(value: quoin::wire::Features) -> impl std::clone::Clone + std::cmp::Eq + std::cmp::PartialEq + std::default::Default + std::fmt::Debug + std::marker::Copy + std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::RefUnwindSafe + std::panic::UnwindSafe { value });
check!("wire::Login import", use quoin::wire::Login::*;);
check!("wire::Login::Password", fn f<'a>(a0: &'a str, a1: &'a [u8]) -> quoin::wire::Login<'a> { quoin::wire::Login::Password(a0, a1) });
check!("wire::Login::Password pattern", fn f<'a>(value: quoin::wire::Login<'a>) -> () { if let quoin::wire::Login::Password(a0, a1) = value { let _: Exactly<&&'a str> = exactly!(&a0); let _: Exactly<&&'a [u8]> = exactly!(&a1); } });
check!("wire::Login::Token", fn f<'a>(a0: &'a [u8]) -> quoin::wire::Login<'a> { quoin::wire::Login::Token(a0) });
check!("wire::Login::Token pattern", fn f<'a>(value: quoin::wire::Login<'a>) -> () { if let quoin::wire::Login::Token(a0) = value { let _: Exactly<&&'a [u8]> = exactly!(&a0); } });
check!("wire::Login traits", fn f(value: quoin::wire::Login<'_>) -> impl std::fmt::Debug { value });
check!("wire::Login traits", fn f<'a>(value: quoin::wire::Login<'a>) -> impl std::clone::Clone + std::cmp::Eq + std::cmp::PartialEq + std::marker::Copy + std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::RefUnwindSafe + std::panic::UnwindSafe { value });
check!("wire::decode_login", fn f(a0: &[u8]) -> Exactly<std::result::Result<quoin::wire::Login<'_>, quoin::wire::Malformed>> { call((a0,), quoin::wire::decode_login) });
check!("wire::decode_login_reply", fn f(a0: &[u8]) -> Exactly<std::result::Result<&[u8], quoin::wire::Malformed>> { call((a0,), quoin::wire::decode_login_reply) });
check!("wire::decode_login_reply_header", fn f(a0: &[u8]) -> Exactly<std::result::Result<quoin::api::Header, quoin::wire::Malformed>> { call((a0,), quoin::wire::decode_login_reply_header) });
check!("wire::decode_negotiate", fn f(a0: &[u8]) -> Exactly<std::result::Result<quoin::wire::Features, quoin::wire::Malformed>> { call((a0,), quoin::wire::decode_negotiate) });
check!("wire::decode_negotiate_reply", fn f(a0: &[u8]) -> Exactly<std::result::Result<quoin::wire::Features, quoin::wire::Malformed>> { call((a0,), quoin::wire::decode_negotiate_reply) });
check!("wire::encode_auth_error", fn f(a0: &quoin::api::Header, a1: quoin::api::AuthError, a2: u64, a3: &mut std::vec::Vec<u8>) -> Exactly<()> { call((a0, a1, a2, a3), quoin::wire::encode_auth_error) });
check!("wire::encode_login", fn f(a0: quoin::wire::Login<'_>, a1: u64, a2: &mut std::vec::Vec<u8>) -> Exactly<std::result::Result<(), quoin::wire::Unencodable>> { call((a0, a1, a2), quoin::wire::encode_login) });
check!("wire::encode_login_reply", fn f(a0: &quoin::api::Header, a1: &str, a2: u64, a3: &mut std::vec::Vec<u8>) -> Exactly<()> { call((a0, a1, a2, a3), quoin::wire::encode_login_reply) });
check!("wire::encode_negotiate", fn f(a0: quoin::wire::Features, a1: u64, a2: &mut std::vec::Vec<u8>) -> Exactly<()> { call((a0, a1, a2), quoin::wire::encode_negotiate) });
check!("wire::encode_negotiate_reply", fn f(a0: &quoin::api::Header, a1: quoin::wire::Features, a2: u64, a3: &mut std::vec::Vec<u8>) -> Exactly<()> { call((a0, a1, a2, a3), quoin::wire::encode_negotiate_reply) });
