//! The flags that all commands share, and the client and the output that these flags configure.

use crate::credentials::UserFlags;
use crate::diagnosis;
use crate::endpoints::EndpointFlags;
use crate::error::{CommandError, bad_arguments, exit_code};
use crate::go_text::parse_duration;
use crate::identity;
use crate::login::Login;
use crate::output::{Format, Output, Printer};
use crate::password::{self, Secret};
use crate::protection::TlsFlags;
use crate::remote::Remote;
use crate::remote::fields::no_fields;
use crate::sizes;
use clap::Args;
use quoin_client::{
    BlockingClient, BlockingWatchStream, ClientError, ClientOptions, Security,
    recipes::BlockingRecipes,
};
use quoin_protocol::api::{self, Request};
use std::fmt::Display;
use std::io::{self, IsTerminal as _, Write};
use std::sync::Arc;
use std::time::Duration;

/// The heading of [`GlobalFlags`] in the help.
pub const HEADING: &str = "Options of all commands";

/// How often a watch checks that its server has a leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The flags that every command accepts; the names and defaults are etcdctl's.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = HEADING)]
pub struct GlobalFlags {
    #[command(flatten)]
    pub servers: EndpointFlags,
    /// The output format
    #[arg(long, short, global = true, value_name = "FORMAT", value_enum)]
    #[arg(default_value = "simple", hide_possible_values = true)]
    #[arg(help = "The output format: fields, json, protobuf, simple or table")]
    pub write_out: Format,
    /// Print bytes and ids in hexadecimal
    #[arg(long, global = true)]
    pub hex: bool,
    /// The connection timeout; 0 uses the request timeout
    #[arg(long, global = true, value_name = "DURATION", value_parser = parse_duration)]
    #[arg(default_value = "2s")]
    dial_timeout: Duration,
    /// The request timeout [default: 5s; 1h for requests that take longer in large stores]
    #[arg(long, global = true, value_name = "DURATION", value_parser = parse_duration)]
    pub command_timeout: Option<Duration>,
    /// Log connections and retries
    #[arg(long, global = true)]
    pub debug: bool,
    #[command(flatten)]
    pub tls: TlsFlags,
    #[command(flatten)]
    pub user: UserFlags,
    #[command(flatten)]
    unsupported: UnsupportedFlags,
}

/// The flags of etcdctl for its gRPC client. They have no effect.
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
}

impl GlobalFlags {
    /// Returns the time limit for opening a connection.
    pub fn dial_timeout(&self) -> Duration {
        match self.dial_timeout {
            Duration::ZERO => self.command_timeout(),
            limit => limit,
        }
    }

    /// Returns the time limit of most requests.
    pub fn command_timeout(&self) -> Duration {
        self.command_timeout.unwrap_or(Duration::from_secs(5))
    }

    /// Returns the time limit of a request that takes longer in large stores.
    pub fn long_command_timeout(&self) -> Duration {
        self.command_timeout.unwrap_or(Duration::from_secs(3600))
    }

    /// Returns an output in the format of these flags.
    pub fn output<'a>(&self, to: &'a mut dyn Write) -> Output<'a> {
        let printer = Printer {
            to,
            hex: self.hex,
            value_only: false,
        };
        let format = self.write_out;
        Output { format, printer }
    }

    /// Returns the options of a client with these flags.
    pub fn client_options(&self) -> ClientOptions {
        ClientOptions::default()
            .with_deadline(self.command_timeout())
            .with_connect_timeout(self.dial_timeout())
    }

    /// Returns one server, for calls without a user.
    pub fn remote(&self, endpoint: &str, tls: &TlsFlags) -> Result<Remote, CommandError> {
        Ok(Remote {
            endpoint: endpoint.to_owned(),
            address: tls.address(endpoint),
            connector: (&tls.security(&[endpoint], None)?).into(),
            login: None,
            dial_timeout: self.dial_timeout(),
            timeout: self.command_timeout(),
        })
    }

    /// Asks for the password at these servers. Input that is not a terminal stays unread while
    /// they need no password, because it may be meant for the command.
    pub fn ask_password(
        &self,
        prompt: &str,
        endpoints: &[String],
        tls: &TlsFlags,
    ) -> Result<Option<Secret>, CommandError> {
        let status = |at: &String| self.remote(at, tls)?.call("/auth/status", &no_fields());
        let is_disabled = || {
            let status = endpoints.iter().find_map(|at| status(at).ok());
            status.is_some_and(|status| status["enabled"] != true)
        };
        if !io::stdin().is_terminal() && is_disabled() {
            Ok(None)
        } else {
            password::ask(prompt).map(Some)
        }
    }
}

