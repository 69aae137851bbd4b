//! The flags of the loads, and how they become checked options.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser, TypedValueParser};

use super::{Leases, Options, Stop, Target, Workload};
use crate::content::Content;
use crate::dialer::{Dialer, TlsArgs};
use crate::environment::Environment;
use crate::keys::{Distribution, min_key_size};
use crate::login::UserArgs;
use crate::values::{duration, fraction, number, positive_duration};

/// The flags that every load has.
#[derive(Debug, clap::Args)]
pub struct RunArgs {
    /// Addresses of the servers, host:port,... [default: ETCDCTL_ENDPOINTS, or 127.0.0.1:2379; Redis 127.0.0.1:6379]
    #[arg(long, value_name = "LIST")]
    endpoints: Option<String>,
    #[command(flatten)]
    tls: TlsArgs,
    #[command(flatten)]
    user: UserArgs,
    /// Timeout for requests and events
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = positive_duration)]
    timeout: Duration,
    /// Seed of keys and values
    #[arg(long, value_name = "N", default_value = "1", value_parser = number::<u64>(0, u64::MAX))]
    seed: u64,
    /// Writes the result as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Writes the result as one self-contained page
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Shows no progress line
    #[arg(long)]
    quiet: bool,
}

/// The flags that make a load act as an application. `kubernetes` has its own keys and protocol.
#[derive(Debug, clap::Args)]
struct ApplicationArgs {
    /// Puts this text before every key, and reads and writes no other keys
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    /// Uses the Rust client, which fails over to the other endpoints and applies each write once
    #[arg(long)]
    sessions: bool,
}

/// The flags of the loads that Redis cannot run.
#[derive(Debug, clap::Args)]
pub struct ServerArgs {
    /// Protocol: quoin (its own), or etcd (gRPC, which quoin supports, too)
    #[arg(long, value_name = "NAME", default_value = "quoin", value_parser = quoin_or_etcd())]
    target: Target,
    #[command(flatten)]
    application: ApplicationArgs,
    #[command(flatten)]
    run: RunArgs,
}

/// The flags of the loads in which all clients share a counter or a queue.
#[derive(Debug, clap::Args)]
pub struct SharedArgs {
    /// Protocol: quoin (its own), etcd (gRPC, which quoin supports, too) or redis
    #[arg(
        long,
        value_name = "NAME",
        default_value = "quoin",
        hide_possible_values = true
    )]
    target: Target,
    #[command(flatten)]
    application: ApplicationArgs,
    #[command(flatten)]
    run: RunArgs,
}

fn quoin_or_etcd() -> impl TypedValueParser<Value = Target> {
    PossibleValuesParser::new(["quoin", "etcd"])
        .try_map(|name| clap::ValueEnum::from_str(&name, false))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Consistency {
    #[value(name = "l", alias = "linearizable")]
    Linearizable,
    #[value(name = "s", alias = "serializable")]
    Serializable,
}

/// The flag of the loads that can harm other applications.
#[derive(Debug, clap::Args)]
pub struct ForeignKeyArgs {
    /// Runs even if the load can harm keys that this tool did not write
    #[arg(long)]
    pub(crate) allow_foreign_keys: bool,
}

/// The flags that say how many requests a load sends, and for how long.
#[derive(Debug, clap::Args)]
pub struct PaceArgs {
    /// Connections
    #[arg(long, value_name = "N", default_value = "50", value_parser = number::<usize>(1, 60_000))]
    connections: usize,
    /// Requests in flight per connection
    #[arg(long, value_name = "N", default_value = "32", value_parser = number::<usize>(1, 65_536))]
    in_flight: usize,
    /// Open loop: N requests per second, latency from the intended send time
    #[arg(long, value_name = "N", value_parser = fraction(0.001, 1e9))]
    rate: Option<f64>,
    /// Duration of the measurement
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = positive_duration)]
    duration: Duration,
    /// Stops after N requests instead of after a time
    #[arg(long, value_name = "N", value_parser = number::<u64>(1, u64::MAX))]
    #[arg(conflicts_with = "duration")]
    total: Option<u64>,
    /// Duration of the warm-up
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = duration)]
    warmup: Duration,
    /// Worker threads
    #[arg(long, value_name = "N", default_value = "1", value_parser = number::<usize>(1, 1024))]
    threads: usize,
}

