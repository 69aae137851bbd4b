//! The cost of users, of logins and of the audit log.

use std::net::SocketAddr;

use super::Experiment;
use super::neighbour::percentile;
use super::pair::Pair;
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::DataSet;
use crate::setup::Setup;
use quoin_bench::keys::write_key;
use quoin_bench::login::User;
use quoin_bench::options::{Options, Target, Workload};
use quoin_bench_kit::grpc_messages::{self, field, framed, number};
use quoin_bench_kit::misbehaving::neighbour::beside_with_token;
use quoin_bench_kit::{grpc, misbehaving};

/// Puts of a user with many permissions, and puts on a server without users.
pub const PUT: Experiment =
    Experiment::alone("users-put", |setup| compare_with_open(setup, Workload::Put))
        .in_group("users");

/// Like [`PUT`], for gets.
pub const GET: Experiment =
    Experiment::alone("users-get", |setup| compare_with_open(setup, Workload::Get))
        .in_group("users");

/// Puts with an audit log, and without.
pub const AUDIT: Experiment =
    Experiment::alone("audit-put", compare_with_unaudited).in_group("users");

/// The puts of a neighbour while many clients log in at once.
pub const LOGINS: Experiment =
    Experiment::on_servers("logins", put_beside_logins).in_group("users");

/// The users on the server, and the ranges of the one that is measured.
const USERS: u64 = 1000;
const RANGES: u64 = 100;

/// The number of simultaneous logins.
const CROWD: usize = 200;

/// The user of the loads, which is also the name of its role, and its password.
const APP: &str = "app";
const PASSWORD: &str = "password of the comparison";

const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";

/// The file of the audit log, in the server's directory.
const AUDIT_LOG: &str = "audit.log";

fn compare_with_open(setup: &Setup, workload: Workload) -> Result<Sample, String> {
    let mut pair = Pair::start(setup)?;
    let server = pair.disturbed.address();
    let enabled = add_other_users(server).and_then(|()| enable(server, ranges_of_data(server)));
    enabled.map_err(|error| error.to_string())?;
    pair.user = Some(User {
        name: APP.into(),
        password: PASSWORD.into(),
    });
    // Gets are several times as fast as puts.
    let total = setup.sizes.stalled_events * if workload == Workload::Get { 3 } else { 1 };
    let load = format!(
        "{}s 50x32 as a user with {RANGES} ranges among {USERS} users, and as many on another server \
         without users, in turns",
        workload.name()
    );
    pair.load_in_turns(workload, total, &load)
}

fn compare_with_unaudited(setup: &Setup) -> Result<Sample, String> {
    let pair = Pair::start_in(setup, Mode::Flags(&["--audit-log", AUDIT_LOG]))?;
    let load = "puts 50x32 with an audit log, and as many on another server without, in turns";
    let sample = pair.put_in_turns(setup.sizes.stalled_events, load)?;
    let log = pair.disturbed.directory().join(AUDIT_LOG);
    let text =
        std::fs::read_to_string(&log).map_err(|error| format!("{}: {error}", log.display()))?;
    // The keys of the load begin with zeros. A file that has just been rotated may be empty.
    if !text.is_empty() && !text.contains("0000000000") {
        return Err(format!("{} records no put", log.display()));
    }
    Ok(sample)
}

fn put_beside_logins(setup: &Setup, target: Target) -> Result<Sample, String> {
    let server = setup.start(target, Mode::Usual)?;
    let address = server.address();
    let measure = || {
        enable(address, vec![(vec![0], vec![0])])?;
        let token = log_in(address)?;
        server.settle()?;
        beside_with_token(address, Some(&token), None, |_| {
            grpc::run(log_in_at_once(address))
        })
    };
    let times = measure().map_err(|error| error.to_string())?;
    let load = format!("both: {CROWD} logins at once over gRPC, at the default cost of bcrypt");
    Ok(Sample::of(load).with(Figure::P99, percentile(&times.puts, 99)))
}

/// Returns intervals that cover the keys of the data set. There are gaps between them, so that the server
/// cannot merge them.
fn ranges_of_data(server: SocketAddr) -> Vec<(Vec<u8>, Vec<u8>)> {
    let key = |number| {
        let mut key = vec![0; Options::plain(Target::Quoin, server).key_size];
        write_key(number, &mut key);
        key
    };
    let each = DataSet::SMALL.keys / RANGES;
    let range = |at| (key(at * each), [key((at + 1) * each - 1), vec![0]].concat());
    (0..RANGES).map(range).collect()
}

