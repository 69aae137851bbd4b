//! The table of rows and their bars.

use super::loads::{WATCH, by, cluster, load, put_values, steady_puts};
use super::row::{Measurement, PARITY, Peer, Row, row};
use crate::experiments::api_servers::READ_P99;
use crate::experiments::checkpoint::CHECKPOINT;
use crate::experiments::command_line::COMMAND_LINE;
use crate::experiments::compaction::{COMPACTION, COMPACTION_LARGE};
use crate::experiments::dashboard::DASHBOARD;
use crate::experiments::epoll::{EPOLL_GRPC, EPOLL_PUT};
use crate::experiments::expiry::EXPIRY;
use crate::experiments::failover::FAILOVER;
use crate::experiments::hot_key::{self, HOT_KEY};
use crate::experiments::idle_watches::IDLE_WATCHES;
use crate::experiments::kubernetes::{KUBERNETES, KUBERNETES_LONG};
use crate::experiments::leases::LEASES;
use crate::experiments::listing::{LISTING_STREAM, LISTING_UNARY};
use crate::experiments::live_move::LIVE_MOVE;
use crate::experiments::new_member::{NEW_MEMBER, NEW_MEMBER_LARGE};
use crate::experiments::restart::RESTART;
use crate::experiments::returning_follower::RETURNING_FOLLOWER;
use crate::experiments::scraped::SCRAPED;
use crate::experiments::stalled_watches::STALLED_WATCHES;
use crate::experiments::storage::{OVERWRITE, STORAGE, STORAGE_LARGE};
use crate::experiments::tls::{TLS_CLUSTER, TLS_CONNECTIONS, TLS_PUT};
use crate::experiments::{
    archive, caches, clients, cliffs, cold, cpu, deployed, fronts, neighbour, one_client, pods,
    ranges, replica_core, replica_cpu, scaling, scattered, sessions, slow_watcher, sustained,
    sweeps, tmpfs, tracing, users, volume, watch_lag,
};
use crate::figure::Figure;
use crate::load::{Call, Side, Tool};
use crate::sustained::scenario::EVENT_P99;
use quoin_bench::storage::bars;

