//! Requests to a server's HTTP routes and its JSON gateway, without a user.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::Value;

/// Sends an HTTP request without TLS, given as "METHOD /path"; returns the body of the response.
pub fn request(
    server: SocketAddr,
    request: &str,
    body: &str,
    timeout: Duration,
) -> Result<String, String> {
    let stream = TcpStream::connect(server)
        .and_then(|stream| stream.set_read_timeout(Some(timeout)).map(|()| stream))
        .map_err(|error| format!("{request}: {error}"))?;
    request_over(stream, request, body)
}

/// Like [`request()`], on a new connection of any kind.
pub fn request_over(
    mut stream: impl Read + Write,
    request: &str,
    body: &str,
) -> Result<String, String> {
    let mut exchange = || {
        let length = body.len();
        write!(
            stream,
            "{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
                 Content-Length: {length}\r\n\r\n{body}"
        )?;
        stream.flush()?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        std::io::Result::Ok(text)
    };
    let text = exchange().map_err(|error| format!("{request}: {error}"))?;
    match text.split_once("\r\n\r\n") {
        Some((head, body)) if head.starts_with("HTTP/1.1 200 ") => Ok(body.to_string()),
        _ => Err(format!(
            "{request}: {}",
            text.lines().next().unwrap_or("no response")
        )),
    }
}

/// Makes a call of the JSON gateway; `method` is the path after "/v3/".
pub fn call(
    server: SocketAddr,
    method: &str,
    body: &Value,
    timeout: Duration,
) -> Result<Value, String> {
    let response = request(
        server,
        &format!("POST /v3/{method}"),
        &body.to_string(),
        timeout,
    )?;
    serde_json::from_str(&response).map_err(|error| error.to_string())
}

/// Returns an integer of 64 bits, which the gateway writes as a string.
pub fn integer(value: &Value) -> Option<u64> {
    value.as_str()?.parse().ok()
}
