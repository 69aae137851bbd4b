//! The entry points for fuzzing. Whatever the bytes, decoding must end, and what it accepts must
//! survive the way through the log or the store.

use super::calls::AuthCall;
use super::records::Record;
use super::{AuthContext, AuthState, Change, Role, User};
use quoin_etcd::Method;
use quoin_storage::mvcc::Meta;

/// Decodes `bytes` as each thing that the log or the store contains.
///
/// # Panics
/// If something that is accepted changes when it is encoded again.
pub fn fuzz_stored(bytes: &[u8]) {
    if let Some(change) = Change::decode(bytes) {
        assert_eq!(change.encode(), bytes);
    }
    if let Some(auth_context) = AuthContext::decode(bytes) {
        let mut again = Vec::new();
        auth_context.encode(&mut again);
        assert_eq!(again, bytes);
        assert!(size_of::<u16>() + bytes.len() <= auth_context.command_bytes());
    }
    if let (Ok(state), [_, summary @ ..]) = (AuthState::decode(bytes), bytes) {
        let mut meta = Meta::default();
        state.store(&mut meta);
        assert!(summary.is_empty() || meta.extra[1..] == *summary);
    }
    check_record::<User>(bytes);
    check_record::<Role>(bytes);
}

fn check_record<R: Record + PartialEq>(bytes: &[u8]) {
    if let Some(record) = R::decode(bytes) {
        assert!(R::decode(&record.encode()) == Some(record));
    }
}

/// Decodes all but the first byte as a call of the Auth service; the first chooses the method.
///
/// # Panics
/// If a call results in a change that the members could not read from the log.
pub fn fuzz_call(bytes: &[u8]) {
    let Some((choice, message)) = bytes.split_first() else {
        return;
    };
    let methods = Method::ALL.into_iter().filter(|method| method.is_auth());
    let method = methods
        .cycle()
        .nth(usize::from(*choice))
        .expect("the service has methods");
    match AuthCall::decode(method, message) {
        Ok(Some(AuthCall::Change(change, _))) => {
            assert_eq!(Change::decode(&change.encode()), Some(change));
        }
        Ok(None) => panic!("{method:?} is not read"),
        Ok(Some(_)) | Err(_) => {}
    }
}
