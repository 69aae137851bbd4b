//! `txn`: reads conditions and requests from standard input and sends them as one transaction.

use super::atomic::{AddArgs, AppendArgs, ClaimArgs, print_response};
use super::kv::{Del, DelArgs, Get, GetArgs, Put, PutArgs, parse_lease};
use crate::context::Context;
use crate::error::{CommandError, exit, exit_code, line_error};
use crate::go_flags::parse_words;
use crate::go_text::{NOT_UTF8, unquote, words};
use crate::input::{self, stdin_line, stdin_line_number};
use clap::{Args, Parser};
use quoin_client::ClientError;
use quoin_protocol::api::{
    Compare, CompareResult, CompareTarget, Error, Request, RequestOp, TxnRequest,
};
use quoin_protocol::wire::Unencodable;
use quoin_state::apply::has_atomic_ops;
use std::io;

#[derive(Debug, Args)]
pub struct TxnArgs {
    /// Print which part of the transaction to enter next
    #[arg(long, short)]
    interactive: bool,
}

/// An input line of `txn` that contains a request.
#[derive(Debug, Parser)]
#[command(
    no_binary_name = true,
    args_override_self = true,
    disable_help_flag = true,
    disable_help_subcommand = true
)]
enum Line {
    Get(GetArgs),
    Put(PutArgs),
    Del(DelArgs),
    Add(AddArgs),
    Append(AppendArgs),
    Claim(ClaimArgs),
}

enum Operation {
    Get(Get),
    Put(Put),
    Del(Del),
    Add(AddArgs),
    Append(AppendArgs),
    Claim(ClaimArgs),
}

impl Operation {
    fn parse(line: &[u8]) -> Result<Operation, CommandError> {
        let invalid = |what: String| {
            let line = String::from_utf8_lossy(line);
            invalid_input(format!("invalid txn request: {line}\n{what}"))
        };
        let words = words(line, char::is_ascii_whitespace).map_err(invalid)?;
        let parsed = parse_words(words).map_err(|e| invalid(line_error(&e)))?;
        let no_value = || invalid("the value is missing".to_owned());
        let no_lease = || invalid("grant a lease first, and name it with --lease".to_owned());
        match parsed {
            Line::Get(arguments) => Ok(Operation::Get(Get::new(&arguments)?)),
            Line::Put(arguments) if arguments.has_own_lease() => Err(no_lease()),
            Line::Put(arguments) => Ok(Operation::Put(Put::new(&arguments, || Err(no_value()))?)),
            Line::Del(arguments) => Ok(Operation::Del(Del::new(&arguments)?)),
            Line::Add(arguments) => Ok(Operation::Add(arguments)),
            Line::Append(arguments) if !arguments.has_value() => Err(no_value()),
            Line::Append(arguments) => Ok(Operation::Append(arguments)),
            Line::Claim(arguments) if arguments.has_own_lease() => Err(no_lease()),
            Line::Claim(arguments) => Ok(Operation::Claim(arguments)),
        }
    }

    fn request(&self) -> RequestOp<'_> {
        match self {
            Operation::Get(get) => RequestOp::Range(get.request()),
            Operation::Put(put) => RequestOp::Put(put.request()),
            Operation::Del(del) => RequestOp::DeleteRange(del.request()),
            Operation::Add(add) => RequestOp::Add(add.request()),
            Operation::Append(append) => RequestOp::Append(append.request()),
            Operation::Claim(claim) => RequestOp::Claim(claim.request()),
        }
    }
}

fn invalid_input(message: impl std::fmt::Display) -> CommandError {
    exit(exit_code::INVALID_INPUT, message)
}

/// A condition, such as `mod("key") > "0"`.
struct Condition {
    key: Vec<u8>,
    result: CompareResult,
    operand: Operand,
}

enum Operand {
    Version(i64),
    Create(i64),
    Mod(i64),
    Value(Vec<u8>),
    Lease(i64),
}