impl PaceArgs {
    /// Returns `options` with these flags.
    pub fn applied_to(&self, options: Options) -> Options {
        Options {
            connections: self.connections,
            in_flight: self.in_flight,
            rate: self.rate,
            stop: self.total.map_or(Stop::After(self.duration), Stop::Total),
            warmup: self.warmup,
            threads: self.threads,
            ..options
        }
    }
}

/// The flags of the loads in [`Workload`].
#[derive(Debug, clap::Args)]
pub struct LoadArgs {
    /// Protocol: quoin (its own), etcd (gRPC, which quoin supports, too) or redis
    #[arg(
        long,
        value_name = "NAME",
        default_value = "quoin",
        hide_possible_values = true
    )]
    target: Target,
    #[command(flatten)]
    pace: PaceArgs,
    /// Number of different keys, which stay in the store
    #[arg(long, value_name = "N", default_value = "100k")]
    #[arg(value_parser = number::<u64>(1, u64::MAX))]
    keys: u64,
    /// How keys are chosen: uniform, zipfian or sequential
    #[arg(
        long,
        value_name = "NAME",
        default_value = "uniform",
        hide_possible_values = true
    )]
    distribution: Distribution,
    /// Length of a key, without --prefix
    #[arg(long, value_name = "BYTES", default_value = "24")]
    #[arg(value_parser = number::<usize>(1, 64 << 20))]
    key_size: usize,
    /// Length of a value
    #[arg(long, value_name = "BYTES", default_value = "256")]
    #[arg(value_parser = number::<usize>(0, 1 << 30))]
    value_size: usize,
    /// What values consist of: random bytes, or objects, which compress like Kubernetes' pods
    #[arg(
        long,
        value_name = "NAME",
        default_value = "random",
        hide_possible_values = true
    )]
    values: Content,
    /// Reads: l (linearizable) or s (serializable) [default: l]
    #[arg(long, value_name = "MODE")]
    consistency: Option<Consistency>,
    /// range: keys per request [default: 100]
    #[arg(long, value_name = "N", value_parser = number::<u64>(1, 1 << 32))]
    range_keys: Option<u64>,
    /// mixed: reads per write [default: 1]
    #[arg(long, value_name = "N", value_parser = fraction(0.0, 1e9))]
    rw_ratio: Option<f64>,
    /// keepalive: leases to renew [default: 10k]
    #[arg(long, value_name = "N", value_parser = number::<u64>(1, 1 << 32))]
    leases: Option<u64>,
    /// keepalive: time to live of the leases [default: 600]
    #[arg(long, value_name = "SECONDS", value_parser = number::<i64>(1, 9_000_000_000))]
    ttl: Option<i64>,
    /// Skips writing all keys before a read workload
    #[arg(long)]
    no_preload: bool,
    /// What to do about a store that is in use.
    #[command(flatten)]
    pub foreign_keys: ForeignKeyArgs,
    #[command(flatten)]
    application: ApplicationArgs,
    #[command(flatten)]
    run: RunArgs,
}

impl Options {
    /// Returns [`Options::plain`] with the flags of a load that Redis cannot run.
    pub fn of_server(args: &ServerArgs) -> Result<Options, String> {
        Options::of_application(args.target, &args.application, &args.run)
    }

    /// Returns [`Options::plain`] with the flags of a load whose clients share a counter or a queue.
    pub fn of_shared(args: &SharedArgs) -> Result<Options, String> {
        let options = Options::of_application(args.target, &args.application, &args.run)?;
        if options.target == Target::Redis && options.endpoints.len() > 1 {
            return Err("--endpoints: Redis servers do not share their keys; give only one".into());
        }
        Ok(options)
    }

