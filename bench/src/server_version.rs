//! Asks the servers of a load for their product and version. None of these requests needs a user.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read as _};
use std::net::SocketAddr;

use quoin_protocol::wire::{self, Decoded, FrameDecoder, Reply, SERVER_PREAMBLE_BYTES};
use quoin_transport::{BlockingStream, Protocol};
use serde_json::Value;

use crate::options::{Options, Target};
use crate::{gateway, login};

/// Returns the version for the files of a report, such as "quoin 0.11.0", or a list if the servers differ.
/// Returns `None` if there are no such files, or if no server reports its version; the load then runs anyway.
pub fn read(options: &Options) -> Option<String> {
    if options.json.is_none() && options.html.is_none() {
        return None;
    }
    let servers = options.endpoints.iter();
    let versions = BTreeSet::from_iter(servers.filter_map(|server| ask(options, *server)));
    (!versions.is_empty()).then(|| Vec::from_iter(versions).join(", "))
}

fn ask(options: &Options, server: SocketAddr) -> Option<String> {
    let open = |protocol| {
        options
            .dialer
            .open_for(protocol, server, options.timeout)
            .ok()
    };
    match options.target {
        Target::Quoin => native_status(&open(Protocol::Native)?),
        // Over gRPC, quoin reports the release of etcd whose API it serves.
        Target::Etcd => {
            let stream = open(Protocol::Http1)?;
            parse_version_page(&gateway::request_over(&stream, "GET /version", "").ok()?)
        }
        Target::Redis => redis_info(&open(Protocol::Native)?),
    }
}

fn native_status(mut stream: &BlockingStream) -> Option<String> {
    stream.send(&wire::client_preamble()).ok()?;
    stream.read_exact(&mut [0; SERVER_PREAMBLE_BYTES]).ok()?;
    let mut request = Vec::new();
    wire::encode_status(1, &mut request);
    let reply = login::exchange(stream, &request).ok()?;
    let decoder = FrameDecoder::replies(usize::MAX);
    let Decoded::Frame { frame, .. } = decoder.decode(&reply).ok()? else {
        return None;
    };
    let (_, Reply::Status { version }) = wire::decode_reply(&frame).ok()? else {
        return None;
    };
    Some(format!("quoin {version}"))
}

fn parse_version_page(page: &str) -> Option<String> {
    let page: Value = serde_json::from_str(page).ok()?;
    let named = |product: &str, field: &str| Some(format!("{product} {}", page[field].as_str()?));
    named("quoin", "quoin").or_else(|| named("etcd", "etcdserver"))
}

fn redis_info(stream: &BlockingStream) -> Option<String> {
    stream.send(b"INFO server\r\nQUIT\r\n").ok()?;
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    parse_redis_info(&Vec::from_iter(lines))
}

fn parse_redis_info(lines: &[String]) -> Option<String> {
    let named = |product: &str, field: &str| {
        let version = lines.iter().find_map(|line| line.strip_prefix(field))?;
        Some(format!("{product} {version}"))
    };
    // Valkey also reports the release of Redis that it is compatible with.
    named("Valkey", "valkey_version:").or_else(|| named("Redis", "redis_version:"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compatible_server_is_reported_under_its_own_name() {
        for (page, version) in [
            (r#"{"etcdserver":"3.6.1"}"#, Some("etcd 3.6.1")),
            (
                r#"{"etcdserver":"3.7.3","quoin":"0.10.0"}"#,
                Some("quoin 0.10.0"),
            ),
            ("<html>", None),
        ] {
            assert_eq!(parse_version_page(page).as_deref(), version);
        }
        let lines = ["# Server", "redis_version:7.2.4", "valkey_version:8.1.1"].map(String::from);
        for (count, version) in [
            (1, None),
            (2, Some("Redis 7.2.4")),
            (3, Some("Valkey 8.1.1")),
        ] {
            assert_eq!(parse_redis_info(&lines[..count]).as_deref(), version);
        }
    }
}
