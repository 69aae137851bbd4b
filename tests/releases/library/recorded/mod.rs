//! The releases whose programs must keep working, from the oldest to the newest.
//! `tests/releases/library/record COMMIT` adds one.

mod commit_4e4b940;
mod commit_7a8a845a;
mod commit_cf319b91;
mod commit_debe3eb2;
mod commit_1c5bc396;
mod commit_2247202c;
mod commit_cb2be652;
mod commit_8fdb1bfc;
mod commit_2597739d;
mod commit_95c6cb5a;
mod commit_1b0f7d45;
