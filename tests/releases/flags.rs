//! The server's flags. Each line of `flags.txt` is a flag, followed by those of some sample values
//! that the release has accepted for it. A flag has none if it needs another flag, or a special value.

use crate::fixtures::{Fixtures, Lines};
use crate::programs::{Programs, git, succeed};
use quoin_server::config;

const LIST: &str = "flags.txt";

/// Some values of each type. The recorded server never gets far enough to use one.
const SAMPLES: &str = "true false 0 1 -1 100 5000 33554432 10s 1h text * new existing periodic \
                       revision debug warn json console extensive http://127.0.0.1:2379 \
                       unix://socket:0 default=http://localhost:2380 auto etcd quoin epoll";

/// Returns why a release does not start with a flag. The server opens its log after it has checked
/// all flags and before it does anything else, and this log cannot be opened.
fn start_error(programs: &Programs, flag: &str) -> String {
    // The directory is empty, so no value names a configuration file, which would replace the flags.
    let empty_dir = tempfile::tempdir().expect("a temporary directory");
    let mut command = programs.command("quoin");
    command.args([flag, "--log-outputs=missing/log", "--data-dir=/dev/null"]);
    let output = command.current_dir(&empty_dir).output().expect("it starts");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn accepts(programs: &Programs, flag: &str) -> bool {
    start_error(programs, flag).starts_with("quoin: the log file 'missing/log'")
}

fn is_known(programs: &Programs, name: &str) -> bool {
    !start_error(programs, &format!("--{name}=0")).contains("unknown flag")
}

pub fn record(programs: &Programs, fixtures: &Fixtures) {
    assert!(accepts(programs, "--name=a"));
    assert!(!accepts(programs, "--no-such-flag=a"));
    // This page lists the flags of etcd that `--help` leaves out.
    let page = git(&[
        "show",
        &format!("{}:docs/reference/flags.md", fixtures.commit),
    ]);
    let text = page + &succeed(programs.command("quoin").arg("--help"));
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    let words = words.map(|word| word.trim_start_matches('-').to_owned());
    let names: Lines = words.filter(|word| !word.is_empty()).collect();
    let line = |name: String| {
        let is_accepted = |value: &&str| accepts(programs, &format!("--{name}={value}"));
        let values: Vec<&str> = SAMPLES.split(' ').filter(is_accepted).collect();
        [&[&name[..]], &values[..]].concat().join(" ")
    };
    let known = names.into_iter().filter(|name| is_known(programs, name));
    fixtures.write(LIST, known.map(line));
}

/// Returns whether today's server accepts a value as a flag, and understands it as a variable.
fn is_accepted(name: &str, value: &str) -> bool {
    let no_file = |_: &str| Err(std::io::ErrorKind::NotFound.into());
    // The recorded server had a data directory, too.
    let data_dir = ("ETCD_DATA_DIR".to_owned(), "data".to_owned());
    let by_flag = config::parse(
        [format!("--{name}={value}")],
        std::slice::from_ref(&data_dir),
        no_file,
    );
    let variable = format!("ETCD_{}", name.to_uppercase().replace('-', "_"));
    let by_variable = config::parse([], &[(variable, value.to_owned()), data_dir], no_file);
    by_flag.is_ok() && by_flag == by_variable
}

pub fn check(fixtures: &Fixtures) {
    let (today, mut lost) = (Programs::today(), Vec::new());
    assert!(!is_known(&today, "no-such-flag"));
    for line in fixtures.read(LIST) {
        let Some((name, values)) = line.split_once(' ') else {
            lost.extend((!is_known(&today, &line)).then_some(line));
            continue;
        };
        let refused = values.split(' ').filter(|value| !is_accepted(name, value));
        let refused: Vec<&str> = refused.collect();
        if !refused.is_empty() {
            lost.push(format!("{name} {}", refused.join(" ")));
        }
    }
    fixtures.assert_none_lost(LIST, &lost);
}

fn parses(line: &str) -> bool {
    let no_file = |_: &str| Err(std::io::ErrorKind::NotFound.into());
    config::parse(line.split(' ').map(str::to_owned), &[], no_file).is_ok()
}

#[test]
fn a_user_without_a_password_is_refused_only_with_a_discovery_service() {
    let flag = "--discovery-user=a";
    let service = "--discovery-endpoints=127.0.0.1:1 --discovery-token=t";
    assert!(parses(flag) && parses(service));
    assert!(!parses(&format!("{flag} {service}")));
}

#[test]
fn force_new_cluster_is_accepted_alone_and_in_a_cluster() {
    let members = "--initial-cluster=default=http://localhost:2380,b=http://localhost:2381";
    assert!(parses("--force-new-cluster"));
    assert!(parses(&format!("--force-new-cluster {members}")));
}
