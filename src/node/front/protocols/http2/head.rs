//! The fields with which a request begins: whether they are complete (RFC 9113, 8.3), and what they ask for.
//!
//! The checks are those of grpc-go's server, which etcd uses, and are more lenient than the RFC in two ways on which
//! clients rely. A call may have any `:authority`, because gRPC's C core sends its whole target there. It may also have
//! headers of HTTP/1.1, other than `connection`, because services copy these into their metadata.

use http::header::{CONTENT_LENGTH, HOST};
use http::uri::{Authority, PathAndQuery};
use http::{HeaderName, HeaderValue, Request, Version, request};
use quoin_etcd::client_library::ClientLibrary;
use quoin_etcd::{Code, Method, Status, timeout};
use quoin_http2::Fields;
use quoin_protocol::api;

const GRPC: &[u8] = b"application/grpc";
/// The longest subtype, such as `proto` in `application/grpc+proto`, that a response repeats. A call with a longer one
/// is answered with `application/grpc`.
const SUBTYPE_BYTES_MAX: usize = 32;

/// The content type of a call, which its response repeats.
#[derive(Debug, Clone, Default)]
pub struct ContentType(Option<Box<[u8]>>);

impl ContentType {
    /// Returns `None` unless the header names gRPC.
    fn parse(header: &[u8]) -> Option<ContentType> {
        let full = match header.strip_prefix(GRPC)? {
            [] => None,
            [b'+' | b';', subtype @ ..] => (1..=SUBTYPE_BYTES_MAX)
                .contains(&subtype.len())
                .then(|| [GRPC, b"+", subtype].concat().into()),
            _ => return None,
        };
        Some(ContentType(full))
    }

    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_deref().unwrap_or(GRPC)
    }
}

/// The fields of a well-formed request that matter for gRPC.
#[derive(Default)]
pub struct Head<'f> {
    method: Option<&'f [u8]>,
    scheme: Option<&'f [u8]>,
    path: Option<&'f [u8]>,
    authority: Option<&'f [u8]>,
    content_type: Option<&'f [u8]>,
    timeout: Option<&'f [u8]>,
    encoding: Option<&'f [u8]>,
    has_leader: Option<&'f [u8]>,
    user_agent: Option<&'f [u8]>,
    token: Option<&'f [u8]>,
    authorization: Option<&'f [u8]>,
    pub version: Option<&'f [u8]>,
    pub origin: Option<&'f [u8]>,
}

/// A valid call, as its headers describe it.
#[derive(Debug)]
pub struct CallHead {
    pub method: Method,
    /// Whether its messages may be compressed.
    pub gzip: bool,
    /// Whether it is a stream that ends when the cluster has had no leader for a while.
    pub requires_leader: bool,
    /// Present if it is for a snapshot or a watch, and has the header `user-agent`.
    pub library: Option<ClientLibrary>,
    pub timeout_ns: Option<u64>,
}

impl<'f> Head<'f> {
    /// Returns `None` if the request is malformed.
    pub fn read(fields: &'f Fields) -> Option<Head<'f>> {
        let mut head = Head::default();
        for (name, value) in fields.iter() {
            let is_pseudo = name.starts_with(b":");
            let slot = match name {
                b":method" => &mut head.method,
                b":scheme" => &mut head.scheme,
                b":path" => &mut head.path,
                b":authority" => &mut head.authority,
                b"content-type" => &mut head.content_type,
                b"grpc-timeout" => &mut head.timeout,
                b"grpc-encoding" => &mut head.encoding,
                b"hasleader" => &mut head.has_leader,
                b"user-agent" => &mut head.user_agent,
                b"token" => &mut head.token,
                b"authorization" => &mut head.authorization,
                b"client-api-version" => &mut head.version,
                b"origin" => &mut head.origin,
                _ if name == b"connection" || is_pseudo => return None,
                _ => &mut None,
            };
            if is_pseudo && slot.is_some() {
                return None;
            }
            // As in etcd, the first value of a repeated header counts, except for `grpc-timeout`, where the last one
            // does.
            if slot.is_none() || name == b"grpc-timeout" {
                *slot = Some(value);
            }
        }
        let required = [head.method, head.scheme, head.path];
        required
            .iter()
            .all(|it| it.is_some_and(|it| !it.is_empty()))
            .then_some(head)
    }

    pub fn token(&self) -> Option<&'f [u8]> {
        self.token.or(self.authorization)
    }