/// The rows that no other file of this module has. Experiments and long loads run only if they are named.
#[rustfmt::skip]
pub const ROWS: &[Row] = {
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
    const RUST: Peer = Peer::Side(Side::RustClient);
    const DISK: Peer = Peer::Side(Side::Disk);
    const LMDB: Peer = Peer::Side(Side::Lmdb);
    const BASELINE: Peer = Peer::Side(Side::Release);
    const ON_EPOLL: Peer = Peer::Side(Side::Epoll);
    const TWO_FRONTS: Peer = Peer::Side(Side::TwoFronts);
    const ECHO: Peer = Peer::Side(Side::Echo);
    const OVER_GRPC: Peer = Undisturbed("gRPC on quoin");
    const BLOCKING_RUST: Peer = Undisturbed("BlockingClient");
    const ASYNC_RUST: Peer = Undisturbed("Rust client");
    const WARM: Peer = Undisturbed("warm");
    const MANY_KEYS: Peer = Undisturbed("many keys");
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
        // The load tool against the Rust client, which is the better the lower these ratios are.
        row("rust-get-50x32",    load(Get, 50, 32),               Rate,    RUST,          None),
        row("rust-put-50x32",    load(Put, 50, 32),               Rate,    RUST,          None),
        row("rust-get-1x1",      load(Get, 1, 1),                 P50,     RUST,          None),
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
        row("benchmark-fan-out",    by(Benchmark, FanOut, 100, 100), Rate, ETCD, Some(1.3)),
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
        row("deployed-200-cpu",       run(deployed::LIGHT),     CpuTime,       BASELINE,                Some(PARITY)),
        row("deployed-200-cpu",       run(deployed::LIGHT),     CpuTime,       ETCD,                    None),
        row("deployed-200-switches",  run(deployed::LIGHT),     Switches,      Limit("limit 25", 25.0), Some(1.0)),
        row("deployed-200-p50",       run(deployed::LIGHT),     P50,           BASELINE,                Some(PARITY)),
        row("deployed-200-p50",       run(deployed::LIGHT),     P50,           ETCD,                    None),
        row("deployed-200-p99",       run(deployed::LIGHT),     P99,           BASELINE,                Some(PARITY)),
        row("deployed-200-p99",       run(deployed::LIGHT),     P99,           ETCD,                    None),
        row("deployed-1000-cpu",      run(deployed::BUSY),      CpuTime,       BASELINE,                Some(PARITY)),
        row("deployed-1000-cpu",      run(deployed::BUSY),      CpuTime,       ETCD,                    None),
        row("deployed-1000-p50",      run(deployed::BUSY),      P50,           BASELINE,                Some(PARITY)),
        row("deployed-1000-p50",      run(deployed::BUSY),      P50,           ETCD,                    None),
        row("deployed-1000-p99",      run(deployed::BUSY),      P99,           BASELINE,                Some(PARITY)),
        row("deployed-1000-p99",      run(deployed::BUSY),      P99,           ETCD,                    None),
        row("deployed-max",           run(deployed::SATURATED), Rate,          BASELINE,                Some(PARITY)),
        row("deployed-max",           run(deployed::SATURATED), Rate,          ETCD,                    None),
        row("deployed-max-cpu",       run(deployed::SATURATED), CpuTime,       BASELINE,                Some(PARITY)),
        row("deployed-max-cpu",       run(deployed::SATURATED), CpuTime,       ETCD,                    None),

        // The same with pods of their real size.
        row("pods-max",               run(pods::SATURATED),     Rate,          BASELINE,                Some(PARITY)),
        row("pods-max",               run(pods::SATURATED),     Rate,          ETCD,                    None),
        row("pods-random",            run(pods::RANDOM),        Rate,          BASELINE,                Some(PARITY)),
        row("pods-paced",             run(pods::PACED),         Rate,          BASELINE,                Some(PARITY)),
        row("pods-paced-p99",         run(pods::PACED),         P99,           BASELINE,                Some(PARITY)),
        row("pods-paced-events",      run(pods::PACED),         EVENT_P99,     BASELINE,                Some(PARITY)),
        row("pods-paced-reads",       run(pods::PACED),         READ_P99,      BASELINE,                Some(PARITY)),
        row("pods-paced-cpu",         run(pods::PACED),         CpuTime,       BASELINE,                Some(PARITY)),
        row("pods-paced-bytes",       run(pods::PACED),         BytesPerWrite, BASELINE,                Some(PARITY)),
        row("pods-paced-file",        run(pods::PACED),         DiskSpace,     BASELINE,                Some(PARITY)),
        row("pods-list",              run(pods::LIST),          CpuTime,       BASELINE,                Some(PARITY)),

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
        row("live-move-pause",    run(LIVE_MOVE),        Seconds,    Undisturbed("with 10 MB"),         Some(0.5)),
        row("tls-put",            run(TLS_PUT),          Rate,       Undisturbed("without TLS"),        Some(0.8)),
        row("tls-cluster-put",    run(TLS_CLUSTER),      Rate,       ETCD,                              Some(2.5)),
        row("tls-connections",    run(TLS_CONNECTIONS),  P99,        ETCD,                              Some(1.0)),
        row("storage-put",        run(STORAGE),          Rate,       LMDB,                              Some(bars::PUT)),
        row("storage-get",        run(STORAGE),          GetRate,    LMDB,                              Some(bars::GET)),
        row("storage-large-put",  run(STORAGE_LARGE),    Rate,       LMDB,                              Some(bars::LARGE_PUT)),
        row("storage-large-get",  run(STORAGE_LARGE),    GetRate,    LMDB,                              Some(bars::GET)),
        row("overwrite",          run(OVERWRITE),        DiskSpace,  Undisturbed("live bytes"),         Some(bars::OVERWRITE)),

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

        // The C library, against the Rust clients that it wraps, and against gRPC's C++ client on etcd.
        row("c-get-1",                run(clients::C_GET_1),    P50,  BLOCKING_RUST, Some(1.0 / 1.1)),
        row("c-get-1",                run(clients::C_GET_1),    P50,  ETCD,          Some(4.0)),
        row("c-put-1",                run(clients::C_PUT_1),    P50,  BLOCKING_RUST, Some(1.0 / 1.1)),
        row("c-get-1000",             run(clients::C_GET_1000), Rate, ASYNC_RUST,    Some(0.9)),
        row("c-put-1000",             run(clients::C_PUT_1000), Rate, ASYNC_RUST,    Some(0.9)),

        // The Rust client's cache, with a bound of 50 ms.
        row("cache-read",             run(caches::READ), P50,     Limit("limit 100 ns", 0.1),          Some(1.0)),
        row("cache-idle",             run(caches::IDLE), CpuTime, Limit("limit 250 ms", 250_000.0),    Some(1.0)),

        // Minutes of writes with compactions. The rows of an experiment come from the same run.
        row("sustained-100k",             run(sustained::SMALL),      Rate,          BASELINE, Some(PARITY)),
        row("sustained-100k-p99",         run(sustained::SMALL),      P99,           TAIL,     Some(PARITY)),
        row("sustained-100k-bytes",       run(sustained::SMALL),      BytesPerWrite, WEAR,     Some(1.0)),
        row("sustained-100k-file",        run(sustained::SMALL),      FileRatio,     FILE,     Some(1.0)),
        row("sustained-100k-growth",      run(sustained::SMALL),      FileGrowth,    GROWTH,   Some(1.0)),
        row("sustained-100k-restart",     run(sustained::SMALL),      Seconds,       START,    Some(1.0)),

        row("sustained-3m",               run(sustained::MEDIUM),     Rate,          BASELINE, Some(PARITY)),
        row("sustained-3m",               run(sustained::MEDIUM),     Rate,          ETCD,     Some(10.0)),
        row("sustained-3m-p99",           run(sustained::MEDIUM),     P99,           TAIL,     Some(PARITY)),
        row("sustained-3m-bytes",         run(sustained::MEDIUM),     BytesPerWrite, WEAR,     Some(1.0)),
        row("sustained-3m-bytes",         run(sustained::MEDIUM),     BytesPerWrite, BASELINE, Some(PARITY)),
        row("sustained-3m-file",          run(sustained::MEDIUM),     FileRatio,     FILE,     Some(1.0)),
        row("sustained-3m-growth",        run(sustained::MEDIUM),     FileGrowth,    GROWTH,   Some(1.0)),
        row("sustained-3m-restart",       run(sustained::MEDIUM),     Seconds,       START,    Some(1.0)),

        row("sustained-long-keys",        run(sustained::LONG_KEYS),  Rate,          BASELINE, Some(PARITY)),
        row("sustained-mixed-keys",       run(sustained::MIXED_KEYS), Rate,          Undisturbed("short keys"), Some(0.9)),

        row("sustained-cluster",          run(sustained::CLUSTER),    Rate,          BASELINE, Some(PARITY)),
        row("sustained-cluster-p99",      run(sustained::CLUSTER),    P99,           TAIL,     Some(PARITY)),
        row("sustained-cluster-file",     run(sustained::CLUSTER),    FileRatio,     FILE,     Some(1.0)),
        row("sustained-cluster-growth",   run(sustained::CLUSTER),    FileGrowth,    GROWTH,   Some(1.0)),

        row("sustained-10m",              run(sustained::LARGE),      Rate,          BASELINE, Some(PARITY)),
        row("sustained-10m-p99",          run(sustained::LARGE),      P99,           TAIL,     Some(PARITY)),
        row("sustained-10m-bytes",        run(sustained::LARGE),      BytesPerWrite, WEAR,     Some(1.0)),
        row("sustained-10m-file",         run(sustained::LARGE),      FileRatio,     FILE,     Some(1.0)),
        row("sustained-10m-growth",       run(sustained::LARGE),      FileGrowth,    GROWTH,   Some(1.0)),
        row("sustained-10m-restart",      run(sustained::LARGE),      Seconds,       START,    Some(1.0)),

        row("sustained-churn",            run(sustained::CHURN),      Rate,          BASELINE, Some(PARITY)),
        row("sustained-churn-p99",        run(sustained::CHURN),      P99,           TAIL,     Some(PARITY)),
        row("sustained-churn-bytes",      run(sustained::CHURN),      BytesPerWrite, WEAR,     Some(1.0)),
        row("sustained-churn-file",       run(sustained::CHURN),      FileRatio,     FILE,     Some(1.0)),
        row("sustained-churn-growth",     run(sustained::CHURN),      FileGrowth,    GROWTH,   Some(1.0)),
        row("sustained-churn-restart",    run(sustained::CHURN),      Seconds,       START,    Some(1.0)),

        row("million-nodes",              run(sustained::NODES),      Rate,          BASELINE, Some(PARITY)),
        row("million-nodes",              run(sustained::NODES),      Rate,          ETCD,     Some(10.0)),
        row("million-nodes-slowest",      run(sustained::NODES),      SlowestRate,   GOAL,     None),
        row("million-nodes-p99",          run(sustained::NODES),      P99,           TAIL,     Some(PARITY)),
        row("million-nodes-bytes",        run(sustained::NODES),      BytesPerWrite, WEAR,     Some(1.0)),
        row("million-nodes-file",         run(sustained::NODES),      FileRatio,     FILE,     Some(1.0)),
        row("million-nodes-growth",       run(sustained::NODES),      FileGrowth,    GROWTH,   Some(1.0)),

        row("million-nodes-grpc",         run(sustained::NODES_GRPC), Rate,          BASELINE, Some(PARITY)),
        row("million-nodes-grpc",         run(sustained::NODES_GRPC), Rate,          ETCD,     Some(4.0)),
        row("million-nodes-grpc-slowest", run(sustained::NODES_GRPC), SlowestRate,   GOAL,     None),
        row("million-nodes-grpc-p99",     run(sustained::NODES_GRPC), P99,           TAIL,     Some(PARITY)),
        row("million-nodes-grpc-bytes",   run(sustained::NODES_GRPC), BytesPerWrite, WEAR,     Some(1.0)),
        row("million-nodes-grpc-file",    run(sustained::NODES_GRPC), FileRatio,     FILE,     Some(1.0)),
        row("million-nodes-grpc-growth",  run(sustained::NODES_GRPC), FileGrowth,    GROWTH,   Some(1.0)),

        // Overload slows the writers, and neither a watch nor a follower.
        row("million-nodes-overload",     run(sustained::NODES_OVERLOAD), EVENT_P99, Limit("limit 1 s", 1e6),   Some(1.0)),
        row("returning-follower",         run(RETURNING_FOLLOWER),        Seconds,   Limit("limit 60 s", 60.0), Some(1.0)),

        row("put-cpu-10m",                run(sustained::THREADS),    ReplicaThread, BASELINE, Some(PARITY)),
        // This row fails unless all members have the same hash.
        row("sustained-kills",            run(sustained::KILLS),      Rate,          GOAL,     None),

        row("baseline-put-50x32",     load(Put, 50, 32),        Rate,    BASELINE,                Some(PARITY)),
        row("baseline-put-1x1",       load(Put, 1, 1),          Rate,    BASELINE,                Some(PARITY)),
        row("baseline-get-50x32",     load(Get, 50, 32),        Rate,    BASELINE,                Some(PARITY)),
        row("baseline-cluster-put",   cluster(load(Put, 50, 32), false), Rate, BASELINE,          Some(PARITY)),
        row("baseline-watch",         WATCH,                    P50,     BASELINE,                Some(PARITY)),

        // CPU time per request. The busiest thread limits the puts on a machine of any size.
        row("put-cpu",                run(cpu::PUT),            BusiestThread, BASELINE,          Some(PARITY)),
        row("h2load-cpu",             run(cpu::GRPC_PUT),       CpuTime,       BASELINE,          None),
        row("get-cpu",                run(cpu::GET),            CpuTime,       ON_EPOLL,          Some(1.0)),
        row("get-cpu",                run(cpu::GET),            CpuTime,       ECHO,              Some(1.0 / 1.4)),
        row("idle-cpu",               run(cpu::IDLE),           CpuTime,       ETCD,              Some(1.0)),
        row("idle-cluster-cpu",       run(cpu::IDLE_CLUSTER),   CpuTime,       BASELINE,      Some(PARITY)),

        // The highest throughput within a p99; the latencies of all steps are printed.
        row("sweep-get",              run(sweeps::GET),         Rate,          ETCD,              None),
        row("sweep-put",              run(sweeps::PUT),         Rate,          ETCD,              None),
        row("sweep-cluster-get",      run(sweeps::CLUSTER_GET), Rate,          ETCD,              None),
        row("sweep-cluster-put",      run(sweeps::CLUSTER_PUT), Rate,          ETCD,              None),

        // All cores of this machine against one; the steps between them are printed and drawn.
        row("scaling",                run(scaling::PUT),        Rate,          Undisturbed("one core"), None),

        // A server with 26 fronts, or four in the last row. The overload fails if any put does.
        row("fronts-update-cpu",      run(fronts::UPDATES),     CpuTime,          TWO_FRONTS,              Some(1.0 / 1.2)),
        row("fronts-put-cpu",         run(fronts::PUTS),        CpuTime,          TWO_FRONTS,              Some(1.0 / 1.2)),
        row("fronts-batching",        run(fronts::BATCHING),    PutsPerSync,      TWO_FRONTS,              Some(0.8)),
        row("fronts-overload",        run(fronts::OVERLOAD),    Figure::Failures, TWO_FRONTS,              Some(1.0)),
        row("fronts-watch-lag",       run(fronts::WATCH_LAG),   EVENT_P99,        Limit("limit 1 s", 1e6), Some(1.0)),

        // A watch beside writers that overload the server.
        row("watch-lag-starved-end",    run(watch_lag::STARVED), FinalLag,  SECOND,   Some(1.0)),
        row("watch-lag-starved-p99",    run(watch_lag::STARVED), EVENT_P99, SECOND,   Some(1.0)),
        row("watch-lag-starved-writes", run(watch_lag::STARVED), Rate,      BASELINE, Some(0.25)),
        row("watch-lag-pods-end",       run(watch_lag::PODS),    FinalLag,  SECOND,   Some(1.0)),
        row("watch-lag-pods-p99",       run(watch_lag::PODS),    EVENT_P99, SECOND,   Some(1.0)),
        row("watch-lag-pods-writes",    run(watch_lag::PODS),    Rate,      BASELINE, Some(0.25)),
        row("watch-lag-cluster-end",    run(watch_lag::CLUSTER), FinalLag,  SECOND,   Some(1.0)),
        row("watch-lag-cluster-p99",    run(watch_lag::CLUSTER), EVENT_P99, SECOND,   Some(1.0)),
        row("watch-lag-cluster-writes", run(watch_lag::CLUSTER), Rate,      BASELINE, Some(0.25)),
        row("watch-slow-link",          run(slow_watcher::SLOW_WATCHER), Rate, Undisturbed("without it"), Some(0.95)),

        // The replica's thread among the threads of 16 cores.
        row("replica-cpu-put",        run(replica_cpu::PUT),    ReplicaThread, BASELINE,          Some(PARITY)),
        row("replica-cpu-pods",       run(replica_cpu::PODS),   ReplicaThread, BASELINE,          Some(PARITY)),
        row("replica-cpu-get",        run(replica_cpu::GET),    ReplicaThread, BASELINE,          None),

        // The replica's thread on a core of its own.
        row("replica-core-put",       run(replica_core::PUT),     ReplicaThread, BASELINE,        Some(PARITY)),
        row("replica-core-3m",        run(replica_core::LARGE),   ReplicaThread, BASELINE,        Some(PARITY)),
        row("replica-core-update",    run(replica_core::UPDATE),  ReplicaThread, BASELINE,        Some(PARITY)),
        row("replica-core-txn",       run(replica_core::TXN),     ReplicaThread, BASELINE,        Some(PARITY)),
        row("replica-core-session",   run(replica_core::SESSION), ReplicaThread, BASELINE,        Some(PARITY)),

        // Ranges in a large store that was overwritten in random order.
        row("scattered-values",       run(scattered::VALUES),     Rate,          BASELINE,        Some(PARITY)),
        row("scattered-keys",         run(scattered::KEYS),       Rate,          BASELINE,        Some(PARITY)),

        // Each member on a volume with limited writes.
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
        row("volume-pods",              run(volume::PODS),    Rate,          BASELINE,                     Some(PARITY)),

        // One client that waits for each response, on servers that do not poll.
        row("lone-writer",             run(one_client::WRITER),         P50,           FLOOR,    Some(1.0 / 1.2)),
        row("lone-writer-cpu",         run(one_client::WRITER),         CpuTime,       BASELINE, Some(PARITY)),
        row("lone-cluster-writer",     run(one_client::CLUSTER_WRITER), P50,           FLOOR,    Some(1.0 / 1.3)),
        row("lone-cluster-writer-cpu", run(one_client::CLUSTER_WRITER), CpuTime,       BASELINE, Some(PARITY)),
        row("lone-cluster-reader",     run(one_client::CLUSTER_READER), P50,           BASELINE, Some(PARITY)),
        row("lone-cluster-reader-cpu", run(one_client::CLUSTER_READER), CpuTime,       BASELINE, Some(PARITY)),

        row("poll-get",               run(one_client::POLLED_GET), P50,  Undisturbed("blocking echo"), Some(1.0)),
        row("lone-get",               run(one_client::GET),     P50,     Undisturbed("blocking echo"), None),
        row("lone-put",               run(one_client::PUT),     P999,    Undisturbed("floor"),    Some(0.5)),
        row("tmpfs-put",              run(tmpfs::PUT),          P50,     Undisturbed("lone writer"), Some(0.5)),
        row("range-values",           run(ranges::VALUES),      Rate,    BASELINE,                Some(PARITY)),
        row("range-keys",             run(ranges::KEYS),        Rate,    BASELINE,                Some(PARITY)),
        row("range-get",              run(ranges::GETS),        Rate,    BASELINE,                Some(PARITY)),

        // A neighbour's gets of one key, while others read keys that are not in memory. The row of
        // the cluster fails if there is an election, or if a lease expires.
        row("cold-evicted",           run(cold::EVICTED),       P99,     WARM,                    Some(0.25)),
        row("cold-evicted",           run(cold::EVICTED),       P99,     ETCD,                    Some(1.0)),
        row("cold-start",             run(cold::START),         P99,     WARM,                    Some(0.25)),
        row("cold-get",               run(cold::START),         Rate,    BASELINE,                Some(PARITY)),
        row("cold-cluster",           run(cold::CLUSTER),       P99,     WARM,                    None),

        // The time without writes after the leader of three is killed.
        row("failover",               run(FAILOVER),            P50,     ETCD,                    Some(2.0)),
        row("failover-max",           run(FAILOVER),            Max,     ETCD,                    Some(1.0)),

        // The time until a new member votes, and the puts meanwhile.
        row("new-member",             run(NEW_MEMBER),          Seconds, ETCD,                    Some(1.0)),
        row("new-member-p99",         run(NEW_MEMBER),          P99,     ETCD,                    Some(2.0)),
        row("new-member-large",       run(NEW_MEMBER_LARGE),    Seconds, Undisturbed("1 GiB"),    None),

        row("once-put-50x32",         run(sessions::MANY),      Rate,    Undisturbed("without it"),       Some(0.95)),
        row("once-put-1x1",           run(sessions::ONE),       Rate,    Undisturbed("without it"),       Some(0.95)),
        row("tracing-off",            run(tracing::OFF),        Rate,    Undisturbed("--baseline"),       Some(PARITY)),
        row("tracing-put",            run(tracing::SAMPLED),    Rate,    Undisturbed("without it"),       Some(0.95)),

        // The continuous backup. The memory is that of quoinctl.
        row("archive-put",            run(archive::PUT),        Rate,    Undisturbed("without it"),       Some(0.8)),
        row("archive-put-rss",        run(archive::PUT),        Memory,  Limit("limit 300 MB", 3e8),      Some(1.0)),
        row("archive-lag",            run(archive::LAG),        Seconds, Limit("limit 2 s", 2.0),         Some(1.0)),
        row("archive-bucket-lag",     run(archive::BUCKET_LAG), Seconds, Limit("limit 3 s", 3.0),         Some(1.0)),
        row("archive-restore",        run(archive::RESTORE),    Rate,    Limit("limit 150 000/s", 1.5e5), Some(1.0)),
        row("archive-restore-rss",    run(archive::RESTORE),    Memory,  Limit("limit 300 MB", 3e8),      Some(1.0)),
        row("archive-large-rss",      run(archive::LARGE),      Memory,  Limit("limit 300 MB", 3e8),      Some(1.0)),
        row("archive-bucket-large-rss", run(archive::BUCKET_LARGE), Memory, Limit("limit 300 MB", 3e8),   Some(1.0)),

        // Ordinary workloads whose cost can multiply, or that can reach a limit.
        row("cliffs-resume",     run(cliffs::RESUME),     Seconds,          ETCD,       Some(2.0)),
        row("cliffs-pages",      run(cliffs::PAGES),      Seconds,          ETCD,       Some(2.0)),
        row("cliffs-streams",    run(cliffs::STREAMS),    Figure::Failures, NO_FAILURE, Some(1000.0)),
        row("cliffs-large-txn",  run(cliffs::LARGE_TXN),  Figure::Failures, NO_FAILURE, Some(1000.0)),
        row("cliffs-many-txns",  run(cliffs::MANY_TXNS),  Figure::Failures, NO_FAILURE, Some(1000.0)),
        row("cliffs-conditions", run(cliffs::CONDITIONS), Max,              ETCD,       Some(1.0)),
        row("cliffs-operands",   run(cliffs::OPERANDS),   Max,              ETCD,       Some(1.0)),
        row("cliffs-defrag",     run(cliffs::DEFRAG),     Seconds,          Peer::SideOrLimit("etcd or 5 s", Side::Etcd, 5.0), Some(1.0)),

        // A key with ten million versions costs no more than as many writes to many keys, beyond the noise.
        row("hot-key-get",        run(HOT_KEY), hot_key::GET,        MANY_KEYS, Some(PARITY)),
        row("hot-key-watch",      run(HOT_KEY), hot_key::WATCH,      MANY_KEYS, Some(PARITY)),
        row("hot-key-restart",    run(HOT_KEY), Seconds,             MANY_KEYS, Some(PARITY)),
        row("hot-key-compaction", run(HOT_KEY), hot_key::COMPACTION, MANY_KEYS, Some(PARITY)),
        row("hot-key-put",        run(HOT_KEY), hot_key::PUT,        MANY_KEYS, None),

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
