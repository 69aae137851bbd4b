//! Describes requests as in etcd's log: keys in quotes, and only the length of values.

use quoin_protocol::api::{
    AddRequest, AppendRequest, ClaimPrefixes, ClaimRequest, Compare, CompareTarget,
    DeleteRangeRequest, PutRequest, RangeRequest, Request, RequestOp, SortOrder, SortTarget,
    TxnRequest,
};
use std::fmt::Write as _;

/// The maximum number of bytes shown of a key.
const KEY_BYTES: usize = 256;
/// The length of the text after which the rest of a transaction is omitted.
const TEXT_BYTES: usize = 1024;

/// Returns the length that the client has given the value of a put or an append. A log command may hold it compressed.
pub type ValueSize<'f> = &'f dyn Fn(&[u8]) -> usize;

/// Appends the description of a client's request.
pub fn describe(text: &mut String, request: &Request<'_>) {
    describe_fields(text, request, &<[u8]>::len);
}

/// Appends the description of a log command: its kind and its fields.
pub fn describe_command(text: &mut String, request: &Request<'_>, value_size: ValueSize<'_>) {
    group(text, request.name(), |text| {
        describe_fields(text, request, value_size)
    });
}

fn describe_fields(text: &mut String, request: &Request<'_>, value_size: ValueSize<'_>) {
    match request {
        Request::Range(range) => describe_range(text, range),
        Request::Put(put) => describe_put(text, put, value_size),
        Request::DeleteRange(delete) => describe_delete(text, delete),
        Request::Txn(txn) => describe_txn(text, txn, value_size),
        Request::Add(add) => describe_add(text, add),
        Request::Append(append) => describe_append(text, append, value_size),
        Request::Claim(claim) => describe_claim(text, claim),
        Request::ClaimWait(wait) => {
            describe_prefixes(text, wait.prefixes);
            number(text, "wait_ms", wait.wait_ms.into());
        }
        Request::Compact(compact) => number(text, "revision", compact.revision),
        Request::LeaseGrant(grant) => {
            number(text, "ttl", grant.ttl);
            number(text, "id", grant.id);
        }
        Request::LeaseRevoke(revoke) => number(text, "id", revoke.id),
        Request::LeaseExpire(expire) => number(text, "leases", expire.leases.len() as i64),
        Request::LeaseCheckpoint(times) => number(text, "leases", times.leases.len() as i64),
        _ => {}
    }
}

fn describe_range(text: &mut String, range: &RangeRequest<'_>) {
    key(text, "key", range.key);
    key(text, "range_end", range.range_end);
    number(text, "limit", range.limit);
    number(text, "revision", range.revision);
    match range.sort_order {
        SortOrder::None => {}
        SortOrder::Ascend => field(text, "sort_order", "ASCEND"),
        SortOrder::Descend => field(text, "sort_order", "DESCEND"),
    }
    match range.sort_target {
        SortTarget::Key => {}
        SortTarget::Version => field(text, "sort_target", "VERSION"),
        SortTarget::Create => field(text, "sort_target", "CREATE"),
        SortTarget::Mod => field(text, "sort_target", "MOD"),
        SortTarget::Value => field(text, "sort_target", "VALUE"),
    }
    flag(text, "serializable", range.serializable);
    flag(text, "keys_only", range.keys_only);
    flag(text, "count_only", range.count_only);
    number(text, "min_mod_revision", range.min_mod_revision);
    number(text, "max_mod_revision", range.max_mod_revision);
    number(text, "min_create_revision", range.min_create_revision);
    number(text, "max_create_revision", range.max_create_revision);
}

fn describe_put(text: &mut String, put: &PutRequest<'_>, value_size: ValueSize<'_>) {
    key(text, "key", put.key);
    field(text, "value_size", value_size(put.value));
    number(text, "lease", put.lease);
    flag(text, "prev_kv", put.prev_kv);
    flag(text, "ignore_value", put.ignore_value);
    flag(text, "ignore_lease", put.ignore_lease);
}

fn describe_delete(text: &mut String, delete: &DeleteRangeRequest<'_>) {
    key(text, "key", delete.key);
    key(text, "range_end", delete.range_end);
    flag(text, "prev_kv", delete.prev_kv);
}

/// Leaves out the delta and the bounds, which would reveal the value.
fn describe_add(text: &mut String, add: &AddRequest<'_>) {
    key(text, "key", add.key);
    number(text, "lease", add.lease);
}

fn describe_append(text: &mut String, append: &AppendRequest<'_>, value_size: ValueSize<'_>) {
    key(text, "prefix", append.prefix);
    key(text, "suffix", append.suffix);
    field(text, "value_size", value_size(append.value));
    number(text, "lease", append.lease);
}

fn describe_claim(text: &mut String, claim: &ClaimRequest<'_>) {
    describe_prefixes(text, claim.prefixes);
    number(text, "limit", claim.limit.into());
    number(text, "lease", claim.lease());
}

fn describe_prefixes(text: &mut String, prefixes: ClaimPrefixes<'_>) {
    key(text, "items", prefixes.items);
    key(text, "marks", prefixes.marks);
}