impl Condition {
    fn parse(line: &[u8]) -> Result<Condition, CommandError> {
        let malformed = |what: &str| {
            let line = String::from_utf8_lossy(line);
            let example = r#"write for example: mod("key") > "0""#;
            invalid_input(format!("malformed comparison: {line} ({what})\n{example}"))
        };
        let line = std::str::from_utf8(line).map_err(|_| malformed(NOT_UTF8))?;
        let (field, rest) = line
            .split_once('(')
            .ok_or_else(|| malformed("no bracket"))?;
        let (key, rest) = unquote(rest.trim_start()).map_err(|e| malformed(&e))?;
        let rest = rest.trim_start().strip_prefix(')');
        let rest = rest.ok_or_else(|| malformed("the bracket is not closed"))?;
        let (sign, rest) = rest
            .trim_start()
            .split_at(rest.trim_start().find(['"', '`']).unwrap_or(0));
        let result = match sign.trim() {
            "=" => CompareResult::Equal,
            "!=" => CompareResult::NotEqual,
            ">" => CompareResult::Greater,
            "<" => CompareResult::Less,
            _ => {
                return Err(malformed(
                    "one of = != > < is expected before a quoted string",
                ));
            }
        };
        let (operand, rest) = unquote(rest).map_err(|e| malformed(&e))?;
        if !rest.trim().is_empty() {
            return Err(malformed("unexpected text after the comparison"));
        }
        let text = String::from_utf8_lossy(&operand);
        let number = || {
            text.parse()
                .map_err(|_| malformed("a number in quotes is expected"))
        };
        let operand = match field.trim() {
            "ver" | "version" => Operand::Version(number()?),
            "c" | "create" => Operand::Create(number()?),
            "m" | "mod" => Operand::Mod(number()?),
            "val" | "value" => Operand::Value(operand),
            "lease" => Operand::Lease(parse_lease(&text).map_err(|e| malformed(&e))?),
            _ => {
                return Err(malformed(
                    "the field must be one of version, create, mod, value, lease",
                ));
            }
        };
        Ok(Condition {
            key,
            result,
            operand,
        })
    }

    fn compare(&self) -> Compare<'_> {
        Compare {
            key: &self.key,
            range_end: &[],
            result: self.result,
            target: match &self.operand {
                Operand::Version(version) => CompareTarget::Version(*version),
                Operand::Create(revision) => CompareTarget::Create(*revision),
                Operand::Mod(revision) => CompareTarget::Mod(*revision),
                Operand::Value(value) => CompareTarget::Value(value),
                Operand::Lease(id) => CompareTarget::Lease(*id),
            },
        }
    }
}

/// Reads lines up to an empty one. Refuses input that ends without an empty line, because it may
/// have been cut off.
fn read_section<T>(
    mut next_line: impl FnMut() -> io::Result<Option<input::Line>>,
    what: &str,
    parse: fn(&[u8]) -> Result<T, CommandError>,
) -> Result<Vec<T>, CommandError> {
    let mut items = Vec::new();
    loop {
        let line = next_line().map_err(invalid_input)?;
        let Some(line) = line.filter(|line| line.is_complete) else {
            return Err(invalid_input(format!(
                "the input ends before the empty line that follows the {what}"
            )));
        };
        let trimmed = std::str::from_utf8(&line.bytes).map(|text| text.trim().as_bytes());
        match trimmed.unwrap_or(&line.bytes) {
            [] => return Ok(items),
            line => items.push(parse(line)?),
        }
    }
}