    fn of_application(
        target: Target,
        args: &ApplicationArgs,
        run: &RunArgs,
    ) -> Result<Options, String> {
        if args.sessions && target != Target::Quoin {
            return Err("--sessions applies only to '--target quoin'".into());
        }
        let mut options = Options::of_run(target, run)?;
        if target == Target::Redis && options.dialer.user.is_some() {
            return Err("--user applies only to 'quoin and etcd'".into());
        }
        options.uses_library = args.sessions;
        if let Some(prefix) = &args.prefix {
            options.key_size += prefix.len();
            options.prefix.clone_from(prefix);
            options.dialer.key_prefix.clone_from(prefix);
        }
        Ok(options)
    }

    /// Returns [`Options::plain`] with the flags that every load has.
    pub fn of_run(target: Target, args: &RunArgs) -> Result<Options, String> {
        let (default, mut environment) = match target {
            Target::Quoin | Target::Etcd => (
                "127.0.0.1:2379",
                Environment::new(|name| std::env::var_os(name)),
            ),
            // The variables describe a store with etcd's API.
            Target::Redis => ("127.0.0.1:6379", Environment::new(|_| None)),
        };
        let list = environment.flag_or_variable(args.endpoints.clone(), "ENDPOINTS");
        let list = list.unwrap_or_else(|| default.into());
        let tls = args.tls.complete(&mut environment);
        if !environment.used.is_empty() {
            // Also with --quiet, because errors name the flags instead of the variables.
            eprintln!("quoin-bench: using {}", environment.used.join(" "));
        }
        let (mut dialer, endpoints) = Dialer::from_args(&list.to_string_lossy(), &tls)?;
        if let Some(user) = args.user.user()? {
            dialer.set_user(user);
        }
        Ok(Options {
            timeout: args.timeout,
            seed: args.seed,
            quiet: args.quiet,
            json: args.json.clone(),
            html: args.html.clone(),
            endpoints: endpoints.clone(),
            is_store_implicit: args.endpoints.is_none() && !environment.used.is_empty(),
            dialer,
            ..Options::plain(target, endpoints[0])
        })
    }

    /// Returns the options of `workload`, and checks that they fit together.
    pub fn from_args(workload: Workload, args: &LoadArgs) -> Result<Options, String> {
        let ratio = args.rw_ratio.unwrap_or(1.0);
        let base = Options::of_application(args.target, &args.application, &args.run)?;
        let options = Options {
            workload: match workload {
                Workload::Mixed { .. } => Workload::Mixed {
                    reads: ratio / (ratio + 1.0),
                },
                other => other,
            },
            serializable: args.consistency == Some(Consistency::Serializable),
            keys: args.keys,
            distribution: args.distribution,
            key_size: base.prefix.len() + args.key_size,
            value_size: args.value_size,
            content: args.values,
            range_keys: args.range_keys.unwrap_or(100),
            leases: if workload.leases() {
                Leases::new(args.leases.unwrap_or(10_000), args.ttl.unwrap_or(600))
            } else {
                Leases::default()
            },
            preload: workload.leases() || workload.reads() && !args.no_preload,
            ..args.pace.applied_to(base)
        };
        options.check(args)?;
        Ok(options)
    }

