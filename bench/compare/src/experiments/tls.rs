//! The cost of TLS. All connections that are measured have certificates at both ends.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;

use super::Experiment;
use super::neighbour::percentile;
use super::pair::Pair;
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::DataSet;
use crate::setup::Setup;
use crate::tools::ours;
use quoin_bench::dialer::Dialer;
use quoin_bench::options::{Options, Stop, Target};
use quoin_bench_kit::misbehaving::neighbour::beside;
use quoin_bench_kit::{grpc, misbehaving};

/// Puts over the native protocol, with TLS and without.
pub const TLS_PUT: Experiment = Experiment::alone("tls-put", compare_with_plain).in_group("tls");

/// Puts over gRPC to a cluster whose members have TLS between them, too.
pub const TLS_CLUSTER: Experiment =
    Experiment::on_servers("tls-cluster-put", put_on_cluster).in_group("tls");

/// The puts of a neighbour while many clients connect at once.
pub const TLS_CONNECTIONS: Experiment =
    Experiment::on_servers("tls-connections", put_beside_connections).in_group("tls");

/// The number of puts on each server of [`TLS_PUT`].
const WRITES: u64 = 2_000_000;

/// The number of connections that are opened at once, and how often that happens in a round. One
/// crowd alone ends before the neighbour has made enough puts for a percentile.
const CROWD: usize = 500;
const CROWDS: usize = 10;

fn compare_with_plain(setup: &Setup) -> Result<Sample, String> {
    let load = "puts 50x32 with TLS, and as many on another server without, in turns";
    Pair::start_in(setup, Mode::Tls)?.put_in_turns(WRITES, load)
}

fn put_on_cluster(setup: &Setup, target: Target) -> Result<Sample, String> {
    let data = DataSet {
        members: 3,
        ..DataSet::SMALL
    };
    let server = setup.start_with(target, Mode::Tls, data)?;
    server.settle()?;
    let (dialer, address) = server.dialer()?;
    let options = Options {
        dialer,
        warmup: Duration::from_secs(1),
        stop: Stop::After(setup.span),
        ..ours::puts(Target::Etcd, address, data, 100, 10)
    };
    let load = "quoin-bench over gRPC, 100 connections, 1000 clients";
    Ok(Sample::of(load).with_all(ours::run(&options)?.figures))
}

fn put_beside_connections(setup: &Setup, target: Target) -> Result<Sample, String> {
    quoin_bench::os::raise_open_file_limit();
    let server = setup.start(target, Mode::Tls)?;
    server.settle()?;
    let (dialer, address) = server.dialer()?;
    let times = beside(server.address(), None, |_| {
        (0..CROWDS).try_for_each(|_| grpc::run(connect_at_once(&dialer, address)))
    });
    let times = times.map_err(|error| error.to_string())?;
    let load = format!("both: {CROWDS} times {CROWD} new connections at once");
    Ok(Sample::of(load).with(Figure::P99, percentile(&times.puts, 99)))
}

/// Opens the connections, and waits until the server has responded on each.
async fn connect_at_once(dialer: &Dialer, server: SocketAddr) -> misbehaving::Result<()> {
    let mut opening = JoinSet::new();
    for dialer in std::iter::repeat_n(dialer.clone(), CROWD) {
        opening.spawn(connect(dialer, server));
    }
    opening
        .join_all()
        .await
        .into_iter()
        .try_for_each(|opened| opened.map(drop))
}

/// Opens a connection for gRPC, and returns it once the server has responded.
pub async fn connect(dialer: Dialer, server: SocketAddr) -> misbehaving::Result<impl Send> {
    const PREFACE_AND_SETTINGS: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let opening = async {
        let mut stream = dialer.open_http2(server).await?;
        stream.write_all(PREFACE_AND_SETTINGS).await?;
        stream.flush().await?;
        stream.read_u8().await.map(|_| stream)
    };
    Ok(tokio::time::timeout(Duration::from_secs(30), opening).await??)
}