fn describe_txn(text: &mut String, txn: &TxnRequest<'_>, value_size: ValueSize<'_>) {
    group(text, "compare", |text| {
        describe_items(text, &txn.compare, describe_compare);
    });
    for (branch, ops) in [("success", &txn.success), ("failure", &txn.failure)] {
        group(text, branch, |text| {
            describe_items(text, ops, |text, op| describe_op(text, op, value_size));
        });
    }
}

fn describe_compare(text: &mut String, compare: &Compare<'_>) {
    let (target, operand) = match &compare.target {
        CompareTarget::Version(version) => ("VERSION", *version),
        CompareTarget::Create(revision) => ("CREATE", *revision),
        CompareTarget::Mod(revision) => ("MOD", *revision),
        CompareTarget::Value(value) => ("VALUE", value.len() as i64),
        CompareTarget::Lease(lease) => ("LEASE", *lease),
    };
    field(text, "target", target);
    key(text, "key", compare.key);
    key(text, "range_end", compare.range_end);
    let name = match compare.target {
        CompareTarget::Value(_) => "value_size",
        _ => "operand",
    };
    field(text, name, operand);
}

fn describe_op(text: &mut String, op: &RequestOp<'_>, value_size: ValueSize<'_>) {
    match op {
        RequestOp::Range(range) => {
            group(text, "request_range", |text| describe_range(text, range));
        }
        RequestOp::Put(put) => group(text, "request_put", |text| {
            describe_put(text, put, value_size)
        }),
        RequestOp::DeleteRange(delete) => {
            group(text, "request_delete_range", |text| {
                describe_delete(text, delete);
            });
        }
        RequestOp::Add(add) => group(text, "request_add", |text| describe_add(text, add)),
        RequestOp::Append(append) => group(text, "request_append", |text| {
            describe_append(text, append, value_size)
        }),
        RequestOp::Claim(claim) => group(text, "request_claim", |text| describe_claim(text, claim)),
        RequestOp::Txn(txn) => group(text, "request_txn", |text| {
            describe_txn(text, txn, value_size)
        }),
    }
}

/// Describes as many items as fit.
fn describe_items<T>(text: &mut String, items: &[T], describe: impl Fn(&mut String, &T)) {
    for (at, item) in items.iter().enumerate() {
        if text.len() > TEXT_BYTES {
            let _ = write!(text, " and {} more", items.len() - at);
            return;
        }
        describe(text, item);
    }
}

fn group(text: &mut String, name: &str, describe: impl FnOnce(&mut String)) {
    space(text);
    text.push_str(name);
    text.push_str(":<");
    describe(text);
    text.push('>');
}

fn space(text: &mut String) {
    if !text.is_empty() && !text.ends_with('<') {
        text.push(' ');
    }
}

// Writing to a string cannot fail.
fn field(text: &mut String, name: &str, value: impl std::fmt::Display) {
    space(text);
    let _ = write!(text, "{name}:{value}");
}

fn number(text: &mut String, name: &str, value: i64) {
    if value != 0 {
        field(text, name, value);
    }
}

fn flag(text: &mut String, name: &str, value: bool) {
    if value {
        field(text, name, true);
    }
}

fn key(text: &mut String, name: &str, key: &[u8]) {
    if key.is_empty() {
        return;
    }
    let shown = key[..key.len().min(KEY_BYTES)].escape_ascii();
    let more = if key.len() > KEY_BYTES { "..." } else { "" };
    field(text, name, format_args!("\"{shown}{more}\""));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_shown_as_in_etcds_log() {
        let range = RangeRequest {
            key: b"a\n",
            range_end: b"b\xff",
            limit: 3,
            count_only: true,
            ..RangeRequest::default()
        };
        let put = PutRequest::new(b"b", b"secret");
        let txn = TxnRequest {
            compare: vec![Compare::equal(b"b", CompareTarget::Mod(7))],
            success: vec![RequestOp::Put(put.clone()), RequestOp::Range(range.clone())],
            failure: Vec::new(),
        };
        let shown = |request: Request<'_>| {
            let mut text = String::new();
            describe_command(&mut text, &request, &<[u8]>::len);
            text
        };
        let ranged = r#"key:"a\n" range_end:"b\xff" limit:3 count_only:true"#;
        let written = r#"key:"b" value_size:6"#;
        assert_eq!(shown(Request::Range(range)), format!("range:<{ranged}>"));
        assert_eq!(shown(Request::Put(put)), format!("put:<{written}>"));
        let compared = r#"target:MOD key:"b" operand:7"#;
        assert_eq!(
            shown(Request::Txn(txn)),
            format!(
                "txn:<compare:<{compared}> success:<request_put:<{written}> \
                 request_range:<{ranged}>> failure:<>>"
            )
        );
    }

    #[test]
    fn what_is_shown_has_a_bound() {
        let long = vec![b'k'; 1 << 20];
        let put = RequestOp::Put(PutRequest::new(&long, b""));
        let txn = TxnRequest {
            success: vec![put; 100],
            ..TxnRequest::default()
        };
        let mut text = String::new();
        describe(&mut text, &Request::Txn(txn));
        assert!(text.len() < 2 * TEXT_BYTES, "{}", text.len());
        assert!(text.contains("k...\"") && text.contains(" more>"), "{text}");
    }
}
