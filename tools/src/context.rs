//! The flags that all commands share, and the client and the output that these flags configure.

use crate::error::{CommandError, bad_arguments, exit, exit_code};
use crate::go_text::parse_duration;
use crate::output::{Format, Output, Printer};
use crate::protection::TlsFlags;
use crate::remote::Remote;
use clap::Args;
use quoin::client::{BlockingClient, ClientOptions, Security, recipes::BlockingRecipes};
use quoin::transport::{Endpoint, Location};
use std::fmt::Display;
use std::io::Write;
use std::time::Duration;

/// The flags that every command accepts; the names and defaults are etcdctl's.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Options of all commands")]
pub struct GlobalFlags {
    /// The servers, separated by commas
    #[arg(long, global = true, value_name = "ADDRESSES", value_delimiter = ',')]
    #[arg(default_value = "127.0.0.1:2379")]
    pub endpoints: Vec<String>,
    /// The output format
    #[arg(long, short, global = true, value_name = "FORMAT", value_enum)]
    #[arg(default_value = "simple", hide_possible_values = true)]
    #[arg(help = "The output format: fields, json, protobuf, simple or table")]
    pub write_out: Format,
    /// Print bytes and ids in hexadecimal
    #[arg(long, global = true)]
    pub hex: bool,
    /// The time limit for opening a connection
    #[arg(long, global = true, value_name = "DURATION", value_parser = parse_duration)]
    #[arg(default_value = "2s")]
    pub dial_timeout: Duration,
    /// The time limit of a request [default: 5s; 1h for requests that take longer in large stores]
    #[arg(long, global = true, value_name = "DURATION", value_parser = parse_duration)]
    pub command_timeout: Option<Duration>,
    /// Log connections and retries
    #[arg(long, global = true)]
    pub debug: bool,
    #[command(flatten)]
    pub tls: TlsFlags,
    #[command(flatten)]
    unsupported: UnsupportedFlags,
}

/// Flags of etcdctl that quoinctl does not support. Those for its gRPC client and for users have no
/// effect. [`GlobalFlags::check`] refuses the one that asks for discovery.
#[derive(Debug, Clone, Args)]
struct UnsupportedFlags {
    #[arg(long, global = true, hide = true)]
    keepalive_time: Option<String>,
    #[arg(long, global = true, hide = true)]
    keepalive_timeout: Option<String>,
    #[arg(long, global = true, hide = true)]
    max_request_bytes: Option<String>,
    #[arg(long, global = true, hide = true)]
    max_recv_bytes: Option<String>,
    #[arg(long, global = true, hide = true, num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    insecure_discovery: Option<String>,
    #[arg(long, global = true, hide = true)]
    auth_jwt_token: Option<String>,
    #[arg(long, global = true, hide = true)]
    user: Option<String>,
    #[arg(long, global = true, hide = true)]
    password: Option<String>,
    #[arg(long, short = 'd', global = true, hide = true)]
    discovery_srv: Option<String>,
    #[arg(long, global = true, hide = true)]
    discovery_srv_name: Option<String>,
}

impl GlobalFlags {
    /// Refuses discovery, which is not supported yet, and invalid endpoints.
    fn check(&self) -> Result<(), CommandError> {
        let flags = &self.unsupported;
        if flags.discovery_srv.is_some() {
            return Err(bad_arguments(
                "--discovery-srv is not supported yet; name the servers with --endpoints",
            ));
        }
        for endpoint in &self.endpoints {
            let parsed = Endpoint::parse(endpoint);
            let parsed = parsed.map_err(|why| bad_arguments(format_args!("{endpoint}: {why}")))?;
            let is_port = |(_, port): (&str, &str)| port.parse::<u16>().is_ok();
            if matches!(parsed.location, Location::Tcp(at) if !at.rsplit_once(':').is_some_and(is_port))
            {
                return Err(bad_arguments(format_args!(
                    "the endpoint '{endpoint}' has no port; write for example localhost:2379"
                )));
            }
        }
        Ok(())
    }