    /// Returns the content type of a gRPC call, and an error for any other request.
    pub fn content_type(&self) -> Result<ContentType, Status> {
        let header = self.content_type.unwrap_or_default();
        ContentType::parse(header).ok_or_else(|| {
            let text = format!(
                "invalid gRPC request content-type {:?}",
                String::from_utf8_lossy(header)
            );
            Status::new(Code::InvalidArgument, text)
        })
    }

    /// Reads the head of a gRPC call. An error comes with its HTTP status. Of several, it is the one that etcd finds first.
    pub fn call(&self, has_leader: bool) -> Result<CallHead, (&'static [u8], Status)> {
        let timeout_ns = self.timeout.map(timeout::parse_grpc_timeout).transpose();
        let timeout_ns =
            timeout_ns.map_err(|text| (&b"400"[..], Status::new(Code::Internal, text)))?;
        if self.method != Some(b"POST") {
            let method = String::from_utf8_lossy(self.method.unwrap_or_default());
            let text =
                format!("Received a HEADERS frame with :method {method:?} which should be POST");
            return Err((b"405", Status::new(Code::Internal, text)));
        }
        self.metadata(timeout_ns, has_leader)
            .map_err(|status| (&b"200"[..], status))
    }

    fn metadata(&self, timeout_ns: Option<u64>, has_leader: bool) -> Result<CallHead, Status> {
        let method = Method::from_path(&String::from_utf8_lossy(self.path.unwrap_or_default()))?;
        let gzip = match self.encoding.unwrap_or_default() {
            b"" | b"identity" => false,
            b"gzip" => true,
            other => {
                let name = String::from_utf8_lossy(other);
                let text =
                    format!("grpc: Decompressor is not installed for grpc-encoding {name:?}");
                return Err(Status::new(Code::Unimplemented, text));
            }
        };
        if self
            .version
            .is_some_and(|version| str::from_utf8(version).is_err())
        {
            return Err(Status::new(
                Code::InvalidArgument,
                "etcdserver: invalid client api version",
            ));
        }
        let asks_for_leader = self.has_leader == Some(b"true");
        if asks_for_leader && !has_leader {
            return Err(api::Error::NoLeader.into());
        }
        let agent = self
            .user_agent
            .filter(|_| matches!(method, Method::Snapshot | Method::Watch));
        Ok(CallHead {
            method,
            gzip,
            requires_leader: asks_for_leader && (method.is_stream() || method.server_streaming()),
            library: agent.map(|agent| ClientLibrary::of(agent, self.version.is_some())),
            timeout_ns,
        })
    }

    /// Returns a request that is not gRPC as HTTP/1.1 would have it, and the length that it announces for its body.
    /// `None` if it is malformed.
    pub fn request(&self, fields: &Fields) -> Option<(request::Parts, Option<usize>)> {
        let (mut parts, ()) = Request::new(()).into_parts();
        parts.version = Version::HTTP_2;
        parts.method = http::Method::from_bytes(self.method?).ok()?;
        parts.uri = PathAndQuery::try_from(self.path?).ok()?.into();
        for (name, value) in fields.iter().filter(|(name, _)| !name.starts_with(b":")) {
            let name = HeaderName::from_bytes(name).ok()?;
            parts
                .headers
                .append(name, HeaderValue::from_bytes(value).ok()?);
        }
        // `:authority` takes precedence over `Host`. An invalid one is replaced by `-`, which is the name of no host,
        // so that it matches no name in the list of allowed hosts.
        if let Some(authority) = self.authority {
            let host = if Authority::try_from(authority).is_ok() {
                authority
            } else {
                b"-"
            };
            parts
                .headers
                .insert(HOST, HeaderValue::from_bytes(host).ok()?);
        }
        let mut length = None;
        for value in parts.headers.get_all(CONTENT_LENGTH) {
            let stated = value.to_str().ok()?.parse().ok()?;
            if *length.get_or_insert(stated) != stated {
                return None;
            }
        }
        Some((parts, length))
    }
}
