//! The rows of the comparison and their bars.
//!
//! A new row is one line in [`ROWS`] if a load suffices; its data set and its rate can differ from
//! the usual ones. Everything else is an experiment in `experiments/`, whose figures become rows
//! here.

use std::sync::LazyLock;

use super::experiments::latency::{self, Case, bulk::Bulk, probe::CALLS};
use super::experiments::{
    Experiment, api_servers::READ_P99, archive, backup::BACKUP, checkpoint::CHECKPOINT, clients,
    cliffs, cold, command_line::COMMAND_LINE, compaction::COMPACTION, compaction::COMPACTION_LARGE,
    conversion::CONVERSION, conversion::CONVERSION_LARGE, cpu, dashboard::DASHBOARD, deployed,
    epoll::EPOLL_GRPC, epoll::EPOLL_PUT, expiry::EXPIRY, failover::FAILOVER, fronts,
    idle_watches::IDLE_WATCHES, kubernetes::KUBERNETES, kubernetes::KUBERNETES_LONG,
    leases::LEASES, listing::LISTING_STREAM, listing::LISTING_UNARY, live_move::LIVE_MOVE,
    neighbour, new_member::NEW_MEMBER, new_member::NEW_MEMBER_LARGE, one_client, pods, ranges,
    replica_core, replica_cpu, restart::RESTART, returning_follower::RETURNING_FOLLOWER, scaling,
    scattered, scraped::SCRAPED, sessions, stalled_watches::STALLED_WATCHES, storage::OVERWRITE,
    storage::STORAGE, storage::STORAGE_LARGE, sustained, tls::TLS_CLUSTER, tls::TLS_CONNECTIONS,
    tls::TLS_PUT, tmpfs, tracing, undo, users, volume, watch_lag,
};
use super::figure::Figure;
use super::load::{Call, DataSet, Load, Side, Tool};
use super::sustained::scenario::{EVENT_P99, Scenario};

/// A row: a figure of quoin, and what it is compared with.
#[derive(Debug, Clone, Copy)]
pub struct Row {
    pub name: &'static str,
    pub measurement: Measurement,
    pub figure: Figure,
    pub peer: Peer,
    /// How many times better quoin must be than its peer.
    pub bar: Option<f64>,
}

/// What is measured.
#[derive(Debug, Clone, Copy)]
pub enum Measurement {
    /// Requests of a load tool to a running server.
    Load(Load),
    /// Anything else.
    Experiment(Experiment),
}

