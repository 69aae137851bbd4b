//! h2load, a load tool for HTTP/2. It does not implement gRPC, but sends the same prepared message
//! repeatedly.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use super::load_tool::{LoadTool, ToolResult, output, unreadable_output};
use super::prepared;
use crate::load::{Call, DataSet, Load};

/// Returns the tool for exactly this load. `directory` is the directory for its files.
pub fn tool(program: &Path, load: Load, directory: &Path) -> LoadTool {
    let program = program.to_path_buf();
    let directory = directory.to_path_buf();
    LoadTool {
        name: format!("h2load -c {} -m {}", load.connections, load.each),
        in_flight: load.connections * load.each,
        run: Box::new(move |address, length| {
            let seconds = length.time.as_secs().max(1).to_string();
            let connections = load.connections.to_string();
            let each = load.each.to_string();
            let flags = ["-c", &connections, "-m", &each, "-D", &seconds];
            run(&program, &directory, address, load.call, load.data, &flags)
        }),
    }
}

/// Calls a server with the given flags of h2load.
pub fn run(
    program: &Path,
    directory: &Path,
    address: SocketAddr,
    call: Call,
    data: DataSet,
    flags: &[&str],
) -> Result<ToolResult, String> {
    let body = directory.join("h2load.grpc");
    fs::write(&body, prepared::message(call, data.value_size))
        .map_err(|error| format!("cannot write {}: {error}", body.display()))?;
    let send = |flags: &[&str]| {
        let mut command = Command::new(program);
        command.args(["-t", "1", "-H", "content-type: application/grpc"]);
        command.args(["-H", "te: trailers"]).arg("-d").arg(&body);
        command.args(flags);
        command.arg(format!("http://{address}{}", prepared::path(call)));
        let text = output(&mut command)?;
        parse(&text).ok_or_else(|| unreadable_output(program, &text))
    };
    send_and_check(send, call, data, flags)
}

/// Sends requests, and checks the size of the responses: h2load counts a refused call, whose
/// response has only headers, as a success. `send` accepts flags of h2load, and returns its result
/// and the total size of the responses.
fn send_and_check(
    send: impl Fn(&[&str]) -> Result<(ToolResult, u64), String>,
    call: Call,
    data: DataSet,
    flags: &[&str],
) -> Result<ToolResult, String> {
    let mut least = least_response(call, data);
    // The pairs are nearly all of a list, but not of other responses, so one of these is measured
    // first. Later ones are not smaller, because revisions only grow.
    if !matches!(call, Call::List | Call::ListStream) {
        let (one, bytes) = send(&["-c", "1", "-m", "1", "-n", "1"])?;
        check_size(&one, bytes, least)?;
        least = bytes;
    }
    let (found, bytes) = send(flags)?;
    check_size(&found, bytes, least)?;
    Ok(found)
}

/// Returns a lower limit for the bytes in a response: a prefix and, for a read, the pairs.
fn least_response(call: Call, data: DataSet) -> u64 {
    let pair = 24 + data.value_size as u64;
    match call {
        Call::Get => 5 + pair,
        Call::List | Call::ListStream => data.keys * pair,
        _ => 5,
    }
}

fn check_size(found: &ToolResult, bytes: u64, each: u64) -> Result<(), String> {
    if bytes >= each * found.requests {
        Ok(())
    } else {
        Err(format!(
            "{} responses had only {bytes} bytes: the server refused some calls",
            found.requests
        ))
    }
}

/// Parses the output; returns the total size of the responses without headers, too.
fn parse(text: &str) -> Option<(ToolResult, u64)> {
    let line = |start: &str| text.lines().find(|line| line.starts_with(start));
    let rate = line("finished in ")?
        .split(", ")
        .find_map(|part| part.strip_suffix(" req/s"))?
        .trim()
        .parse()
        .ok()?;
    let requests = line("requests: ")?;
    let count = |what: &str| {
        requests.split(", ").find_map(|part| {
            let (number, word) = part.trim_start_matches("requests: ").split_once(' ')?;
            (word.trim() == what).then(|| number.parse::<u64>().ok())?
        })
    };
    let data = line("traffic: ")?
        .split(", ")
        .find(|part| part.ends_with(" data"))?;
    let bytes = data.split_once('(')?.1.split_once(')')?.0.parse().ok()?;
    let good = count("succeeded").filter(|good| *good > 0)?;
    let is_good = count("failed") == Some(0) && count("errored") == Some(0);
    is_good.then(|| (ToolResult::new(rate, None, good), bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn h2load_is_read() {
        let text = "finished in 3.00s, 12345.67 req/s, 1.2MB/s\n\
             requests: 37037 total, 37100 started, 37037 done, 37037 succeeded, 0 failed, \
             0 errored, 0 timeout\nstatus codes: 37037 2xx, 0 3xx, 0 4xx, 0 5xx\n\
             traffic: 1.20MB (1200000) total, 28B (28) headers (space savings 90.79%), \
             361.69KB (370370) data\n";
        let (found, bytes) = parse(text).unwrap();
        assert_eq!((found.rate(), found.requests), (12345.67, 37_037));
        assert!(check_size(&found, bytes, 10).is_ok());
        assert!(check_size(&found, bytes, 11).is_err());
        assert_eq!(parse(&text.replace("0 failed", "3 failed")), None);
        assert_eq!(parse("usage"), None);
    }

    #[test]
    fn a_few_refused_calls_are_noticed() {
        // A real response to a put has 33 bytes.
        let put = |refused: u64| {
            let send = |flags: &[&str]| {
                let (requests, refused) = if flags.contains(&"-n") {
                    (1, 0)
                } else {
                    (1000, refused)
                };
                let result = ToolResult::new(1.0, None, requests);
                Ok((result, (requests - refused) * 33))
            };
            send_and_check(send, Call::Put, DataSet::SMALL, &["-D", "1"])
        };
        assert!(put(0).is_ok());
        assert!(put(1).is_err());
    }
}
