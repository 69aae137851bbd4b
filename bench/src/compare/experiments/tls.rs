//! The cost of TLS. All connections that are measured have certificates at both ends.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;

use super::neighbour::percentile;
use super::pair::Pair;
use super::{Experiment, Round};
use crate::compare::figure::{Figure, Figures, Sample};
use crate::compare::launch::Mode;
use crate::compare::load::{DataSet, Side};
use crate::compare::setup::Setup;
use crate::compare::tools::ours;
use crate::dialer::Dialer;
use crate::misbehaving::neighbour::beside;
use crate::misbehaving::{self, grpc};
use crate::options::{Options, Stop, Target};

/// Puts over the native protocol, with TLS and without.
pub const TLS_PUT: Experiment = Experiment {
    group: "tls",
    ..Experiment::alone("tls-put", compare_with_plain)
};

/// Puts over gRPC to a cluster whose members have TLS between them, too.
pub const TLS_CLUSTER: Experiment = Experiment {
    group: "tls",
    ..Experiment::prepared("tls-cluster-put", prepare_cluster)
};

/// The puts of a neighbour while many clients connect at once.
pub const TLS_CONNECTIONS: Experiment = Experiment {
    group: "tls",
    ..Experiment::prepared("tls-connections", prepare_connections)
};

/// The number of puts on each server of [`TLS_PUT`].
const WRITES: u64 = 2_000_000;

/// The number of connections that are opened at once, and how often that happens in a round. One
/// crowd alone ends before the neighbour has made enough puts for a percentile.
const CROWD: usize = 500;
const CROWDS: usize = 10;

fn compare_with_plain(setup: &Setup) -> Result<Sample, String> {
    let rates = Pair::start_in(setup, Mode::Tls)?.put_in_turns(WRITES)?;
    Ok(Sample {
        figures: Figures::from([(Figure::Rate, rates.0)]),
        undisturbed: Figures::from([(Figure::Rate, rates.1)]),
        load: "puts 50x32 with TLS, and as many on another server without, in turns".into(),
        ..Sample::default()
    })
}

fn prepare_cluster(setup: &Setup, side: Side) -> Result<Round<'_>, String> {
    let target = side.target().ok_or("no server to write to")?;
    Ok(Box::new(move || {
        let server = setup.start_cluster_in(target, Mode::Tls, 3)?;
        ours::write_data_set(target, server.address(), DataSet::SMALL)?;
        server.settle()?;
        let (dialer, address) = server.dialer()?;
        let options = Options {
            dialer,
            warmup: Duration::from_secs(1),
            stop: Stop::After(setup.span),
            ..ours::puts(Target::Etcd, address, DataSet::SMALL, (100, 10))
        };
        Ok(Sample {
            figures: ours::run(&options)?.figures,
            load: "quoin-bench over gRPC, 100 connections, 1000 clients".into(),
            ..Sample::default()
        })
    }))
}

fn prepare_connections(setup: &Setup, side: Side) -> Result<Round<'_>, String> {
    let target = side.target().ok_or("no server to connect to")?;
    crate::os::raise_open_file_limit();
    Ok(Box::new(move || {
        let server = setup.start(target, Mode::Tls)?;
        server.settle()?;
        let (dialer, address) = server.dialer()?;
        let times = beside(server.address(), None, |_| {
            (0..CROWDS).try_for_each(|_| grpc::run(connect_at_once(&dialer, address)))
        });
        let times = times.map_err(|error| error.to_string())?;
        Ok(Sample {
            figures: Figures::from([(Figure::P99, percentile(&times.puts, 99))]),
            load: format!("both: {CROWDS} times {CROWD} new connections at once"),
            ..Sample::default()
        })
    }))
}

/// Opens the connections, and waits until the server has answered on each.
async fn connect_at_once(dialer: &Dialer, server: SocketAddr) -> misbehaving::Result<()> {
    const PREFACE_AND_SETTINGS: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let mut opening = JoinSet::new();
    for dialer in std::iter::repeat_n(dialer.clone(), CROWD) {
        opening.spawn(tokio::time::timeout(Duration::from_secs(30), async move {
            let mut stream = dialer.open_http2(server).await?;
            stream.write_all(PREFACE_AND_SETTINGS).await?;
            stream.flush().await?;
            stream.read_u8().await.map(|_| stream)
        }));
    }
    for opened in opening.join_all().await {
        opened??;
    }
    Ok(())
}
