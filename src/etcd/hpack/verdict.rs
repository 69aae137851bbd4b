//! The header fields that grpc-go's server ignores, but for which the HTTP/2 codec would reset a call.

use std::borrow::Cow;

/// What becomes of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Pass,
    /// It passes, and shows that the request is a gRPC call.
    GrpcContentType,
    /// A valid one replaces it. Clients send their whole target: a URL, a path, or a list of addresses.
    InvalidAuthority,
    /// It passes only outside gRPC, where it may be metadata that a service has copied from an HTTP request. `None` is
    /// no number.
    ContentLength(Option<u64>),
    /// A hop-by-hop header of HTTP/1.1, which may have been copied likewise.
    Drop,
}

impl Verdict {
    /// Decodes the `value` only if it matters; returns `None` if that fails.
    #[inline]
    pub fn of<'v>(name: &[u8], value: impl Fn() -> Option<Cow<'v, [u8]>>) -> Option<Verdict> {
        Some(match name {
            b":authority" if ::http::uri::Authority::try_from(&*value()?).is_err() => {
                Verdict::InvalidAuthority
            }
            b"content-type" if value()?.starts_with(b"application/grpc") => {
                Verdict::GrpcContentType
            }
            b"content-length" => {
                Verdict::ContentLength(String::from_utf8_lossy(&value()?).parse().ok())
            }
            b"te" if *value()? != *b"trailers" => Verdict::Drop,
            // grpc-go refuses `connection`, too.
            b"keep-alive" | b"proxy-connection" | b"transfer-encoding" | b"upgrade" => {
                Verdict::Drop
            }
            _ => Verdict::Pass,
        })
    }

    /// Returns whether the codec gets the field as it is.
    pub fn passes(self) -> bool {
        matches!(self, Verdict::Pass | Verdict::GrpcContentType)
    }
}
