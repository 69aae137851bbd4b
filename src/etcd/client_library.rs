//! Recognizes the library that has made a gRPC call.

/// The library behind a gRPC call. etcd ends a watch only for a compaction, so the libraries differ in
/// which other ends they pass on to their applications.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientLibrary {
    /// etcd's Go client. It reports why a watch was refused, and logs in again when it resumes a stream.
    ClientV3,
    /// etcd's gRPC proxy, or another user of grpc-go that lacks the interceptor with which clientv3 logs in and
    /// names its version. The proxy resumes a stream with its old token, and passes on no end but a compaction.
    Proxy,
    /// Any other. Some of these report no refusal.
    Other,
}

impl ClientLibrary {
    /// Recognizes a library by the header `user-agent`, and by whether the call has `client-api-version`. No
    /// release of quoinctl sends a user agent.
    pub fn of(user_agent: &[u8], has_version: bool) -> ClientLibrary {
        let mut products = user_agent.split(|byte| *byte == b' ');
        match (products.any(|it| it.starts_with(b"grpc-go/")), has_version) {
            (true, true) => ClientLibrary::ClientV3,
            (true, false) => ClientLibrary::Proxy,
            (false, _) => ClientLibrary::Other,
        }
    }
}
