//! Uses what this release has added to `quoin::api`.
//! Written by tests/releases/library/record; do not edit.

use crate::library::exactly::*;

check!("api::KvSink::expects", fn f<'this, This>(a0: &'this mut This, a1: usize, a2: usize) -> Exactly<bool> where This: quoin::api::KvSink { call((a0, a1, a2), <This>::expects) });
check!("api::KvSink provided", struct S; impl quoin::api::KvSink for S { fn push(self: &mut Self, _: quoin::api::KeyValue<'_>) -> () { unreachable!() } fn expects(self: &mut Self, _: usize, _: usize) -> bool { unreachable!() } fn is_full(self: &Self) -> bool { unreachable!() } });
