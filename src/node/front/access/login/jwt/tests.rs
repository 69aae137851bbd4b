//! Tests of the claims and headers of tokens. `tests/settings/tokens.rs` has the keys, and etcd.

use super::*;

fn jwt(method: &str, secret: &[u8]) -> Jwt {
    let method = SignMethod::find(method).unwrap();
    Jwt::new(method, Some(secret), None, 60_000).unwrap()
}

fn verified(header: &Value, claims: &Value) -> Option<Claims> {
    let jwt = jwt("HS256", b"secret");
    jwt.verify(jwt.sign(header, claims).unwrap().as_bytes())
}

#[test]
fn a_token_has_the_time_of_its_login_and_is_valid_only_unchanged() {
    let login = Login {
        user: "a\"\u{e9}".to_owned(),
        revision: 7,
        unix_ms: 1_999,
        key: Vec::new(),
        nonce: 0,
    };
    let own = jwt("HS256", b"secret");
    let token = own.issue(&login).unwrap().into_bytes();
    let claims = Claims {
        user: login.user,
        revision: 7,
        begins_ms: 0,
        expires_ms: 61_000,
        renewal_ms: 0,
        is_tied_to_revision: true,
    };
    assert_eq!(own.verify(&token), Some(claims));
    assert_eq!(jwt("HS256", b"secret\n").verify(&token), None);
    assert_eq!(jwt("HS384", b"secret").verify(&token), None);
    for at in 0..token.len() {
        let mut changed = token.clone();
        changed[at] ^= 2;
        assert_eq!(own.verify(&changed), None, "{at}");
        assert_eq!(own.verify(&token[..at]), None, "{at}");
    }
}

#[test]
fn the_header_must_name_the_configured_method() {
    let claims = json!({"username": "a", "revision": 1});
    assert!(verified(&json!({"alg": "HS256", "kid": "any"}), &claims).is_some());
    for header in [
        json!({"alg": "none"}),
        json!({"alg": "RS256"}),
        json!({}),
        json!([]),
    ] {
        assert_eq!(verified(&header, &claims), None, "{header}");
    }
}

#[test]
fn times_are_optional_and_the_other_claims_are_not() {
    let read = |claims: Value| {
        let claims = verified(&json!({"alg": "HS256"}), &claims)?;
        Some((claims.revision, claims.begins_ms, claims.expires_ms))
    };
    assert_eq!(
        read(json!({"username": "a", "revision": 2, "aud": "b"})),
        Some((2, 0, u64::MAX))
    );
    assert_eq!(
        read(json!({"username": "a", "revision": 2.0, "nbf": 3, "exp": 4.5})),
        Some((2, 3_000, 4_000))
    );
    assert_eq!(
        read(json!({"username": "a", "revision": -1, "exp": -1})),
        Some((0, 0, 0))
    );
    for claims in [
        json!({"username": "a"}),
        json!({"revision": 1}),
        json!({"username": 1, "revision": 1}),
        json!({"username": "a", "revision": "1"}),
        json!({"username": "a", "revision": 1, "exp": "9"}),
        json!({"username": "a", "revision": 1, "exp": null}),
        json!("a"),
    ] {
        assert_eq!(read(claims.clone()), None, "{claims}");
    }
}
