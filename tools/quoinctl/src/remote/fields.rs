//! Reads the fields of messages in their JSON form.

use quoin_protocol::api::Header;
use serde_json::{Value, json};

/// Returns a number: those of 64 bits are strings, and 0 is left out.
pub fn number<T: std::str::FromStr + Default>(value: &Value) -> T {
    let number = match value {
        Value::String(text) => text.parse().ok(),
        Value::Number(number) => number.to_string().parse().ok(),
        _ => None,
    };
    number.unwrap_or_default()
}

/// Returns a text; empty if it is missing.
pub fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Returns a list of texts.
pub fn texts(value: &Value) -> Vec<String> {
    value.as_array().into_iter().flatten().map(text).collect()
}

/// Reads the header of a response.
pub fn header(response: &Value) -> Header {
    let header = &response["header"];
    Header {
        cluster_id: number(&header["cluster_id"]),
        member_id: number(&header["member_id"]),
        revision: number(&header["revision"]),
        raft_term: number(&header["raft_term"]),
    }
}

/// Returns the request without fields.
pub fn no_fields() -> Value {
    json!({})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_may_be_strings_or_missing() {
        let value = json!({"a": "18446744073709551615", "b": 7});
        assert_eq!(number::<u64>(&value["a"]), u64::MAX);
        assert_eq!(number::<i64>(&value["b"]), 7);
        assert_eq!(number::<i64>(&value["c"]), 0);
    }
}
