//! Uses what this release has added to `quoin::wire`.
//! Written by tests/releases/library/record; do not edit.

use crate::library::exactly::*;

check!("wire::Features::REQUIRE_LEADER", const fn f() -> Exactly<quoin::wire::Features> { exactly!(<quoin::wire::Features>::REQUIRE_LEADER) });
check!("wire::FrameDecoder::with_leader_flag", fn f(a0: quoin::wire::FrameDecoder) -> Exactly<quoin::wire::FrameDecoder> { call((a0,), <quoin::wire::FrameDecoder>::with_leader_flag) });
check!("wire::require_leader", fn f(a0: &mut [u8]) -> Exactly<()> { call((a0,), quoin::wire::require_leader) });
check!("wire::requires_leader", fn f(a0: &[u8]) -> Exactly<bool> { call((a0,), quoin::wire::requires_leader) });