/// The figure with which quoin's is compared.
#[derive(Debug, Clone, Copy)]
pub enum Peer {
    /// The same figure of another side.
    Side(Side),
    /// The same figure of quoin without the disturbance.
    Undisturbed(&'static str),
    /// A fixed limit.
    Limit(&'static str, f64),
    /// The same figure of another side; a figure up to the limit reaches the bar, too.
    SideOrLimit(&'static str, Side, f64),
}

impl Measurement {
    /// Returns the name, which differs from the names of all other measurements.
    pub fn name(&self) -> String {
        match self {
            Measurement::Load(load) => load.name(),
            Measurement::Experiment(experiment) => experiment.name.to_string(),
        }
    }
}

impl Peer {
    /// Returns the name in the table.
    pub fn name(self) -> &'static str {
        match self {
            Peer::Side(side) => side.name(),
            Peer::Undisturbed(name) | Peer::Limit(name, _) | Peer::SideOrLimit(name, ..) => name,
        }
    }
}

impl Row {
    /// Returns the sides that must be measured: quoin, and perhaps another one.
    pub fn sides(&self) -> impl Iterator<Item = Side> {
        let peer = match self.peer {
            Peer::Side(side) | Peer::SideOrLimit(_, side, _) => Some(side),
            _ => None,
        };
        [Side::Quoin].into_iter().chain(peer)
    }

    /// Returns its sustained load, if it has one.
    pub fn scenario(&self) -> Option<Scenario> {
        match self.measurement {
            Measurement::Experiment(experiment) => experiment.scenario(),
            Measurement::Load(_) => None,
        }
    }

    /// Returns the most anonymous memory that the server may need, in bytes.
    pub fn memory_limit(&self) -> u64 {
        let Measurement::Experiment(experiment) = self.measurement else {
            return MEMORY_LIMIT;
        };
        match experiment.group {
            // A million watches may take 150 B each, besides the memory for the puts.
            group if group == IDLE_WATCHES.group => MEMORY_LIMIT + 150_000_000,
            // Misbehaving clients exhaust the server's budgets.
            neighbour::GROUP => 1 << 30,
            // The responses alone have hundreds of megabytes.
            cliffs::GROUP => 1 << 30,
            // Each front has buffers of its own.
            fronts::GROUP | replica_cpu::GROUP | scaling::GROUP => 1 << 30,
            _ if experiment.name == watch_lag::STARVED.name => 1 << 30,
            _ => MEMORY_LIMIT,
        }
    }

    /// Whether the table shows the CPU time of each kind of thread below the row.
    pub fn prints_threads(&self) -> bool {
        let groups = [
            fronts::GROUP,
            replica_core::GROUP,
            replica_cpu::GROUP,
            scattered::GROUP,
        ];
        groups.iter().any(|group| self.is_named(group))
    }

    fn is_named(&self, name: &str) -> bool {
        let group = match self.measurement {
            Measurement::Load(_) if self.name.starts_with("baseline-") => "baseline",
            // The names of a load's rows differ only in these endings.
            Measurement::Load(_) => self.name.trim_end_matches("-p99").trim_end_matches("-max"),
            // Any leading words of these names select the rows.
            Measurement::Experiment(experiment)
                if matches!(experiment.group, latency::GROUP | volume::GROUP) =>
            {
                let rest = self.name.strip_prefix(name);
                return rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('-'));
            }
            Measurement::Experiment(experiment) => experiment.group,
        };
        name == self.name || name == group || name == self.measurement.name()
    }
}

const fn row(
    name: &'static str,
    measurement: Measurement,
    figure: Figure,
    peer: Peer,
    bar: Option<f64>,
) -> Row {
    Row {
        name,
        measurement,
        figure,
        peer,
        bar,
    }
}

/// Returns a closed loop in which each side is driven in its own protocol.
const fn load(call: Call, connections: usize, each: usize) -> Measurement {
    by(Tool::Any, call, connections, each)
}

/// Returns a closed loop in which the same tool drives both sides.
const fn by(tool: Tool, call: Call, connections: usize, each: usize) -> Measurement {
    Measurement::Load(Load::new(call, tool, connections, each))
}

/// Puts with 50 x 8 in flight, by the size of their values, over keys that were written `versions`
/// times each.
const fn put_values(value_size: usize, versions: u64) -> Measurement {
    // Large values need fewer keys, so that each server can write and copy its data in seconds.
    let keys = if value_size > 4096 { 10_000 } else { 100_000 };
    Measurement::Load(Load {
        data: DataSet {
            versions,
            ..DataSet::new(keys, value_size)
        },
        ..Load::new(Call::Put, Tool::Any, 50, 8)
    })
}

/// Puts of 800 B at 3000/s, with a compaction every 20 s, over keys that were written `versions`
/// times each.
const fn steady_puts(seconds: u64, versions: u64) -> Measurement {
    Measurement::Load(Load {
        rate: Some(3000),
        seconds: Some(seconds),
        compact_every: Some(20),
        data: DataSet {
            versions,
            ..DataSet::new(100_000, 800)
        },
        ..Load::new(Call::Put, Tool::Any, 50, 8)
    })
}

/// Returns the same load on the leader of a cluster of three, or on a follower.
const fn cluster(measurement: Measurement, on_follower: bool) -> Measurement {
    let Measurement::Load(mut load) = measurement else {
        panic!("only loads run on clusters");
    };
    load.data.members = 3;
    load.on_follower = on_follower;
    Measurement::Load(load)
}

/// Watches of a key each, while 10 000 writes a second change all keys in turn.
const WATCH: Measurement = Measurement::Load(Load {
    rate: Some(10_000),
    ..Load::new(Call::Watch, Tool::Any, 10, 100)
});

/// The most anonymous memory (RssAnon) that a quoin server may need at any time of a measurement, in
/// bytes; see [`Row::memory_limit`] for the exceptions.
pub const MEMORY_LIMIT: u64 = 300_000_000;

/// All rows but [`LATENCY_ROWS`]. Experiments and long loads run only if they are named.
#[rustfmt::skip]
const ROWS: &[Row] = {
    use Call::{FanOut, Get, KeepAlive, Put};
    use Figure::{ByteRate, DeviceBytes, DiskSpace, GetRate, Max, Memory, MemoryEach};
    use Figure::{BusiestThread, CpuTime, LeaderChanges, PutsPerSync, ReplicaThread, WritesPerPut};
    use Figure::{BytesPerWrite, FileGrowth, FileRatio, FinalLag, SlowestRate};
    use Figure::{P50, P99, P999, P99Of, Rate, Seconds, Switches, SyncP99};
    use Measurement::Experiment as run;
    use Peer::{Limit, Undisturbed};
    use Tool::{Benchmark, Grpc, H2load};
    const ETCD: Peer = Peer::Side(Side::Etcd);
    const H2LOAD: Peer = Peer::Side(Side::EtcdByH2load);
    const REDIS: Peer = Peer::Side(Side::Redis);
    const DISK: Peer = Peer::Side(Side::Disk);
    const LMDB: Peer = Peer::Side(Side::Lmdb);
    const BASELINE: Peer = Peer::Side(Side::Release);
    const ON_EPOLL: Peer = Peer::Side(Side::Epoll);
    const TWO_FRONTS: Peer = Peer::Side(Side::TwoFronts);
    const ECHO: Peer = Peer::Side(Side::Echo);
    const OVER_GRPC: Peer = Undisturbed("gRPC on quoin");
    const WARM: Peer = Undisturbed("warm");
    const WRITTEN: Peer = Limit("limit 2.3 B/B", 2.3);
    const FIRST: Peer = Undisturbed("first 5 minutes");
    const USUAL: Peer = Undisturbed("usual p99");
    /// With a bar of 1000, only the limit counts.
    const NO_FAILURE: Peer = Peer::SideOrLimit("etcd or none", Side::Etcd, 0.0);
    const TAIL: Peer = Peer::SideOrLimit("release or 30 ms", Side::Release, 30_000.0);
    const WEAR: Peer = Limit("limit 2000 B", 2000.0);
    const WRITES: Peer = Limit("limit 1.3", 1.3);
    const FILE: Peer = Limit("limit 2.5 B/B", 2.5);
    // The retained data varies with the rate, and the file with it.
    const GROWTH: Peer = Limit("limit 1.05 B/B", 1.05);
    const START: Peer = Limit("limit 2 s", 2.0);
    const SECOND: Peer = Limit("limit 1 s", 1e6);
    const GOAL: Peer = Limit("goal 100 000/s", 1e5);
    const FLOOR: Peer = Undisturbed("floor with a log thread");
    const LIST: Figure = neighbour::LIST_P99;
    const MIB: f64 = (1 << 20) as f64;
    &[
        // name                  measurement                      figure   compared with  bar
        row("put-50x32",         load(Put, 50, 32),               Rate,    ETCD,          Some(10.0)),
        row("put-50x32",         load(Put, 50, 32),               Rate,    H2LOAD,        None),
        row("put-50x32",         load(Put, 50, 32),               Rate,    REDIS,         Some(1.5)),
        row("put-64x1",          load(Put, 64, 1),                Rate,    ETCD,          Some(3.0)),
        row("put-64x1-p99",      load(Put, 64, 1),                P99,     ETCD,          Some(3.0)),
        row("put-1x1",           load(Put, 1, 1),                 Rate,    ETCD,          Some(1.8)),
        row("put-1x1",           load(Put, 1, 1),                 Rate,    DISK,          None),
        row("get-64x1",          load(Get, 64, 1),                Rate,    ETCD,          Some(2.0)),
        row("get-50x32",         load(Get, 50, 32),               Rate,    ETCD,          Some(8.0)),
        row("get-50x32",         load(Get, 50, 32),               Rate,    REDIS,         Some(1.1)),
        row("keepalive-50x32",   load(KeepAlive, 50, 32),         Rate,    ETCD,          Some(10.0)),
        row("fan-out-100x100",   load(FanOut, 100, 100),          Rate,    ETCD,          Some(3.0)),
        row("watch-10x100-p99",  WATCH,                           P99,     ETCD,          Some(4.0)),

        // Puts by the size of their values. For large values: the bytes of values per second, and
        // the bytes that reach the device.
        row("put-1k",            put_values(1 << 10, 1),          Rate,        ETCD,       Some(7.0)),
        row("put-2k",            put_values(2 << 10, 1),          Rate,        ETCD,       Some(6.0)),
        row("put-4k",            put_values(4 << 10, 1),          Rate,        ETCD,       Some(4.5)),
        row("put-16k",           put_values(16 << 10, 1),         ByteRate,    DISK,       Some(0.4)),
        row("put-16k",           put_values(16 << 10, 1),         DeviceBytes, WRITTEN,    Some(1.0)),
        row("put-64k",           put_values(64 << 10, 1),         ByteRate,    DISK,       Some(0.4)),
        row("put-64k",           put_values(64 << 10, 1),         DeviceBytes, WRITTEN,    Some(1.0)),

        // Puts in open loops, while the history is compacted: a short history, and one of a million
        // revisions.
        row("steady-p99",        steady_puts(120, 1),             P99,     ETCD,          Some(4.0)),
        row("steady-max",        steady_puts(120, 1),             Max,     ETCD,          Some(1.0)),
        row("history-p99",       steady_puts(60, 10),             P99,     ETCD,          Some(4.0)),
        row("history-max",       steady_puts(60, 10),             Max,     ETCD,          Some(1.0)),

        // Over gRPC, the same tool drives both sides. The names of rows with etcd's own tool contain
        // its number of clients, many of which share a connection.
        row("benchmark-put-1000",   by(Benchmark, Put, 100, 10),     Rate, ETCD, Some(1.8)),
        row("benchmark-put-64",     by(Benchmark, Put, 64, 1),       Rate, ETCD, Some(1.8)),
        row("benchmark-put-64-p99", by(Benchmark, Put, 64, 1),       P99,  ETCD, Some(2.0)),
        row("benchmark-put-1",      by(Benchmark, Put, 1, 1),        Rate, ETCD, Some(1.6)),
        row("benchmark-range-64",   by(Benchmark, Get, 64, 1),       Rate, ETCD, Some(1.3)),
        row("benchmark-range-1000", by(Benchmark, Get, 100, 10),     Rate, ETCD, Some(1.3)),
        row("benchmark-fan-out",    by(Benchmark, FanOut, 100, 100), Rate, ETCD, Some(1.5)),
        row("h2load-put-64x1",      by(H2load, Put, 64, 1),          Rate, ETCD, Some(2.0)),
        row("h2load-put-50x32",     by(H2load, Put, 50, 32),         Rate, ETCD, Some(7.0)),
        row("h2load-range-64x1",    by(H2load, Get, 64, 1),          Rate, ETCD, Some(1.5)),
        row("h2load-range-50x32",   by(H2load, Get, 50, 32),         Rate, ETCD, Some(1.5)),
        row("grpc-put-64x1",        by(Grpc, Put, 64, 1),            Rate, ETCD, None),
        row("grpc-put-50x32",       by(Grpc, Put, 50, 32),           Rate, ETCD, None),
        row("grpc-get-64x1",        by(Grpc, Get, 64, 1),            Rate, ETCD, None),
        row("grpc-keepalive-50x8",  by(Grpc, KeepAlive, 50, 8),      Rate, ETCD, None),
        row("grpc-fan-out-100x100", by(Grpc, FanOut, 100, 100),      Rate, ETCD, None),

        // Each side is a cluster of three members on this machine.
        row("cluster-put-50x32",      cluster(load(Put, 50, 32), false),          Rate, ETCD, Some(11.0)),
        // These keys are written twice, so that each log has reached the size at which it uses its
        // files again, as after some minutes of use.
        row("cluster-put-2k",         cluster(put_values(2 << 10, 2), false),     Rate, ETCD, Some(4.0)),
        row("cluster-put-64x1",       cluster(load(Put, 64, 1), false),           Rate, ETCD, Some(3.0)),
        row("cluster-put-64x1-p99",   cluster(load(Put, 64, 1), false),           P99,  ETCD, Some(3.0)),
        row("cluster-put-1x1",        cluster(load(Put, 1, 1), false),            Rate, ETCD, Some(1.5)),
        row("cluster-get-64x1",       cluster(load(Get, 64, 1), false),           Rate, ETCD, Some(2.0)),
        row("cluster-get-follower",   cluster(load(Get, 64, 1), true),            Rate, ETCD, Some(2.0)),
        row("cluster-benchmark-put",  cluster(by(Benchmark, Put, 100, 10), false), Rate, ETCD, Some(1.8)),

        // Three members with mutual TLS, and etcd's Go client. The names contain the updates per second.
        row("deployed-200-cpu",       run(deployed::LIGHT),     CpuTime,       BASELINE,                Some(1.0 / 0.55)),
        row("deployed-200-cpu",       run(deployed::LIGHT),     CpuTime,       ETCD,                    None),
        row("deployed-200-switches",  run(deployed::LIGHT),     Switches,      Limit("limit 25", 25.0), Some(1.0)),
        row("deployed-200-p50",       run(deployed::LIGHT),     P50,           BASELINE,                Some(1.0)),
        row("deployed-200-p50",       run(deployed::LIGHT),     P50,           ETCD,                    None),
        row("deployed-200-p99",       run(deployed::LIGHT),     P99,           BASELINE,                Some(1.0)),
        row("deployed-200-p99",       run(deployed::LIGHT),     P99,           ETCD,                    None),
        row("deployed-1000-cpu",      run(deployed::BUSY),      CpuTime,       BASELINE,                Some(1.0 / 0.7)),
        row("deployed-1000-cpu",      run(deployed::BUSY),      CpuTime,       ETCD,                    None),
        row("deployed-1000-p50",      run(deployed::BUSY),      P50,           BASELINE,                Some(1.0)),
        row("deployed-1000-p50",      run(deployed::BUSY),      P50,           ETCD,                    None),
        row("deployed-1000-p99",      run(deployed::BUSY),      P99,           BASELINE,                Some(1.0)),
        row("deployed-1000-p99",      run(deployed::BUSY),      P99,           ETCD,                    None),
        row("deployed-max",           run(deployed::SATURATED), Rate,          BASELINE,                Some(1.2)),
        row("deployed-max",           run(deployed::SATURATED), Rate,          ETCD,                    None),

        // The same with pods of their real size. The baseline is 0.5.0.
        row("pods-max",               run(pods::SATURATED),     Rate,          BASELINE,                Some(1.2)),
        row("pods-max",               run(pods::SATURATED),     Rate,          ETCD,                    None),
        row("pods-random",            run(pods::RANDOM),        Rate,          BASELINE,                Some(0.95)),
        row("pods-paced",             run(pods::PACED),         Rate,          BASELINE,                Some(0.95)),
        row("pods-paced-p99",         run(pods::PACED),         P99,           BASELINE,                Some(4.0)),
        row("pods-paced-events",      run(pods::PACED),         EVENT_P99,     BASELINE,                Some(4.0)),
        row("pods-paced-reads",       run(pods::PACED),         READ_P99,      BASELINE,                Some(4.0)),
        row("pods-paced-cpu",         run(pods::PACED),         CpuTime,       BASELINE,                Some(1.0)),
        row("pods-paced-bytes",       run(pods::PACED),         BytesPerWrite, BASELINE,                Some(1.0 / 0.45)),
        row("pods-paced-file",        run(pods::PACED),         DiskSpace,     BASELINE,                Some(1.0 / 0.45)),
        row("pods-list",              run(pods::LIST),          CpuTime,       BASELINE,                Some(1.0 / 1.2)),
        row("pods-backup",            run(pods::BACKUP),        Seconds,       BASELINE,                Some(2.0)),
        row("pods-backup-size",       run(pods::BACKUP),        DiskSpace,     BASELINE,                Some(4.0)),
        row("pods-etcdctl",           run(pods::ETCDCTL),       Seconds,       ETCD,                    Some(1.0 / 1.1)),
        // The baseline is 0.6.0.
        row("restore-pods",           run(pods::RESTORE),       Seconds,       BASELINE,                Some(1.0 / 0.7)),

        row("restart",            run(RESTART),          Seconds,    START,                             Some(1.0)),
        row("restart-rss",        run(RESTART),          Memory,     ETCD,                              Some(4.0)),
        // During a checkpoint, the latency of puts may triple, and that of syncs may grow tenfold.
        row("checkpoint-p99",     run(CHECKPOINT),       P99,        Undisturbed("between"),            Some(1.0 / 3.0)),
        row("checkpoint-sync",    run(CHECKPOINT),       SyncP99,    Undisturbed("between"),            Some(0.1)),
        row("compaction-p99",     run(COMPACTION),       P99,        ETCD,                              Some(5.0)),
        row("compaction-max",     run(COMPACTION),       Max,        ETCD,                              Some(1.0)),
        row("compaction-own",     run(COMPACTION),       P99,        Undisturbed("before"),             Some(0.2)),
        row("compaction-large",   run(COMPACTION_LARGE), P99,        Undisturbed("before"),             Some(0.2)),
        row("idle-watches",       run(IDLE_WATCHES),     MemoryEach, Limit("limit 150 B", 150.0),       Some(1.0)),
        row("idle-watches-put",   run(IDLE_WATCHES),     Rate,       Undisturbed("without them"),       Some(0.9)),
        row("stalled-watches",    run(STALLED_WATCHES),  Memory,     Limit("limit 64 MiB", 64.0 * MIB), Some(1.0)),
        row("stalled-put",        run(STALLED_WATCHES),  Rate,       Undisturbed("without them"),       Some(0.95)),
        row("leases",             run(LEASES),           MemoryEach, Limit("limit 150 B", 150.0),       Some(1.0)),
        row("expiry",             run(EXPIRY),           Seconds,    Limit("limit 3 s", 3.0),           Some(1.0)),
        row("expiry-put-p99",     run(EXPIRY),           P99,        Undisturbed("usual"),              Some(0.5)),
        row("listing-unary",      run(LISTING_UNARY),    Rate,       ETCD,                              Some(2.0)),
        row("listing-unary-rss",  run(LISTING_UNARY),    Memory,     ETCD,                              Some(10.0)),
        row("listing-stream",     run(LISTING_STREAM),   Rate,       ETCD,                              Some(2.0)),
        row("listing-stream-rss", run(LISTING_STREAM),   Memory,     ETCD,                              Some(10.0)),
        row("kubernetes-update",  run(KUBERNETES),       P99Of("update"),      ETCD,                      Some(3.0)),
        row("kubernetes-list",    run(KUBERNETES),       P99Of("list page"),   ETCD,                      Some(3.0)),
        row("kubernetes-stream",  run(KUBERNETES),       P99Of("list stream"), ETCD,                      Some(3.0)),
        row("kubernetes-watch",   run(KUBERNETES),       P99Of("watch event"), ETCD,                      Some(3.0)),
        row("kubernetes-long",    run(KUBERNETES_LONG),  Memory,     FIRST,                             Some(0.9)),
        row("kubernetes-long",    run(KUBERNETES_LONG),  DiskSpace,  FIRST,                             Some(0.9)),
        row("scraped-put",        run(SCRAPED),          Rate,       Undisturbed("unscraped"),          Some(0.95)),
        row("dashboard-put",      run(DASHBOARD),        Rate,       Undisturbed("without a page"),     Some(0.95)),
        row("epoll-put",          run(EPOLL_PUT),        Rate,       Undisturbed("with io_uring"),      Some(0.7)),
        row("epoll-grpc",         run(EPOLL_GRPC),       Rate,       ETCD,                              Some(1.5)),
        row("command-line-put",   run(COMMAND_LINE),     P50,        ETCD,                              Some(2.0)),
        row("snapshot-save",      run(BACKUP),           Seconds,    Undisturbed("etcdctl"),            Some(1.0)),
        row("live-move-pause",    run(LIVE_MOVE),        Seconds,    Undisturbed("with 10 MB"),         Some(0.5)),
        row("tls-put",            run(TLS_PUT),          Rate,       Undisturbed("without TLS"),        Some(0.8)),
        row("tls-cluster-put",    run(TLS_CLUSTER),      Rate,       ETCD,                              Some(2.5)),
        row("tls-connections",    run(TLS_CONNECTIONS),  P99,        ETCD,                              Some(1.0)),
        row("storage-put",        run(STORAGE),          Rate,       LMDB,                              Some(0.8)),
        row("storage-get",        run(STORAGE),          GetRate,    LMDB,                              Some(0.5)),
        row("storage-large-put",  run(STORAGE_LARGE),    Rate,       LMDB,                              Some(1.5)),
        row("storage-large-get",  run(STORAGE_LARGE),    GetRate,    LMDB,                              Some(0.5)),
        row("overwrite",          run(OVERWRITE),        DiskSpace,  Undisturbed("live bytes"),         Some(0.5)),

        row("users-put",              run(users::PUT),          Rate,    Undisturbed("without users"), Some(0.9)),
        row("users-get",              run(users::GET),          Rate,    Undisturbed("without users"), Some(0.9)),
        row("audit-put",              run(users::AUDIT),        Rate,    Undisturbed("without audit"), Some(0.8)),
        // The puts of a neighbour while 200 clients log in.
        row("logins",                 run(users::LOGINS),       P99,     ETCD,                         Some(2.0)),

        // quoin's clients against the usual ones. The names end with the number of concurrent callers.
        row("failover-errors",        run(sessions::KILL),         Figure::Failures, NO_FAILURE, Some(1000.0)),
        row("failover-write",         run(sessions::KILL),         Max,  ETCD,      None),
        row("failover-write",         run(sessions::KILL),         Max,  Peer::Limit("limit 0.5 s", 500_000.0), Some(1.0)),
        row("failover-freeze-errors", run(sessions::FREEZE),       Figure::Failures, NO_FAILURE, Some(1000.0)),
        row("failover-freeze-write",  run(sessions::FREEZE),       Max,  ETCD,      None),
        row("failover-freeze-write",  run(sessions::FREEZE),       Max,  Peer::Limit("limit 3 s", 3_000_000.0), Some(1.0)),
        row("go-put-1000",            run(clients::GO_PUT_1000),   Rate, OVER_GRPC, Some(3.0)),
        row("go-put-1000",            run(clients::GO_PUT_1000),   Rate, ETCD,      Some(8.0)),
        row("go-get-1000",            run(clients::GO_GET_1000),   Rate, OVER_GRPC, Some(3.0)),
        row("go-get-1000",            run(clients::GO_GET_1000),   Rate, ETCD,      Some(8.0)),
        row("go-put-64",              run(clients::GO_PUT_64),     Rate, OVER_GRPC, Some(2.5)),
        row("go-put-64",              run(clients::GO_PUT_64),     Rate, ETCD,      Some(6.0)),
        row("go-get-64",              run(clients::GO_GET_64),     Rate, OVER_GRPC, Some(2.5)),
        row("go-get-64",              run(clients::GO_GET_64),     Rate, ETCD,      Some(6.0)),
        row("go-get-1",               run(clients::GO_GET_1),      Rate, OVER_GRPC, Some(1.5)),
        row("go-get-1",               run(clients::GO_GET_1),      Rate, ETCD,      Some(3.0)),
        row("python-get-1",           run(clients::PYTHON_GET_1),  Rate, OVER_GRPC, Some(3.0)),
        row("python-get-1",           run(clients::PYTHON_GET_1),  Rate, ETCD,      Some(5.0)),
        row("python-put-64",          run(clients::PYTHON_PUT_64), Rate, OVER_GRPC, Some(3.0)),
        row("python-put-64",          run(clients::PYTHON_PUT_64), Rate, ETCD,      Some(5.0)),

        // Minutes of writes with compactions. The rows of an experiment come from the same run. The
        // baseline of `sustained-3m` and `sustained-churn` is 0.7.0.
        row("sustained-100k",             run(sustained::SMALL),      Rate,          BASELINE, Some(0.95)),
        row("sustained-100k-p99",         run(sustained::SMALL),      P99,           TAIL,     Some(0.95)),
        row("sustained-100k-bytes",       run(sustained::SMALL),      BytesPerWrite, WEAR,     Some(1.0)),
        row("sustained-100k-file",        run(sustained::SMALL),      FileRatio,     FILE,     Some(1.0)),
        row("sustained-100k-growth",      run(sustained::SMALL),      FileGrowth,    GROWTH,   Some(1.0)),
        row("sustained-100k-restart",     run(sustained::SMALL),      Seconds,       START,    Some(1.0)),

        row("sustained-3m",               run(sustained::MEDIUM),     Rate,          BASELINE, Some(1.4)),
        row("sustained-3m",               run(sustained::MEDIUM),     Rate,          ETCD,     Some(10.0)),
        row("sustained-3m-p99",           run(sustained::MEDIUM),     P99,           TAIL,     Some(0.95)),
        row("sustained-3m-bytes",         run(sustained::MEDIUM),     BytesPerWrite, WEAR,     Some(1.0)),
        row("sustained-3m-bytes",         run(sustained::MEDIUM),     BytesPerWrite, BASELINE, Some(0.95)),
        row("sustained-3m-file",          run(sustained::MEDIUM),     FileRatio,     FILE,     Some(1.0)),
        row("sustained-3m-growth",        run(sustained::MEDIUM),     FileGrowth,    GROWTH,   Some(1.0)),
        row("sustained-3m-restart",       run(sustained::MEDIUM),     Seconds,       START,    Some(1.0)),

        row("sustained-long-keys",        run(sustained::LONG_KEYS),  Rate,          BASELINE, Some(1.5)),
        row("sustained-mixed-keys",       run(sustained::MIXED_KEYS), Rate,          Undisturbed("short keys"), Some(0.9)),

        row("sustained-cluster",          run(sustained::CLUSTER),    Rate,          BASELINE, Some(1.2)),
        row("sustained-cluster-p99",      run(sustained::CLUSTER),    P99,           TAIL,     Some(0.95)),
        row("sustained-cluster-file",     run(sustained::CLUSTER),    FileRatio,     FILE,     Some(1.0)),
        row("sustained-cluster-growth",   run(sustained::CLUSTER),    FileGrowth,    GROWTH,   Some(1.0)),

        row("sustained-10m",              run(sustained::LARGE),      Rate,          BASELINE, Some(0.95)),
        row("sustained-10m-p99",          run(sustained::LARGE),      P99,           TAIL,     Some(0.95)),
        row("sustained-10m-bytes",        run(sustained::LARGE),      BytesPerWrite, WEAR,     Some(1.0)),
        row("sustained-10m-file",         run(sustained::LARGE),      FileRatio,     FILE,     Some(1.0)),
        row("sustained-10m-growth",       run(sustained::LARGE),      FileGrowth,    GROWTH,   Some(1.0)),
        row("sustained-10m-restart",      run(sustained::LARGE),      Seconds,       START,    Some(1.0)),

        row("sustained-churn",            run(sustained::CHURN),      Rate,          BASELINE, Some(0.95)),
        row("sustained-churn-p99",        run(sustained::CHURN),      P99,           TAIL,     Some(0.95)),
        row("sustained-churn-bytes",      run(sustained::CHURN),      BytesPerWrite, WEAR,     Some(1.0)),
        row("sustained-churn-file",       run(sustained::CHURN),      FileRatio,     FILE,     Some(1.0)),
        row("sustained-churn-growth",     run(sustained::CHURN),      FileGrowth,    GROWTH,   Some(1.0)),
        row("sustained-churn-restart",    run(sustained::CHURN),      Seconds,       START,    Some(1.0)),

        row("million-nodes",              run(sustained::NODES),      Rate,          BASELINE, Some(0.95)),
        row("million-nodes",              run(sustained::NODES),      Rate,          ETCD,     Some(10.0)),
        row("million-nodes-slowest",      run(sustained::NODES),      SlowestRate,   GOAL,     None),
        row("million-nodes-p99",          run(sustained::NODES),      P99,           TAIL,     Some(0.95)),
        row("million-nodes-bytes",        run(sustained::NODES),      BytesPerWrite, WEAR,     Some(1.0)),
        row("million-nodes-file",         run(sustained::NODES),      FileRatio,     FILE,     Some(1.0)),
        row("million-nodes-growth",       run(sustained::NODES),      FileGrowth,    GROWTH,   Some(1.0)),

        row("million-nodes-grpc",         run(sustained::NODES_GRPC), Rate,          BASELINE, Some(1.25)),
        row("million-nodes-grpc",         run(sustained::NODES_GRPC), Rate,          ETCD,     Some(4.0)),
        row("million-nodes-grpc-slowest", run(sustained::NODES_GRPC), SlowestRate,   GOAL,     None),
        row("million-nodes-grpc-p99",     run(sustained::NODES_GRPC), P99,           TAIL,     Some(0.95)),
        row("million-nodes-grpc-bytes",   run(sustained::NODES_GRPC), BytesPerWrite, WEAR,     Some(1.0)),
        row("million-nodes-grpc-file",    run(sustained::NODES_GRPC), FileRatio,     FILE,     Some(1.0)),
        row("million-nodes-grpc-growth",  run(sustained::NODES_GRPC), FileGrowth,    GROWTH,   Some(1.0)),

        // Overload slows the writers, and neither a watch nor a follower.
        row("million-nodes-overload",     run(sustained::NODES_OVERLOAD), EVENT_P99, Limit("limit 1 s", 1e6),   Some(1.0)),
        row("returning-follower",         run(RETURNING_FOLLOWER),        Seconds,   Limit("limit 60 s", 60.0), Some(1.0)),

        row("put-cpu-10m",                run(sustained::THREADS),    ReplicaThread, BASELINE, Some(0.95)),
        // This row fails unless all members have the same hash.
        row("sustained-kills",            run(sustained::KILLS),      Rate,          GOAL,     None),

        row("baseline-put-50x32",     load(Put, 50, 32),        Rate,    BASELINE,                Some(0.95)),
        row("baseline-put-1x1",       load(Put, 1, 1),          Rate,    BASELINE,                Some(0.95)),
        row("baseline-get-50x32",     load(Get, 50, 32),        Rate,    BASELINE,                Some(0.95)),
        row("baseline-cluster-put",   cluster(load(Put, 50, 32), false), Rate, BASELINE,          Some(1.2)),
        row("baseline-watch",         WATCH,                    P50,     BASELINE,                Some(0.95)),

        // CPU time per request. The busiest thread limits the puts on a machine of any size.
        row("put-cpu",                run(cpu::PUT),            BusiestThread, BASELINE,          Some(0.95)),
        row("h2load-cpu",             run(cpu::GRPC_PUT),       CpuTime,       BASELINE,          None),
        row("get-cpu",                run(cpu::GET),            CpuTime,       ON_EPOLL,          Some(1.0)),
        row("get-cpu",                run(cpu::GET),            CpuTime,       ECHO,              Some(1.0 / 1.4)),
        row("idle-cpu",               run(cpu::IDLE),           CpuTime,       ETCD,              Some(1.0)),
        row("idle-cluster-cpu",       run(cpu::IDLE_CLUSTER),   CpuTime,       BASELINE,      Some(2.0)),

        // All cores of this machine against one; the steps between them are printed and drawn.
        row("scaling",                run(scaling::PUT),        Rate,          Undisturbed("one core"), None),

        // A server with 26 fronts, or four in the last row. The overload fails if any put does.
        row("fronts-update-cpu",      run(fronts::UPDATES),     CpuTime,          TWO_FRONTS,              Some(1.0 / 1.2)),
        row("fronts-put-cpu",         run(fronts::PUTS),        CpuTime,          TWO_FRONTS,              Some(1.0 / 1.2)),
        row("fronts-batching",        run(fronts::BATCHING),    PutsPerSync,      TWO_FRONTS,              Some(0.8)),
        row("fronts-overload",        run(fronts::OVERLOAD),    Figure::Failures, TWO_FRONTS,              Some(1.0)),
        row("fronts-watch-lag",       run(fronts::WATCH_LAG),   EVENT_P99,        Limit("limit 1 s", 1e6), Some(1.0)),

        // A watch beside writers that overload the server. The baseline is 0.7.0.
        row("watch-lag-starved-end",    run(watch_lag::STARVED), FinalLag,  SECOND,   Some(1.0)),
        row("watch-lag-starved-p99",    run(watch_lag::STARVED), EVENT_P99, SECOND,   Some(1.0)),
        row("watch-lag-starved-writes", run(watch_lag::STARVED), Rate,      BASELINE, Some(0.25)),
        row("watch-lag-pods-end",       run(watch_lag::PODS),    FinalLag,  SECOND,   Some(1.0)),
        row("watch-lag-pods-p99",       run(watch_lag::PODS),    EVENT_P99, SECOND,   Some(1.0)),
        row("watch-lag-pods-writes",    run(watch_lag::PODS),    Rate,      BASELINE, Some(0.25)),
        row("watch-lag-cluster-end",    run(watch_lag::CLUSTER), FinalLag,  SECOND,   Some(1.0)),
        row("watch-lag-cluster-p99",    run(watch_lag::CLUSTER), EVENT_P99, SECOND,   Some(1.0)),
        row("watch-lag-cluster-writes", run(watch_lag::CLUSTER), Rate,      BASELINE, Some(0.25)),

        // The replica's thread among the threads of 16 cores. The baseline is 0.6.0.
        row("replica-cpu-put",        run(replica_cpu::PUT),    ReplicaThread, BASELINE,          Some(1.0 / 0.8)),
        row("replica-cpu-pods",       run(replica_cpu::PODS),   ReplicaThread, BASELINE,          Some(1.0 / 0.5)),
        row("replica-cpu-get",        run(replica_cpu::GET),    ReplicaThread, BASELINE,          None),

        // The replica's thread on a core of its own. The baseline is 0.7.0.
        row("replica-core-put",       run(replica_core::PUT),     ReplicaThread, BASELINE,        Some(1.0 / 0.5)),
        row("replica-core-3m",        run(replica_core::LARGE),   ReplicaThread, BASELINE,        Some(1.0 / 0.6)),
        row("replica-core-update",    run(replica_core::UPDATE),  ReplicaThread, BASELINE,        Some(1.0 / 0.6)),
        row("replica-core-txn",       run(replica_core::TXN),     ReplicaThread, BASELINE,        Some(1.0 / 0.6)),
        row("replica-core-session",   run(replica_core::SESSION), ReplicaThread, BASELINE,        Some(1.0 / 0.6)),

        // Ranges in a large store that was overwritten in random order. The baseline is 0.7.0.
        row("scattered-values",       run(scattered::VALUES),     Rate,          BASELINE,        Some(1.5)),
        row("scattered-keys",         run(scattered::KEYS),       Rate,          BASELINE,        Some(0.95)),

        // Each member on a volume with limited writes. The baseline is 0.7.0.
        row("volume-single-p99",        run(volume::SINGLE),  P99,           Limit("limit 10 ms", 10e3),   Some(1.0)),
        row("volume-single-writes",     run(volume::SINGLE),  WritesPerPut,  WRITES,                       Some(1.0)),
        row("volume-cluster-p99",       run(volume::CLUSTER), P99,           Limit("limit 50 ms", 50e3),   Some(1.0)),
        row("volume-cluster-writes",    run(volume::CLUSTER), WritesPerPut,  WRITES,                       None),
        row("volume-cluster-elections", run(volume::CLUSTER), LeaderChanges, Limit("limit 0", 0.0),        Some(1.0)),
        row("volume-small-p99",         run(volume::SMALL),   P99,           Limit("limit 200 ms", 200e3), Some(1.0)),
        row("volume-small-writes",      run(volume::SMALL),   WritesPerPut,  WRITES,                       None),
        row("volume-small-elections",   run(volume::SMALL),   LeaderChanges, Limit("limit 0", 0.0),        Some(1.0)),
        row("volume-etcd-single",       run(volume::SINGLE),  P99,           ETCD,                         None),
        row("volume-etcd-cluster",      run(volume::CLUSTER), P99,           ETCD,                         None),
        row("volume-etcd-small",        run(volume::SMALL),   P99,           ETCD,                         None),
        row("volume-pods",              run(volume::PODS),    Rate,          BASELINE,                     Some(0.95)),

        // One client that waits for each response, on servers that do not poll.
        row("lone-writer",             run(one_client::WRITER),         P50,           FLOOR,    Some(1.0 / 1.2)),
        row("lone-writer-cpu",         run(one_client::WRITER),         CpuTime,       BASELINE, Some(1.0)),
        row("lone-cluster-writer",     run(one_client::CLUSTER_WRITER), P50,           FLOOR,    Some(1.0 / 1.3)),
        row("lone-cluster-writer-cpu", run(one_client::CLUSTER_WRITER), CpuTime,       BASELINE, Some(1.0)),
        row("lone-cluster-reader",     run(one_client::CLUSTER_READER), P50,           BASELINE, Some(1.0 / 0.7)),
        row("lone-cluster-reader-cpu", run(one_client::CLUSTER_READER), CpuTime,       BASELINE, Some(1.0)),

        row("poll-get",               run(one_client::POLLED_GET), P50,  Undisturbed("blocking echo"), Some(1.0)),
        row("lone-get",               run(one_client::GET),     P50,     Undisturbed("blocking echo"), None),
        row("lone-put",               run(one_client::PUT),     P999,    Undisturbed("floor"),    Some(0.5)),
        row("tmpfs-put",              run(tmpfs::PUT),          P50,     Undisturbed("lone writer"), Some(0.5)),
        row("range-values",           run(ranges::VALUES),      Rate,    BASELINE,                Some(0.95)),
        row("range-keys",             run(ranges::KEYS),        Rate,    BASELINE,                Some(0.95)),
        row("range-get",              run(ranges::GETS),        Rate,    BASELINE,                Some(0.95)),

        // A neighbour's gets of one key, while others read keys that are not in memory. The row of
        // the cluster fails if there is an election, or if a lease expires.
        row("cold-evicted",           run(cold::EVICTED),       P99,     WARM,                    Some(0.25)),
        row("cold-evicted",           run(cold::EVICTED),       P99,     ETCD,                    Some(1.0)),
        row("cold-start",             run(cold::START),         P99,     WARM,                    Some(0.25)),
        row("cold-get",               run(cold::START),         Rate,    BASELINE,                Some(0.95)),
        row("cold-cluster",           run(cold::CLUSTER),       P99,     WARM,                    None),

        // The time without writes after the leader of three is killed.
        row("failover",               run(FAILOVER),            P50,     ETCD,                    Some(2.0)),
        row("failover-max",           run(FAILOVER),            Max,     ETCD,                    Some(1.0)),

        // The time until a new member votes, and the puts meanwhile.
        row("new-member",             run(NEW_MEMBER),          Seconds, ETCD,                    Some(1.0)),
        row("new-member-p99",         run(NEW_MEMBER),          P99,     ETCD,                    Some(2.0)),
        row("new-member-large",       run(NEW_MEMBER_LARGE),    Seconds, Undisturbed("1 GiB"),    None),

        // The start on a data directory of etcd.
        row("convert",                run(CONVERSION),          Seconds, Undisturbed("etcdutl and etcd"), Some(1.0)),
        row("convert-rss",            run(CONVERSION),          Memory,  Limit("limit 300 MB", 3e8),      Some(1.0)),
        row("convert-large",          run(CONVERSION_LARGE),    Seconds, Undisturbed("8 times 1 GiB"),    Some(0.8)),
        row("convert-large-rss",      run(CONVERSION_LARGE),    Memory,  Limit("limit 300 MB", 3e8),      Some(1.0)),

        row("once-put-50x32",         run(sessions::MANY),      Rate,    Undisturbed("without it"),       Some(0.95)),
        row("once-put-1x1",           run(sessions::ONE),       Rate,    Undisturbed("without it"),       Some(0.95)),
        row("tracing-off",            run(tracing::OFF),        Rate,    Undisturbed("--baseline"),       Some(0.98)),
        row("tracing-put",            run(tracing::SAMPLED),    Rate,    Undisturbed("without it"),       Some(0.95)),

        // The continuous backup, and undo. The memory is that of quoinctl.
        row("archive-put",            run(archive::PUT),        Rate,    Undisturbed("without it"),       Some(0.8)),
        row("archive-put-rss",        run(archive::PUT),        Memory,  Limit("limit 300 MB", 3e8),      Some(1.0)),
        row("archive-lag",            run(archive::LAG),        Seconds, Limit("limit 2 s", 2.0),         Some(1.0)),
        row("archive-bucket-lag",     run(archive::BUCKET_LAG), Seconds, Limit("limit 3 s", 3.0),         Some(1.0)),
        row("archive-restore",        run(archive::RESTORE),    Rate,    Limit("limit 150 000/s", 1.5e5), Some(1.0)),
        row("archive-restore-rss",    run(archive::RESTORE),    Memory,  Limit("limit 300 MB", 3e8),      Some(1.0)),
        row("archive-large-rss",      run(archive::LARGE),      Memory,  Limit("limit 300 MB", 3e8),      Some(1.0)),
        row("archive-bucket-large-rss", run(archive::BUCKET_LARGE), Memory, Limit("limit 300 MB", 3e8),   Some(1.0)),
        row("undo-million",           run(undo::MILLION),       Seconds, Limit("limit 60 s", 60.0),       Some(1.0)),
        row("undo-million-rss",       run(undo::MILLION),       Memory,  Limit("limit 300 MB", 3e8),      Some(1.0)),
        row("undo-large-rss",         run(undo::LARGE),         Memory,  Limit("limit 300 MB", 3e8),      Some(1.0)),

        // Ordinary workloads whose cost can multiply, or that can reach a limit.
        row("cliffs-resume",     run(cliffs::RESUME),     Seconds,          ETCD,       Some(2.0)),
        row("cliffs-pages",      run(cliffs::PAGES),      Seconds,          ETCD,       Some(2.0)),
        row("cliffs-streams",    run(cliffs::STREAMS),    Figure::Failures, NO_FAILURE, Some(1000.0)),
        row("cliffs-large-txn",  run(cliffs::LARGE_TXN),  Figure::Failures, NO_FAILURE, Some(1000.0)),
        row("cliffs-many-txns",  run(cliffs::MANY_TXNS),  Figure::Failures, NO_FAILURE, Some(1000.0)),
        row("cliffs-conditions", run(cliffs::CONDITIONS), Max,              ETCD,       Some(1.0)),
        row("cliffs-operands",   run(cliffs::OPERANDS),   Max,              ETCD,       Some(1.0)),
        row("cliffs-defrag",     run(cliffs::DEFRAG),     Seconds,          Peer::SideOrLimit("etcd or 5 s", Side::Etcd, 5.0), Some(1.0)),

        // The delay of a neighbour beside the worst misbehaving client of a kind. On an idle server a
        // put takes one or two milliseconds (p99), so a bar of 1/30 allows about 50 ms.
        row("neighbour-http2",        run(neighbour::HTTP2),    Max,     ETCD,                    Some(1.0)),
        row("neighbour-http1",        run(neighbour::HTTP1),    Max,     ETCD,                    Some(0.5)),
        row("neighbour-progress",     run(neighbour::PROGRESS), P50,     ETCD,                    Some(0.5)),
        row("neighbour-progress-max", run(neighbour::PROGRESS), Max,     ETCD,                    Some(0.2)),
        row("neighbour-crowds",       run(neighbour::CROWDS),   Max,     USUAL,                   Some(1.0 / 300.0)),
        row("neighbour-unread",       run(neighbour::UNREAD),   Max,     USUAL,                   Some(1.0 / 1000.0)),
        row("neighbour-lists",        run(neighbour::LISTS),    P99,     USUAL,                   Some(1.0 / 10.0)),
        row("neighbour-lists-list",   run(neighbour::LISTS),    LIST,    USUAL,                   Some(1.0 / 10.0)),
        row("neighbour-calls",        run(neighbour::CALLS),    P99,     USUAL,                   Some(1.0 / 30.0)),
        row("neighbour-watches",      run(neighbour::WATCHES),  P99,     USUAL,                   Some(1.0 / 30.0)),
        row("neighbour-requests",     run(neighbour::REQUESTS), P99,     USUAL,                   Some(1.0 / 30.0)),
        // What these clients leave in the log must not delay the next start.
        row("restart-after-calls",    run(neighbour::CALLS),    Seconds, Limit("limit 5 s", 5.0), Some(1.0)),
        row("restart-after-watches",  run(neighbour::WATCHES),  Seconds, Limit("limit 5 s", 5.0), Some(1.0)),
        row("restart-after-requests", run(neighbour::REQUESTS), Seconds, Limit("limit 3 s", 3.0), Some(1.0)),
    ]
};

/// The rows of the group `latency`, named `latency-SERVER-CASE-FIGURE`. The baseline is 0.7.0.
static LATENCY_ROWS: LazyLock<Vec<Row>> = LazyLock::new(|| {
    let cases = [
        ("alone", None),
        ("pages", Some(Bulk::Pages)),
        ("gets", Some(Bulk::Gets)),
        ("replay", Some(Bulk::Replay)),
        ("hashkv", Some(Bulk::HashKv)),
        ("snapshot", Some(Bulk::Snapshot)),
        ("puts", Some(Bulk::Puts)),
        ("delete", Some(Bulk::Delete)),
    ];
    let (mut rows, mut against_etcd) = (Vec::new(), Vec::new());
    for (server, fronts) in [("worker", 0), ("front", 1)] {
        for (case, bulk) in cases {
            let name: &str = format!("latency-{server}-{case}").leak();
            let run = Measurement::Experiment(Experiment::latency(name, Case { fronts, bulk }));
            for (suffix, figure, (peer, bar)) in latency_figures(bulk) {
                rows.push(row(
                    format!("{name}-{suffix}").leak(),
                    run,
                    figure,
                    peer,
                    bar,
                ));
                // The delete exceeds the time that etcd allows a request.
                if fronts == 0 && bulk != Some(Bulk::Delete) {
                    let name = format!("latency-etcd-{case}-{suffix}").leak();
                    against_etcd.push(row(name, run, figure, Peer::Side(Side::Etcd), None));
                }
            }
        }
    }
    [rows, against_etcd].concat()
});

/// A row's peer, and its bar.
type Goal = (Peer, Option<f64>);

/// Returns the figures of a case of `latency`, each with the end of its row's name.
fn latency_figures(bulk: Option<Bulk>) -> Vec<(String, Figure, Goal)> {
    let baseline = |bar| (Peer::Side(Side::Release), bar);
    let times_alone = |factor: f64| (Peer::Undisturbed("p50 alone"), Some(1.0 / factor));
    let (p50, p90) = match bulk {
        None => (baseline(Some(0.9)), baseline(None)),
        Some(Bulk::Puts) => (baseline(Some(1.0 / 0.4)), baseline(None)),
        Some(Bulk::Delete) => (baseline(None), baseline(None)),
        Some(_) => (times_alone(3.0), times_alone(6.0)),
    };
    let mut figures = Vec::new();
    for call in CALLS {
        figures.push((format!("{call}-p50"), Figure::P50Of(call), p50));
        figures.push((format!("{call}-p90"), Figure::P90Of(call), p90));
        if bulk == Some(Bulk::Delete) {
            figures.push((format!("{call}-p99"), Figure::P99Of(call), baseline(None)));
        }
    }
    if bulk.is_some() {
        figures.push(("rate-alone".into(), Figure::RateAlone, baseline(Some(0.95))));
        figures.push(("rate-beside".into(), Figure::Rate, baseline(Some(0.8))));
    }
    figures
}

/// Returns the bar of the row with that name, which must have one.
pub fn bar_of(name: &str) -> f64 {
    let row = ROWS.iter().find(|row| row.name == name);
    row.and_then(|row| row.bar).expect("a row with a bar")
}

/// Returns the rows with those names, or of the measurements with those names. Without names,
/// returns the rows of short loads that need no earlier release.
pub fn select(names: Option<&[&str]>) -> Result<Vec<Row>, String> {
    let Some(names) = names else {
        let is_short = |row: &&Row| match row.measurement {
            Measurement::Load(load) => load.is_short() && !row.is_named("baseline"),
            Measurement::Experiment(_) => false,
        };
        return Ok(ROWS.iter().filter(is_short).copied().collect());
    };
    let all = || ROWS.iter().chain(LATENCY_ROWS.iter());
    for name in names {
        if !all().any(|row| row.is_named(name)) {
            let mut known: Vec<&str> = all().map(|row| row.name).collect();
            known.dedup();
            return Err(format!(
                "--rows {name}: there is no such row; choose from {}",
                known.join(", ")
            ));
        }
    }
    let is_named = |row: &&Row| names.iter().any(|name| row.is_named(name));
    Ok(all().filter(is_named).copied().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_storage_commands_find_their_bars() {
        for row in ["storage-put", "storage-get", "storage-large-put"] {
            assert!(bar_of(row) > 0.0);
        }
        assert!(bar_of("storage-large-get") > 0.0 && bar_of("overwrite") > 0.0);
    }

    #[test]
    fn rows_are_selected_by_name() {
        let count = |names: &[&str]| select(Some(names)).unwrap().len();
        assert_eq!(count(&["put-50x32", "restart"]), 3 + 2);
        assert_eq!(count(&["listing"]), 4);
        assert_eq!(count(&["compaction"]), 3);
        assert_eq!((count(&["steady"]), count(&["users"])), (2, 4));
        assert_eq!(count(&["new-member"]), 2);
        assert_eq!((count(&["pods"]), count(&["pods-paced"])), (14, 7));
        assert_eq!((count(&["fronts"]), count(&["replica-cpu"])), (5, 3));
        assert_eq!(count(&["neighbour"]), 14);
        assert_eq!((count(&["archive"]), count(&["undo-million"])), (6, 2));
        assert_eq!((count(&["cold"]), count(&["cpu"])), (5, 5));
        assert_eq!((count(&["sustained-3m"]), count(&["baseline"])), (8, 5));
        assert_eq!((count(&["replica-core"]), count(&["scattered"])), (5, 2));
        assert_eq!((count(&["go"]), count(&["python"])), (2 * 5 + 6, 2 * 2));
        assert_eq!(count(&["neighbour-calls", "failover"]), 2 + 2);
        assert_eq!((count(&["latency"]), count(&["latency-front"])), (136, 48));
        assert_eq!(
            count(&["latency-worker-pages", "latency-etcd-puts-get"]),
            6 + 2
        );
        assert!(select(Some(&["latency-worker-get"])).is_err());
        assert_eq!((count(&["watch-lag"]), count(&["watch-lag-pods"])), (9, 3));
        assert_eq!((count(&["volume"]), count(&["volume-small"])), (11, 3));
        assert_eq!((count(&["volume-etcd"]), count(&["volume-pods"])), (3, 1));
        let short = select(None).unwrap();
        let named = |name| short.iter().any(|row| row.name == name);
        assert!(named("put-50x32") && !named("put-1k") && !named("steady-p99"));
        assert!(!named("restart") && !named("baseline-put-1x1"));
        let unknown = select(Some(&["put-50x33"])).unwrap_err();
        assert!(unknown.contains("put-50x32, put-64x1"));
    }
}