    fn check(&self, args: &LoadArgs) -> Result<(), String> {
        let shortest = min_key_size(self.keys);
        if args.key_size < shortest {
            return Err(format!(
                "--key-size {}: too short for {} different keys, which need {shortest} bytes",
                args.key_size, self.keys
            ));
        }
        self.check_threads()?;
        let reject_flag = |is_given: bool, flag: &str, workload: &str| {
            if is_given {
                Err(format!("--{flag} applies only to '{workload}'"))
            } else {
                Ok(())
            }
        };
        if !matches!(self.workload, Workload::Mixed { .. }) {
            reject_flag(args.rw_ratio.is_some(), "rw-ratio", "mixed")?;
        }
        if self.workload != Workload::Range {
            reject_flag(args.range_keys.is_some(), "range-keys", "range")?;
        }
        if !self.workload.leases() {
            reject_flag(args.leases.is_some(), "leases", "keepalive")?;
            reject_flag(args.ttl.is_some(), "ttl", "keepalive")?;
        }
        if !self.workload.reads() && self.workload != Workload::Txn {
            reject_flag(
                args.consistency.is_some(),
                "consistency",
                "get, range, txn or mixed",
            )?;
        }
        if self.target == Target::Redis {
            if matches!(self.workload, Workload::Range | Workload::Txn) || self.workload.leases() {
                let name = self.workload.name();
                return Err(format!(
                    "'{name}' has no counterpart in Redis; use put, get, mixed, add or queue"
                ));
            }
            reject_flag(args.consistency.is_some(), "consistency", "quoin and etcd")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::parse_line;
    use std::net::SocketAddr;

    fn options(workload: Workload, text: &str) -> Result<Options, String> {
        Options::from_args(workload, &parse_line(text)?)
    }

    #[test]
    fn the_defaults_are_the_documented_ones() {
        let put = options(Workload::Put, "").unwrap();
        assert_eq!((put.connections, put.in_flight, put.threads), (50, 32, 1));
        assert_eq!((put.keys, put.key_size, put.value_size), (100_000, 24, 256));
        assert_eq!(
            put.endpoints,
            ["127.0.0.1:2379".parse::<SocketAddr>().unwrap()]
        );
        assert!(!put.preload && options(Workload::Get, "").unwrap().preload);
        assert!(!options(Workload::Get, "--no-preload").unwrap().preload);
        let redis = options(Workload::Put, "--target redis").unwrap();
        assert_eq!(
            redis.endpoints,
            ["127.0.0.1:6379".parse::<SocketAddr>().unwrap()]
        );
    }

    #[test]
    fn a_ratio_becomes_a_share() {
        let mixed = options(Workload::Mixed { reads: 0.0 }, "--rw-ratio 3").unwrap();
        assert_eq!(mixed.workload, Workload::Mixed { reads: 0.75 });
    }

    #[test]
    fn contradictions_are_refused_by_name() {
        let refused = |workload, text: &str, what: &str| {
            let error = options(workload, text).unwrap_err();
            assert!(error.contains(what), "{text}: {error}");
        };
        refused(
            Workload::Put,
            "--total 5 --duration 3s",
            "cannot be used with",
        );
        refused(Workload::Put, "--duration 0", "longer than 0");
        refused(Workload::Put, "--timeout 0", "longer than 0");
        refused(Workload::Put, "--key-size 3", "need 5 bytes");
        refused(Workload::Put, "--key-size 3 --prefix app/", "need 5 bytes");
        refused(Workload::Put, "--prefix=", "a value is required");
        refused(
            Workload::Put,
            "--threads 4 --connections 2",
            "more than the 2 connections",
        );
        refused(Workload::Put, "--sessions --target etcd", "--sessions");
        refused(Workload::Put, "--sessions --target redis", "--sessions");
        refused(Workload::Put, "--rw-ratio 2", "applies only to 'mixed'");
        refused(Workload::Get, "--range-keys 2", "applies only to 'range'");
        refused(Workload::Put, "--consistency s", "applies only to");
        refused(Workload::Get, "--consistency x", "values: l, s");
        refused(Workload::Txn, "--target redis", "no counterpart in Redis");
        refused(
            Workload::Put,
            "--target mysql",
            "values: quoin, etcd, redis",
        );
        refused(Workload::Put, "--cert a.crt", "must be given together");
        refused(Workload::Put, "--endpoints nowhere", "expected: host:port");
        refused(Workload::Put, "--endpoints ,", "the list is empty");
        refused(Workload::Put, "--rate 0", "must be between");
    }
}
