//! What a front keeps of a call's request for the log and for traces.

use quoin_etcd::{Method, request_summary};
use quoin_protocol::api::Request;
use quoin_state::apply;

/// While a call is open, its message is kept for logging if it has at most this many bytes. Of a
/// longer message, only a short description is kept.
const LOGGED_MESSAGE_BYTES: usize = 512;

/// The part of a call's request that is kept for the log, in case the call is slow.
#[derive(Debug)]
pub struct LoggedRequest {
    /// The length of its message.
    pub bytes: usize,
    content: RequestContent,
}

#[derive(Debug)]
enum RequestContent {
    /// A short message is kept as it is, which costs less than describing it.
    Message(Box<[u8]>),
    Described(Box<Description>),
}

/// A request as the log shows it.
#[derive(Debug, Default)]
pub struct Description {
    /// Its keys and sizes, without its values.
    pub text: String,
    /// The text that etcd logs before a read-only request; empty for others.
    pub prefix: &'static str,
}

impl LoggedRequest {
    /// Keeps the request if the call reads or writes keys; as in etcd, other calls are not
    /// described.
    pub fn new(method: Method, message: &[u8]) -> Option<LoggedRequest> {
        let about_keys = method.is_atomic()
            || matches!(
                method,
                Method::Range | Method::Put | Method::DeleteRange | Method::Txn
            );
        about_keys.then(|| LoggedRequest {
            bytes: message.len(),
            content: match message.len() {
                ..=LOGGED_MESSAGE_BYTES => RequestContent::Message(message.into()),
                _ => RequestContent::Described(Box::new(describe(method, message))),
            },
        })
    }

    /// Describes the request, which belongs to a call of this method.
    pub fn describe(self, method: Method) -> Description {
        match self.content {
            RequestContent::Message(message) => describe(method, &message),
            RequestContent::Described(description) => *description,
        }
    }
}

fn describe(method: Method, message: &[u8]) -> Description {
    let mut description = Description::default();
    if let Ok(Some(decoded)) = quoin_etcd::decode(method, message) {
        request_summary::describe(&mut description.text, &decoded.request);
        description.prefix = match &decoded.request {
            Request::Range(_) => "read-only range ",
            Request::Txn(txn) if apply::is_read_only(txn) => "read-only txn ",
            _ => "",
        };
    }
    description
}
