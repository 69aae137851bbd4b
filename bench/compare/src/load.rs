//! The loads of the comparison: which server is driven, with which requests, over which data.

use quoin_bench::options::Target;

/// A measured system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Quoin,
    /// Another quoin program, usually an earlier release. It is driven exactly like quoin.
    Release,
    /// quoin 0.10.0, the last release without atomic operations, with its own recipes.
    OldRecipes,
    /// quoin, driven by its Rust client library instead of our load tool.
    RustClient,
    /// etcd, driven by its own load tool and ours.
    Etcd,
    /// etcd, driven by h2load.
    EtcdByH2load,
    /// Redis, configured to sync each write.
    Redis,
    /// The disk alone, without a server: synced writes, one after the other.
    Disk,
    /// LMDB, as a storage engine without a server.
    Lmdb,
    /// quoin on epoll instead of io_uring.
    Epoll,
    /// quoin with two fronts, as the peer of one with many.
    TwoFronts,
    /// A bare echo server inside quoin-compare.
    Echo,
}

impl Side {
    /// Returns the name in the table.
    pub fn name(self) -> &'static str {
        match self {
            Side::Quoin => "quoin",
            Side::Release => "release",
            Side::OldRecipes => "0.10.0",
            Side::RustClient => "Rust client",
            Side::Etcd => "etcd",
            Side::EtcdByH2load => "etcd by h2load",
            Side::Redis => "redis",
            Side::Disk => "floor",
            Side::Lmdb => "LMDB",
            Side::Epoll => "quoin on epoll",
            Side::TwoFronts => "2 fronts",
            Side::Echo => "echo server",
        }
    }

    /// Returns the server that must run, if any.
    pub fn target(self) -> Option<Target> {
        match self {
            Side::Quoin
            | Side::Release
            | Side::OldRecipes
            | Side::RustClient
            | Side::Epoll
            | Side::TwoFronts => Some(Target::Quoin),
            Side::Etcd | Side::EtcdByH2load => Some(Target::Etcd),
            Side::Redis => Some(Target::Redis),
            Side::Disk | Side::Lmdb | Side::Echo => None,
        }
    }

    /// Returns the side in whose turn this one is measured, because they share a server.
    pub fn turn(self) -> Side {
        match self {
            Side::EtcdByH2load => Side::Etcd,
            Side::RustClient => Side::Quoin,
            other => other,
        }
    }
}

/// The lengths of the keys of a data set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeySizes {
    /// All keys have 24 bytes.
    Short,
    /// One key in a hundred has 512 bytes.
    Mixed,
    /// All keys have 240 bytes.
    Long,
}

/// The keys that a server holds before it is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DataSet {
    /// The number of keys.
    pub keys: u64,
    /// The lengths of the keys.
    pub key_sizes: KeySizes,
    /// The length of each value in bytes; the load writes values of the same length.
    pub value_size: usize,
    /// How many times each key is written.
    pub versions: u64,
    /// The number of servers that form the cluster.
    pub members: usize,
}

impl DataSet {
    /// The data of most rows.
    pub const SMALL: DataSet = DataSet::new(100_000, 256);

    /// Returns keys that are written once to a single server.
    pub const fn new(keys: u64, value_size: usize) -> DataSet {
        DataSet {
            keys,
            key_sizes: KeySizes::Short,
            value_size,
            versions: 1,
            members: 1,
        }
    }
}

/// The requests of a load. Those that change the store come last, so that the others are measured
/// while the server has only its data set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Call {
    /// A linearizable read of one key.
    Get,
    /// Reads all keys, in one message.
    List,
    /// Reads all keys, in the messages of a stream.
    ListStream,
    /// Renews leases.
    KeepAlive,
    /// Sends events of one key to many watches.
    FanOut,
    /// Sends events to watches that have a key each.
    Watch,
    /// A write of one key.
    Put,
}

impl Call {
    /// Returns the name of the call.
    pub fn name(self) -> &'static str {
        match self {
            Call::Get => "get",
            Call::List => "list",
            Call::ListStream => "list-stream",
            Call::KeepAlive => "keepalive",
            Call::FanOut => "fan-out",
            Call::Watch => "watch",
            Call::Put => "put",
        }
    }
}

/// The tool that sends the requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tool {
    /// Each side in its own protocol, with the suitable tool that achieves the highest rate.
    Any,
    /// etcd's own load tool for both sides.
    Benchmark,
    /// h2load for both sides, with a prepared message; it leaves most of the machine to the server.
    H2load,
    /// Our own load tool for both sides, over gRPC.
    Grpc,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Load {
    pub call: Call,
    pub tool: Tool,
    pub connections: usize,
    /// The number of requests in flight, or of watches, on each connection.
    pub each: usize,
    /// The requests per second of an open loop; `None` means a closed loop. Only our own tool
    /// measures an open loop.
    pub rate: Option<u64>,
    /// The duration in seconds, if it is not that of `--seconds`.
    pub seconds: Option<u64>,
    /// The seconds between compactions at the newest revision, if there are any.
    pub compact_every: Option<u64>,
    /// Whether the requests go to a follower instead of the leader.
    pub on_follower: bool,
    /// The data of the server.
    pub data: DataSet,
}

impl Load {
    /// Returns a closed loop over the usual data.
    pub const fn new(call: Call, tool: Tool, connections: usize, each: usize) -> Load {
        Load {
            call,
            tool,
            connections,
            each,
            rate: None,
            seconds: None,
            compact_every: None,
            on_follower: false,
            data: DataSet::SMALL,
        }
    }

    /// Whether the load runs if no row is named. Only loads with the usual data and the usual
    /// duration do.
    pub fn is_short(&self) -> bool {
        self.data == DataSet::SMALL && self.seconds.is_none()
    }

    /// Returns the name of the load, which differs from the names of all other loads.
    pub fn name(&self) -> String {
        let tool = match self.tool {
            Tool::Any => "",
            Tool::Benchmark => "benchmark ",
            Tool::H2load => "h2load ",
            Tool::Grpc => "grpc ",
        };
        let mut name = format!(
            "{tool}{} {}x{}",
            self.call.name(),
            self.connections,
            self.each
        );
        if let Some(rate) = self.rate {
            name += &format!(" at {rate}/s");
        }
        if let Some(seconds) = self.seconds {
            name += &format!(" for {seconds} s");
        }
        if let Some(seconds) = self.compact_every {
            name += &format!(", compacted every {seconds} s,");
        }
        let DataSet {
            keys,
            value_size,
            versions,
            members,
            ..
        } = self.data;
        if members > 1 {
            let member = if self.on_follower {
                "a follower"
            } else {
                "the leader"
            };
            name += &format!(" on {member} of {members} members");
        }
        if versions != 1 || DataSet::new(keys, value_size) != DataSet::SMALL {
            name += &format!(" with {keys} keys of {value_size} B written {versions} times");
        }
        name
    }

    /// Whether each of its requests is a write.
    pub fn writes(&self) -> bool {
        self.call == Call::Put
    }
}
