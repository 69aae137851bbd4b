//! Tests the messages of `quoin.Atomic`. The conformance tests compare them with `quoin.proto`.

use crate::http::{self, Route};
use crate::json::schema::GatewayCall;
use crate::{Code, DecodeError, Method, decode, encode_response, message};
use quoin_protocol::api::{
    AddRequest, AddResponse, AppendRequest, AppendResponse, ClaimAction, ClaimPrefixes,
    ClaimRequest, ClaimResponse, Error, Header, OutOfBoundsResponse, Request, RequestOp, Response,
    TxnRequest, TxnResponse,
};

fn call(path: &str) -> &'static GatewayCall {
    match http::route("POST", path) {
        Route::Call(call) => call,
        other => panic!("{other:?}"),
    }
}

fn txn(success: Vec<RequestOp<'_>>) -> TxnRequest<'_> {
    TxnRequest {
        success,
        ..TxnRequest::default()
    }
}

#[test]
fn every_field_is_decoded_at_any_depth() {
    let text = br#"{"success": [
        {"request_add": {"key": "bg==", "delta": -2, "lease": 7, "floor": 0, "ceiling": "9"}},
        {"request_append": {"prefix": "cS8=", "value": "dg==", "lease": 7, "suffix": "cw=="}},
        {"request_txn": {"success": [
            {"request_claim": {"items": "cS8=", "marks": "bS8=", "limit": 3, "lease": 7}},
            {"request_claim": {"items": "cS8=", "marks": "bS8=", "limit": 3, "delete": true}}]}}]}"#;
    let message = http::message(call("/v3/atomic/txn"), text, 1000).unwrap();
    let add = AddRequest::new(b"n", -2).with_lease(7);
    let append = AppendRequest::new(b"q/", b"v").with_lease(7);
    let prefixes = ClaimPrefixes::new(b"q/", b"m/");
    let claims = [ClaimAction::Mark { lease: 7 }, ClaimAction::Delete]
        .map(|action| RequestOp::Claim(ClaimRequest::new(prefixes, 3, action)));
    let expected = txn(vec![
        RequestOp::Add(add.with_floor(0).with_ceiling(9)),
        RequestOp::Append(append.with_suffix(b"s")),
        RequestOp::Txn(txn(claims.to_vec())),
    ]);
    let decoded = decode(Method::AtomicTxn, &message).unwrap().unwrap();
    assert_eq!(decoded.request, Request::Txn(expected));
    assert_eq!(decoded.deferred_error, None);

    // To etcd's call, these operations are empty, which refuses the whole transaction.
    let decoded = decode(Method::Txn, &message).unwrap().unwrap();
    assert_eq!(decoded.deferred_error, Some(Error::KeyNotFound));
}

#[test]
fn an_operation_in_two_parts_is_merged() {
    let message = b"\x12\x09\x2a\x03\x0a\x01n\x2a\x02\x10\x05";
    let decoded = decode(Method::AtomicTxn, message).unwrap().unwrap();
    let add = RequestOp::Add(AddRequest::new(b"n", 5));
    assert_eq!(decoded.request, Request::Txn(txn(vec![add])));
}

#[test]
fn no_option_is_ignored() {
    for (method, message) in [
        // An unknown field of each operation.
        (Method::Add, &b"\x30\x01"[..]),
        (Method::Append, b"\x28\x01"),
        (Method::Claim, b"\x30\x01"),
        // A floor of the wrong type, a limit of 2^32, and a lease for a claim that deletes.
        (Method::Add, b"\x22\x01\x01"),
        (Method::Claim, b"\x18\x80\x80\x80\x80\x10"),
        (Method::Claim, b"\x20\x07\x28\x01"),
        // An unknown operation, and an unknown field of an add, in a transaction.
        (Method::AtomicTxn, b"\x12\x02\x42\x00"),
        (Method::AtomicTxn, b"\x12\x04\x2a\x02\x30\x01"),
    ] {
        let decoded = decode(method, message);
        assert!(
            matches!(decoded, Err(DecodeError::Status(_))),
            "{decoded:?}"
        );
    }
    for (path, text, name) in [
        ("/v3/atomic/add", r#"{"celing": 1}"#, "celing"),
        (
            "/v3/atomic/txn",
            r#"{"success": [{"request_ad": {}}]}"#,
            "request_ad",
        ),
        (
            "/v3/atomic/txn",
            r#"{"compare": [{"result": "MORE"}]}"#,
            "MORE",
        ),
    ] {
        let refusal = http::message(call(path), text.as_bytes(), 1000).unwrap_err();
        assert_eq!(refusal.code, Code::InvalidArgument);
        assert!(refusal.message.contains(name), "{refusal:?}");
    }
}

#[test]
fn a_sum_of_zero_differs_from_a_bound_that_refuses() {
    let header = Header {
        revision: 5,
        ..Header::default()
    };
    let refused = Response::OutOfBounds(OutOfBoundsResponse::new(b"n".to_vec(), 9, true));
    let refusal = r#""out_of_bounds":{"key":"bg==","value":"9","above_ceiling":true}"#;
    let responses = vec![
        Response::Claim(ClaimResponse::default()),
        Response::Add(AddResponse::new(-1)),
        Response::Append(AppendResponse::new(b"k".to_vec())),
    ];
    let results = concat!(
        r#""succeeded":true,"responses":[{"response_claim":{"header":{"revision":"4"}}},"#,
        r#"{"response_add":{"header":{"revision":"5"},"sum":"-1"}},"#,
        r#"{"response_append":{"header":{"revision":"5"},"key":"aw=="}}]"#
    );
    for (path, response, fields) in [
        (
            "/v3/atomic/add",
            Response::Add(AddResponse::new(0)),
            r#""sum":"0""#,
        ),
        ("/v3/atomic/add", refused.clone(), refusal),
        ("/v3/atomic/txn", refused, refusal),
        (
            "/v3/atomic/txn",
            Response::Txn(TxnResponse::new(true, responses)),
            results,
        ),
    ] {
        let mut out = Vec::new();
        encode_response(&header, &response, &mut out);
        let text = http::answer(call(path), &out[message::PREFIX_BYTES..]).unwrap();
        assert_eq!(text, format!(r#"{{"header":{{"revision":"5"}},{fields}}}"#));
    }
}