/// The clients and settings with which a command for a server works.
pub struct Context<'a> {
    pub flags: GlobalFlags,
    /// The servers, as the user or DNS names them.
    pub endpoints: Vec<String>,
    pub output: Output<'a>,
    pub login: Option<Arc<Login>>,
    client: BlockingClient,
    security: Security,
}

impl<'a> Context<'a> {
    /// Finds the servers, and reads the certificates and the password; does not log in yet.
    pub fn new(flags: GlobalFlags, to: &'a mut dyn Write) -> Result<Context<'a>, CommandError> {
        let endpoints = flags.servers.find()?;
        let ask = || flags.ask_password("Password: ", &endpoints, &flags.tls);
        let login = flags.user.login(ask)?;
        let security = flags.tls.security(&endpoints, login.as_deref())?;
        Ok(Context {
            output: flags.output(to),
            client: BlockingClient::with_security(
                endpoints.iter().map(|at| flags.tls.address(at)),
                flags.client_options(),
                &security,
            ),
            security,
            login,
            flags,
            endpoints,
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

    /// Returns the endpoints, each with its scheme.
    fn addresses(&self) -> impl Iterator<Item = String> {
        self.endpoints.iter().map(|at| self.flags.tls.address(at))
    }

    /// Returns a watch stream to all endpoints.
    pub fn watch_stream(&self) -> BlockingWatchStream {
        let options = self
            .flags
            .client_options()
            .with_deadline(LEADER_CHECK_INTERVAL);
        BlockingClient::with_security(self.addresses(), options, &self.security).watch_stream()
    }

    /// Adds what an error alone cannot tell: the user of a denied request, the limit of one that is too
    /// large, or what is found at the endpoints if no server has responded.
    pub fn explain(&self, error: CommandError) -> CommandError {
        if error.to_string() == api::Error::RequestTooLarge.message() {
            return error.with_step(&sizes::describe(sizes::lowest_limit(&self.remotes())));
        }
        diagnosis::explain(
            error.with_user(|| self.user()),
            &self.endpoints,
            |endpoint| self.remote(endpoint).ok(),
        )
    }

    /// Returns the error of a request, with its size and the limit if it is too large.
    pub fn refusal_of(&self, request: &Request<'_>, error: ClientError) -> CommandError {
        sizes::explain(error, request, &self.remotes())
    }

    /// Says as which user the requests are made.
    pub fn user(&self) -> String {
        identity::describe(self.login.as_deref(), &self.flags.tls, &self.endpoints)
    }

    /// Returns the servers of all endpoints whose files can be read.
    pub fn remotes(&self) -> Vec<Remote> {
        let remotes = self.endpoints.iter().map(|at| self.remote(at));
        remotes.flatten().collect()
    }

    /// Returns a client of one server.
    pub fn client_of(
        &self,
        endpoint: &str,
        tls: &TlsFlags,
        login: Option<&Login>,
    ) -> Result<BlockingClient, CommandError> {
        let options = self.flags.client_options();
        let security = tls.security(&[endpoint], login)?;
        Ok(BlockingClient::with_security(
            [tls.address(endpoint)],
            options,
            &security,
        ))
    }

    /// Returns the client for locks and elections.
    pub fn recipes(&self) -> Result<BlockingRecipes, CommandError> {
        let addresses = self.addresses();
        let options = self.flags.client_options();
        Ok(BlockingRecipes::with_security(
            addresses,
            options,
            &self.security,
        )?)
    }

    /// Returns one server, for the calls that the native protocol lacks.
    pub fn remote(&self, endpoint: &str) -> Result<Remote, CommandError> {
        Ok(Remote {
            login: self.login.clone(),
            ..self.flags.remote(endpoint, &self.flags.tls)?
        })
    }

    /// Returns the result of a call to the first server that can be reached, and has a leader if the call
    /// needs one.
    pub fn first_remote<T>(
        &self,
        mut call: impl FnMut(&Remote) -> Result<T, CommandError>,
    ) -> Result<T, CommandError> {
        let mut last = bad_arguments("no endpoint is given");
        let mut leaderless = None;
        for endpoint in &self.endpoints {
            match call(&self.remote(endpoint)?) {
                Err(error) if error.is_unreachable() => last = error.after(last),
                Err(error) if error.is_leaderless() => leaderless = Some(error),
                result => return result,
            }
        }
        Err(leaderless.unwrap_or(last).with_code(exit_code::ERROR))
    }
}
