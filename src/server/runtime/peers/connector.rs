//! Finds a member at one of its URLs, and exchanges hellos with it.

use super::connection::{FirstBytes, open_stream, read_first};
use super::failure::PeerFailure;
use super::names::Names;
use super::stream::PeerStream;
use super::time_limits::TimeLimits;
use crate::config::{Address, Url};
use crate::runtime::tls::TlsContext;
use quoin_etcd::ids::MemberId;
use quoin_replica::peer::frame::Hello;
use quoin_transport::{Endpoint, connect_unix};
use std::io::{self, ErrorKind};
use std::net::TcpStream;
use std::time::Instant;

/// What a server needs to open a connection to a member.
#[derive(Clone, Copy)]
pub struct Connector<'c> {
    pub tls: Option<&'c TlsContext>,
    pub names: &'c Names,
    pub limits: &'c TimeLimits,
}

/// A connection on which the expected member has answered a hello.
pub struct HelloExchange {
    pub stream: PeerStream,
    pub answer: Hello,
    /// When the member must have sent the rest of its introduction.
    pub deadline: Instant,
    /// The URL at which it has answered.
    pub url: Url,
}

impl Connector<'_> {
    /// Tries the URLs in their order, and all addresses of their hosts, until the member answers. An
    /// accepted connection is not enough, because a proxy accepts every one.
    pub fn exchange_hellos(
        &self,
        urls: &[Url],
        hello: &Hello,
    ) -> Result<HelloExchange, PeerFailure> {
        first_success(urls.iter().map(|url| match &url.address {
            Address::Unix(path) => {
                let socket = connect_unix(path, Instant::now() + self.limits.connect)?;
                self.exchange_hellos_on(socket, url, hello)
            }
            Address::Tcp { host, port } => {
                let addresses = self.names.addresses(host, *port)?;
                first_success(addresses.iter().map(|address| {
                    let socket = TcpStream::connect_timeout(address, self.limits.connect)?;
                    self.exchange_hellos_on(socket, url, hello)
                }))
            }
        }))
    }

    /// Exchanges hellos on a socket, which may be a Unix socket despite its type.
    fn exchange_hellos_on(
        &self,
        socket: TcpStream,
        url: &Url,
        hello: &Hello,
    ) -> Result<HelloExchange, PeerFailure> {
        let deadline = Instant::now() + self.limits.introduction;
        let text = url.to_string();
        let host = Endpoint::parse(&text)?.host();
        let stream = open_stream(socket, self.tls, url.secure, Some(host), deadline)?;
        let mut bytes = Vec::new();
        hello.encode(&mut bytes);
        stream.write_all(&bytes)?;
        let answer = match read_first(&stream, deadline)? {
            FirstBytes::Hello(answer) => answer,
            FirstBytes::HttpQuestion | FirstBytes::OtherHttp => return Err(PeerFailure::Http),
            FirstBytes::Declined => return Err(PeerFailure::Declined),
            FirstBytes::Closed => {
                let why = "it closed the connection without responding; if it is running, its log says why";
                return Err(io::Error::new(ErrorKind::UnexpectedEof, why).into());
            }
            FirstBytes::Late => {
                let why = "it has not introduced itself in time; a proxy between members must \
                           be a TCP proxy";
                return Err(io::Error::new(ErrorKind::TimedOut, why).into());
            }
        };
        // A server that is about to join, or asks for a status, sends a hello without ids. It
        // expects no particular cluster or member, so there is nothing to compare the answer with.
        if hello.from != MemberId::NONE
            && let Some(mismatch) = PeerFailure::mismatch(hello, &answer, hello.to, answer.from)
        {
            return Err(mismatch);
        }
        Ok(HelloExchange {
            stream,
            answer,
            deadline,
            url: url.clone(),
        })
    }
}

/// Returns the first success. If all attempts fail, returns the first failure in which the other side
/// has answered, or else the first one.
fn first_success<S>(
    attempts: impl Iterator<Item = Result<S, PeerFailure>>,
) -> Result<S, PeerFailure> {
    let mut failures = Vec::new();
    for attempt in attempts {
        match attempt {
            Ok(success) => return Ok(success),
            Err(failure) => failures.push(failure),
        }
    }
    let is_unanswered = |failure: &PeerFailure| matches!(failure, PeerFailure::Io(_));
    let failure = failures.into_iter().min_by_key(is_unanswered);
    Err(failure.unwrap_or_else(|| io::Error::from(ErrorKind::NotFound).into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_go_on_until_one_succeeds_and_an_answer_explains_a_failure_best() {
        let refused = || Err(io::Error::from(ErrorKind::ConnectionRefused).into());
        let late = || Err(io::Error::from(ErrorKind::TimedOut).into());
        let attempts = [refused(), Err(PeerFailure::Http), Ok(3), Ok(4)];
        assert_eq!(first_success(attempts.into_iter()).unwrap(), 3);
        let answered = first_success([refused(), Err(PeerFailure::Http), late()].into_iter());
        assert!(matches!(answered, Err(PeerFailure::Http)));
        assert!(
            first_success([refused(), late()].into_iter())
                .unwrap_err()
                .is_ended()
        );
    }
}