    /// Returns the endpoints, each with its scheme.
    fn addresses(&self) -> impl Iterator<Item = String> {
        self.endpoints.iter().map(|at| self.tls.address(at))
    }

    /// Returns the time limit of most requests.
    pub fn command_timeout(&self) -> Duration {
        self.command_timeout.unwrap_or(Duration::from_secs(5))
    }

    /// Returns the time limit of a request that takes longer in large stores.
    pub fn long_command_timeout(&self) -> Duration {
        self.command_timeout.unwrap_or(Duration::from_secs(3600))
    }

    /// Returns the options of a client with these flags.
    pub fn client_options(&self) -> ClientOptions {
        ClientOptions {
            deadline: self.command_timeout(),
            connect_timeout: self.dial_timeout,
            ..ClientOptions::default()
        }
    }
}

/// The clients and settings with which a command for a server works.
pub struct Context<'a> {
    pub flags: GlobalFlags,
    pub output: Output<'a>,
    client: BlockingClient,
    security: Security,
}

impl<'a> Context<'a> {
    /// Checks the flags and reads the certificates; does not connect yet.
    pub fn new(flags: GlobalFlags, to: &'a mut dyn Write) -> Result<Context<'a>, CommandError> {
        flags.check()?;
        let security = flags.tls.security(&flags.endpoints)?;
        let printer = Printer {
            to,
            hex: flags.hex,
            value_only: false,
        };
        Ok(Context {
            output: Output {
                format: flags.write_out,
                printer,
            },
            client: BlockingClient::with_security(
                flags.addresses(),
                flags.client_options(),
                &security,
            ),
            security,
            flags,
        })
    }

    /// Prints a line of text.
    pub fn line(&mut self, text: impl Display) -> Result<(), CommandError> {
        Ok(self.output.printer.line(text)?)
    }

    /// Prints a line of text and flushes the output.
    pub fn line_now(&mut self, text: impl Display) -> Result<(), CommandError> {
        self.line(text)?;
        Ok(self.output.printer.to.flush()?)
    }

    /// Returns the client of all endpoints.
    pub fn client(&self) -> BlockingClient {
        self.client.clone()
    }

    /// Returns a client of one server.
    pub fn client_of(
        &self,
        endpoint: &str,
        tls: &TlsFlags,
    ) -> Result<BlockingClient, CommandError> {
        let (options, security) = (self.flags.client_options(), tls.security(&[endpoint])?);
        Ok(BlockingClient::with_security(
            [tls.address(endpoint)],
            options,
            &security,
        ))
    }

    /// Returns the client for locks and elections.
    pub fn recipes(&self) -> Result<BlockingRecipes, CommandError> {
        let (addresses, options) = (self.flags.addresses(), self.flags.client_options());
        Ok(BlockingRecipes::with_security(
            addresses,
            options,
            &self.security,
        )?)
    }

    /// Returns one server, for the calls that the native protocol lacks.
    pub fn remote(&self, endpoint: &str) -> Result<Remote, CommandError> {
        let tls = &self.flags.tls;
        Ok(Remote {
            endpoint: endpoint.to_owned(),
            address: tls.address(endpoint),
            connector: (&tls.security(&[endpoint])?).into(),
            dial_timeout: self.flags.dial_timeout,
            timeout: self.flags.command_timeout(),
        })
    }

    /// Returns the result of a call to the first server that can be reached.
    pub fn first_remote<T>(
        &self,
        mut call: impl FnMut(&Remote) -> Result<T, CommandError>,
    ) -> Result<T, CommandError> {
        let mut last = bad_arguments("no endpoint is given");
        for endpoint in &self.flags.endpoints {
            match call(&self.remote(endpoint)?) {
                Err(error) if error.is_unreachable() => last = error,
                result => return result,
            }
        }
        Err(exit(exit_code::ERROR, last))
    }
}
