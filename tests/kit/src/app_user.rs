//! Gives a server the user `app`, who may use the keys below `app/`, through the JSON gateway.

use crate::server::{open_tcp, read_all};
use crate::wait_for;
use serde_json::{Value, json};
use std::io::Write as _;
use std::net::SocketAddr;

/// The password of `app`, and of `root`.
pub const PASSWORD: &str = "secret";

/// Makes a call of the Auth service; an error is the whole response.
fn post(
    server: SocketAddr,
    path: &str,
    body: &Value,
    token: Option<&str>,
) -> Result<Value, String> {
    let (mut stream, body) = (open_tcp(server), body.to_string());
    let token = token.map_or(String::new(), |token| format!("Authorization: {token}\r\n"));
    let length = body.len();
    let request = format!(
        "POST /v3/auth/{path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{token}\
         Content-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).expect("it is sent");
    let response = String::from_utf8(read_all(&mut stream)).expect("text");
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.starts_with("HTTP/1.1 200 ") => {
            Ok(serde_json::from_str(body).expect("JSON"))
        }
        _ => Err(response),
    }
}

/// Returns a new token of a user; `None` if authentication is disabled.
pub fn token(server: SocketAddr, user: &str) -> Option<String> {
    match post(
        server,
        "authenticate",
        &json!({"name": user, "password": PASSWORD}),
        None,
    ) {
        Ok(response) => Some(response["token"].as_str().expect("a token").to_owned()),
        Err(response) if response.contains("not enabled") => None,
        Err(response) => panic!("{response}"),
    }
}

/// Makes a call of the Auth service as `root`.
pub fn change(server: SocketAddr, path: &str, body: Value) {
    wait_for(path, || {
        let result = post(server, path, &body, token(server, "root").as_deref());
        // Tokens may be short-lived.
        result.inspect_err(|it| assert!(it.contains("invalid auth token"), "{path}: {it}"))
    });
}

/// Creates `root` and `app`, each with a role of the same name, and enables authentication.
pub fn enable(server: SocketAddr) {
    for name in ["root", "app"] {
        change(
            server,
            "user/add",
            json!({"name": name, "password": PASSWORD}),
        );
        change(server, "role/add", json!({"name": name}));
        change(server, "user/grant", json!({"user": name, "role": name}));
    }
    // "app/" and "app0" in base64.
    let keys = json!({"permType": "READWRITE", "key": "YXBwLw==", "range_end": "YXBwMA=="});
    change(server, "role/grant", json!({"name": "app", "perm": keys}));
    change(server, "enable", json!({}));
}
