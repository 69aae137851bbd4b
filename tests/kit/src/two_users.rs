//! Gives a server two users through the JSON gateway, and tests whether it checks them.

use crate::server::{open_tcp, read_all};
use crate::wait_for;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::io::Write as _;
use std::net::SocketAddr;

/// The flag with which a server hashes passwords quickly.
pub const CHEAP_HASHES: &str = "--bcrypt-cost=4";

/// Sends a request to `/v3/PATH`, and returns the messages of the response.
fn exchange(server: SocketAddr, token: &str, path: &str, body: &Value) -> Vec<Value> {
    let (mut stream, body) = (open_tcp(server), body.to_string());
    let mut head = format!(
        "POST /v3/{path} HTTP/1.0\r\nContent-Length: {}\r\n",
        body.len()
    );
    if !token.is_empty() {
        head += &format!("Authorization: {token}\r\n");
    }
    stream
        .write_all(format!("{head}\r\n{body}").as_bytes())
        .expect("it is sent");
    let response = String::from_utf8(read_all(&mut stream)).expect("text");
    let (_, body) = response.split_once("\r\n\r\n").expect("a body");
    let messages = serde_json::Deserializer::from_str(body).into_iter();
    messages.collect::<Result<_, _>>().expect(body)
}

/// Makes a call with a token, or without one if it is empty. The error is the text of the refusal.
/// Repeats the call while the cluster is unavailable.
pub fn call(server: SocketAddr, token: &str, path: &str, body: &Value) -> Result<Value, String> {
    wait_for(path, || {
        let response = exchange(server, token, path, body).remove(0);
        match response["message"].as_str() {
            None => Ok(Ok(response)),
            Some(_) if response["code"] == 14 => Err(response),
            Some(refusal) => Ok(Err(refusal.to_owned())),
        }
    })
}

/// Adds `root`, and `app`, who may read the key `config`. Then enables authentication.
pub fn enable(server: SocketAddr) {
    let permission = json!({"permType": "READ", "key": STANDARD.encode("config")});
    for (path, body) in [
        (
            "user/add",
            json!({"name": "root", "password": "root's password"}),
        ),
        ("user/grant", json!({"user": "root", "role": "root"})),
        ("role/add", json!({"name": "reader"})),
        ("role/grant", json!({"name": "reader", "perm": permission})),
        (
            "user/add",
            json!({"name": "app", "password": "app's password"}),
        ),
        ("user/grant", json!({"user": "app", "role": "reader"})),
        ("enable", json!({})),
    ] {
        match call(server, "", &format!("auth/{path}"), &body) {
            Ok(_) => {}
            // An attempt that has timed out may have had its effect.
            Err(refusal) if refusal.ends_with("already exists") => {}
            Err(refusal) => panic!("{path}: {refusal}"),
        }
    }
}

/// Returns a token of one of these users.
pub fn log_in(server: SocketAddr, user: &str) -> String {
    let login = json!({"name": user, "password": format!("{user}'s password")});
    let response = call(server, "", "auth/authenticate", &login).expect("a login");
    response["token"].as_str().expect("a token").to_owned()
}

/// Reads a key; the error is the text of the refusal.
pub fn read(server: SocketAddr, token: &str, key: &str) -> Result<(), String> {
    call(
        server,
        token,
        "kv/range",
        &json!({"key": STANDARD.encode(key)}),
    )
    .map(drop)
}

/// Fails unless the server permits exactly what [`enable`] has set up. `token` is one of `app`.
#[track_caller]
pub fn assert_checked(server: SocketAddr, token: &str) {
    let refused = |text: &str| Err(format!("etcdserver: {text}"));
    assert_eq!(read(server, token, "config"), Ok(()));
    assert_eq!(read(server, token, "other"), refused("permission denied"));
    assert_eq!(read(server, "", "config"), refused("user name is empty"));
}

/// Returns a backup, followed by its SHA-256.
pub fn backup(server: SocketAddr, token: &str) -> Vec<u8> {
    let messages = exchange(server, token, "maintenance/snapshot", &json!({}));
    let part = |message: &Value| {
        let blob = message["result"]["blob"].as_str();
        STANDARD
            .decode(blob.unwrap_or_else(|| panic!("{message}")))
            .expect("base64")
    };
    messages.iter().flat_map(part).collect()
}