/// Makes calls of the Auth service, each with these fields.
fn call_all(
    server: SocketAddr,
    method: &str,
    calls: impl IntoIterator<Item = Vec<Vec<u8>>>,
) -> misbehaving::Result<()> {
    let messages = calls.into_iter().map(|fields| framed(&fields.concat()));
    let path = format!("/etcdserverpb.Auth/{method}");
    grpc::call_all(server, &path, 100, messages)
}

fn text(number: u8, text: &str) -> Vec<u8> {
    field(number, text.as_bytes())
}

/// Returns the fields that permit a role to read and write an interval.
fn grant(role: &str, key: &[u8], range_end: &[u8]) -> Vec<Vec<u8>> {
    const READ_WRITE: u64 = 2;
    let permission = [number(1, READ_WRITE), field(2, key), field(3, range_end)];
    vec![text(1, role), field(2, &permission.concat())]
}

/// Adds users, each with a role of its name. Only [`APP`] has a password, because hashing one takes long.
fn add_users(server: SocketAddr, names: &[String]) -> misbehaving::Result<()> {
    let user = |name: &String| match name.as_str() {
        APP => vec![text(1, name), text(2, PASSWORD)],
        _ => vec![text(1, name), field(3, &number(1, 1))],
    };
    call_all(server, "UserAdd", names.iter().map(user))?;
    let role = |name: &String| vec![text(1, name)];
    call_all(server, "RoleAdd", names.iter().map(role))?;
    let own_role = |name: &String| vec![text(1, name), text(2, name)];
    call_all(server, "UserGrantRole", names.iter().map(own_role))
}

/// Adds all users but `root` and [`APP`], each with a prefix of its own.
fn add_other_users(server: SocketAddr) -> misbehaving::Result<()> {
    let names: Vec<String> = (2..USERS).map(|number| format!("user-{number}")).collect();
    add_users(server, &names)?;
    let own_prefix = |name: &String| {
        grant(
            name,
            format!("{name}/").as_bytes(),
            format!("{name}0").as_bytes(),
        )
    };
    call_all(server, "RoleGrantPermission", names.iter().map(own_prefix))
}

/// Adds `root`, and [`APP`] with these intervals, and enables authentication.
pub fn enable(server: SocketAddr, ranges: Vec<(Vec<u8>, Vec<u8>)>) -> misbehaving::Result<()> {
    add_users(server, &["root".into(), APP.into()])?;
    let grants = ranges.iter().map(|(key, end)| grant(APP, key, end));
    call_all(server, "RoleGrantPermission", grants)?;
    call_all(server, "AuthEnable", [Vec::new()])?;
    match grpc::call_once(server, grpc_messages::RANGE, grpc_messages::get(b"key"))?.ok() {
        Ok(_) => Err("the server serves a client without a user".into()),
        Err(_) => Ok(()),
    }
}

fn login_request() -> Vec<u8> {
    framed(&[text(1, APP), text(2, PASSWORD)].concat())
}

/// Returns a token of [`APP`].
pub fn log_in(server: SocketAddr) -> misbehaving::Result<String> {
    let response = grpc::call_once(server, AUTHENTICATE, login_request())?.ok()?;
    // After gRPC's prefix come the header and the token. Both are shorter than 128 bytes, so each has one
    // byte for its tag and one for its length.
    let token = response
        .get(6)
        .and_then(|header| response.get(7 + usize::from(*header) + 2..));
    let token = token.ok_or("the response to a login has no token")?;
    Ok(String::from_utf8(token.to_vec())?)
}

/// Sends a login on each of many connections, and waits for all tokens.
async fn log_in_at_once(server: SocketAddr) -> misbehaving::Result<()> {
    let mut clients = Vec::new();
    let mut logins = Vec::new();
    for _ in 0..CROWD {
        clients.push(grpc::connect(server).await?);
    }
    for client in &clients {
        logins.push(grpc::send(client, grpc::request(AUTHENTICATE), login_request()).await?);
    }
    for mut login in logins {
        login.finish().await?.ok()?;
    }
    Ok(())
}