pub fn txn(context: &mut Context<'_>, arguments: &TxnArgs) -> Result<(), CommandError> {
    let mut prompt = |what: &str| {
        if arguments.interactive {
            context.line_now(what)
        } else {
            Ok(())
        }
    };
    // The length and the number of the longest line.
    let mut longest = (0, 0);
    let mut next_line = || {
        let line = stdin_line()?;
        let bytes = line.as_ref().map_or(0, |line| line.bytes.len());
        longest = longest.max((bytes, stdin_line_number()));
        Ok(line)
    };
    // The prompts are etcdctl's, so they do not name add, append and claim.
    prompt("compares:")?;
    let conditions = read_section(&mut next_line, "conditions", Condition::parse)?;
    prompt("success requests (get, put, del):")?;
    let success = read_section(&mut next_line, "success requests", Operation::parse)?;
    prompt("failure requests (get, put, del):")?;
    let failure = read_section(&mut next_line, "failure requests", Operation::parse)?;
    let request = TxnRequest {
        compare: conditions.iter().map(Condition::compare).collect(),
        success: success.iter().map(Operation::request).collect(),
        failure: failure.iter().map(Operation::request).collect(),
    };
    if has_atomic_ops(&request) {
        context.output.refuse_table()?;
    }
    let request = Request::Txn(request);
    let response = context.client().request(&request).map_err(|error| {
        let is_too_long = matches!(
            error,
            ClientError::Refused(Error::RequestTooLarge)
                | ClientError::Unencodable(Unencodable::TooLong)
        );
        let error = context.refusal_of(&request, error);
        if is_too_long {
            error.with_note(format_args!("line {} is the longest", longest.1))
        } else {
            error
        }
    })?;
    print_response(context, response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_read_as_by_etcdctl() {
        for (line, result, target) in [
            (
                r#"mod("a b") > "0""#,
                CompareResult::Greater,
                CompareTarget::Mod(0),
            ),
            (
                r#"ver("a b")="3""#,
                CompareResult::Equal,
                CompareTarget::Version(3),
            ),
            (
                r#"c("a b") < "9""#,
                CompareResult::Less,
                CompareTarget::Create(9),
            ),
            (
                r#"val("a b") != "x\n""#,
                CompareResult::NotEqual,
                CompareTarget::Value(b"x\n"),
            ),
            (
                r#"lease("a b") = "1f""#,
                CompareResult::Equal,
                CompareTarget::Lease(31),
            ),
        ] {
            let condition = Condition::parse(line.as_bytes()).expect(line);
            let compare = condition.compare();
            assert_eq!((compare.key, compare.result), (&b"a b"[..], result));
            assert_eq!(compare.target, target);
        }
        for line in [
            "",
            "mod",
            "mod(a) = \"1\"",
            "mod(\"a\" = \"1\"",
            "mod(\"a\") == \"1\"",
            "mod(\"a\") = 1",
            "mod(\"a\") = \"x\"",
            "mod(\"a\") = \"1\" or",
            "size(\"a\") = \"1\"",
        ] {
            assert!(Condition::parse(line.as_bytes()).is_err(), "{line}");
        }
    }

    #[test]
    fn requests_are_lines_of_the_command_line() {
        let put = Operation::parse(br#"put --lease 1f key1 "over\twrote""#).expect("a put");
        let RequestOp::Put(put) = put.request() else {
            panic!("it is a put");
        };
        assert_eq!(
            (put.key, put.value, put.lease),
            (&b"key1"[..], &b"over\twrote"[..], 31)
        );
        assert!(matches!(
            Operation::parse(b"del a --prefix"),
            Ok(Operation::Del(_))
        ));
        assert!(matches!(
            Operation::parse(b"get a b"),
            Ok(Operation::Get(_))
        ));
        for line in ["put a", "get", "watch a", "put a 'b", "put a b --ttl 5"] {
            assert!(Operation::parse(line.as_bytes()).is_err(), "{line}");
        }
    }

    #[test]
    fn a_cut_input_is_refused() {
        let read = |text: &str| {
            let (mut reader, mut text) = (input::LineReader::default(), text.as_bytes());
            read_section(|| reader.next(&mut text), "requests", Operation::parse)
        };
        assert_eq!(read("get a\n\nget b\n").expect("complete").len(), 1);
        assert!(read("get a\n").is_err());
        assert!(read("get a").is_err());
    }
}
