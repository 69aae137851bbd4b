//! Serves logins and the changes of users and roles, and encodes the responses to queries about them.

use crate::access::check::Refusal;
use crate::access::identity::Credentials;
use crate::access::login::passwords::{PASSWORD_BYTES_MAX, PasswordJob};
use crate::access::passwords::{self, PasswordCall, Passwords, Purpose, Step};
use crate::config::FrontConfig;
use crate::connections::client_table::client_network;
use crate::connections::clients::{Client, Clients};
use crate::connections::protocol::Encoding;
use crate::connections::read_call::{ReadCall, SavedRead};
use crate::connections::respond;
use crate::flow_control::turn::{TurnContext, output_cost};
use crate::requests::parked::Work;
use crate::waiting::pending::Pending;
use crate::waiting::waiter::{RequestInfo, Waiter};
use core::net::IpAddr;
use quoin_node_base::messages::PasswordResult;
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::{self, AuthError};
use quoin_protocol::wire;
use quoin_state::apply::replicated_limits::AUTH_NAME_BYTES_MAX;
use quoin_state::apply::{Envelope, record_auth_setup};
use quoin_state::auth::calls::{self, AuthCall, Query};
use quoin_state::auth::{AuthContext, Change};
use quoin_state::limits;
use quoin_storage::tree::Reader;

/// How long a call with a password may wait for the password thread and for its response.
const PASSWORD_WAIT_MS: u64 = 60_000;

const MS: u64 = 1_000_000;

/// The state of these calls.
pub struct AuthCalls {
    passwords: Passwords,
    /// See `AuthConfig::requires_setup`.
    requires_setup: bool,
}

/// Returns the address under which a client's passwords are queued. The password threads serve addresses round-robin,
/// so one client cannot keep the others from logging in.
fn address(client: &Client<'_>) -> Option<IpAddr> {
    let address = client.connection.identity.address;
    address.map(|address| client_network(address.ip()))
}

impl AuthCalls {
    pub fn new(config: &FrontConfig) -> AuthCalls {
        AuthCalls {
            passwords: Passwords::new(&config.auth, config.front),
            requires_setup: config.auth.requires_setup,
        }
    }

    /// Serves a login or a change that has been admitted.
    pub fn serve(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        info: &RequestInfo<'_>,
        call: &AuthCall<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let refusal = match call {
            AuthCall::Query(_) => unreachable!("the router serves queries as reads"),
            AuthCall::Login { user, password } => {
                return self.log_in(client, pending, info, user, password, turn);
            }
            AuthCall::Invalid(error) => (*error).into(),
            AuthCall::Change(_, Some(password)) if password.len() > PASSWORD_BYTES_MAX => {
                AuthError::PasswordTooLong.into()
            }
            AuthCall::Change(change, password) => {
                // With `--require-auth-setup`, a new cluster refuses keys until authentication is first enabled. This
                // record keeps the fact that it was. Without it, a cluster that has no keys yet would count as new
                // again once authentication is disabled, and would refuse keys.
                if self.requires_setup
                    && *change == Change::Disable
                    && turn.root().is_ok_and(|root| root.auth.is_enabled)
                {
                    pending.queue_write(
                        WaiterId::NONE,
                        &Envelope::default(),
                        &record_auth_setup(),
                        None,
                    );
                }
                return self.change(client, pending, info, change, *password);
            }
        };
        client.deny(info.number, refusal);
        Ok(())
    }

    fn change(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        info: &RequestInfo<'_>,
        change: &Change,
        password: Option<&[u8]>,
    ) -> Result<(), api::Error> {
        // The command for a change is never much longer than its request. So this check bounds the command in the log,
        // even if `--max-request-bytes` allows much longer requests.
        if info.bytes > limits::REQUEST_BYTES_DEFAULT {
            return Err(api::Error::RequestTooLarge);
        }
        let mut envelope = Vec::new();
        info.envelope.encode(&mut envelope);
        if let Some(password) = password {
            let purpose = Purpose::Change(change.clone(), envelope);
            return self.queue(client, pending, info, password, purpose);
        }
        let deadline_ns = client.shared.now_ns() + client.shared.request_limit_ns;
        let waiter = pending.add(client, Waiter::new(client, info), deadline_ns)?;
        pending.propose_change(waiter, &envelope, change);
        Ok(())
    }

    fn log_in(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        info: &RequestInfo<'_>,
        user: &str,
        password: &[u8],
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        if client.connection.protocol.keeps_login() {
            client.forget_user();
        }
        let hash = turn
            .root()
            .and_then(|root| passwords::password_hash(root, user));
        // bcrypt ignores all bytes beyond this length, so they are dropped, and take no memory while the login waits.
        let password = password.get(..PASSWORD_BYTES_MAX).unwrap_or(password);
        // `password_hash` returns `LoginFailed` only for a user who does not exist. Such a name must not enter the
        // audit log, because it may be a password that was typed in the wrong place.
        let is_known = !matches!(hash, Ok(Err(AuthError::LoginFailed)));
        let error = match hash.map_err(|error| client.shared.report_damage(error))? {
            Ok(_) if user.len() <= AUTH_NAME_BYTES_MAX => {
                let purpose = Purpose::Login(user.to_owned());
                self.queue(client, pending, info, password, purpose)?;
                client.connection.identity.is_paused = client.connection.protocol.keeps_order();
                return Ok(());
            }
            Ok(_) => AuthError::LoginFailed,
            Err(error) => error,
        };
        let user = is_known.then_some(user);
        end_login(client, info.number, user, Err(error.into()));
        Ok(())
    }

    fn queue(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        info: &RequestInfo<'_>,
        password: &[u8],
        purpose: Purpose,
    ) -> Result<(), api::Error> {
        if !self.passwords.has_capacity(address(client), &purpose) {
            let is_login = matches!(purpose, Purpose::Login(_));
            client.shared.access.counts.throttled_logins += u64::from(is_login);
            return Err(api::Error::TooManyRequests);
        }
        let deadline_ns = client.shared.now_ns() + PASSWORD_WAIT_MS * MS;
        let waiter = Waiter {
            pauses_input: client.connection.protocol.keeps_order(),
            ..Waiter::new(client, info)
        };
        let call = PasswordCall {
            waiter: pending.add(client, waiter, deadline_ns)?,
            call: (client.id, info.number),
            password: password.to_vec(),
            purpose,
        };
        self.passwords.add(address(client), call);
        Ok(())
    }

    /// Drops a call that its client has given up, if it still waits in the queue for the password threads.
    pub fn cancel(&mut self, client: &mut Client<'_>, pending: &mut Pending, number: u64) {
        if let Some(waiter) = self.passwords.cancel(address(client), client.id, number)
            && let Some(waiter) = pending.take(waiter, &mut client.shared.budgets)
        {
            client.finish_requests(1, waiter.bytes, waiter.response_bytes);
        }
    }

    /// Returns whether [`AuthCalls::begin_job`] has a new call to deal with.
    pub fn has_job(&self) -> bool {
        self.passwords.has_next()
    }

    /// Returns how many calls with a password wait for their turn.
    pub fn waiting(&self) -> usize {
        self.passwords.waiting()
    }

    /// Returns the next work for the password thread, if that is idle. Answers the calls that turn out to
    /// need none.
    pub fn begin_job(
        &mut self,
        clients: &mut Clients,
        pending: &mut Pending,
        reader: &Reader,
    ) -> Option<PasswordJob> {
        // The loop ends, because each iteration either finishes a queued call or returns.
        while let Some(call) = self.passwords.take_next() {
            if !pending.is_waiting(call.waiter) || clients.get(call.call.0).is_none() {
                pending.complete(clients, call.waiter);
                continue;
            }
            let now_ns = clients.shared.now_ns();
            let turn = &mut TurnContext::new(reader, now_ns);
            let unix_ms = clients.shared.access.unix_ms(now_ns);
            let step = turn
                .root()
                .and_then(|root| Ok((self.passwords.step(&call, root, unix_ms)?, root.auth)));
            let refusal = match step {
                Ok((Step::Work(job), _)) => {
                    (self.passwords.current, self.passwords.is_running) = (Some(call), true);
                    return Some(job);
                }
                Ok((Step::LacksKey, state)) => {
                    // The store has no key with which to sign the token, so this member proposes one. The proposal may
                    // be lost, so it is repeated while a login waits.
                    if now_ns >= self.passwords.next_key_ns {
                        self.passwords.next_key_ns = now_ns + limits::DEADLINE_SCAN_MS * MS;
                        let auth_context = AuthContext {
                            is_by_member: true,
                            unix_ms,
                            ..AuthContext::default()
                        };
                        let mut envelope = Vec::new();
                        Envelope::new(Some(auth_context)).encode(&mut envelope);
                        let change = self.passwords.new_key(state);
                        pending.propose_change(WaiterId::NONE, &envelope, &change);
                    }
                    self.passwords.current = Some(call);
                    return None;
                }
                Ok((Step::Refused(error), _)) => error.into(),
                Err(error) => error.into(),
            };
            finish(clients, pending, call, Err(refusal));
        }
        None
    }

    /// Continues the call for which the password thread has worked.
    pub fn end_job(
        &mut self,
        clients: &mut Clients,
        pending: &mut Pending,
        reader: &Reader,
        result: PasswordResult,
    ) {
        assert!(
            std::mem::take(&mut self.passwords.is_running),
            "a result follows a job"
        );
        let turn = &mut TurnContext::new(reader, clients.shared.now_ns());
        let is_overtaken = turn
            .root()
            .and_then(|root| self.passwords.is_overtaken(root));
        // The user's password was set during the job, so the job's token is already invalid. The call stays the current
        // one, and `begin_job` starts another job for it. The same happens if the root is damaged, in which case
        // `begin_job` refuses the call.
        if is_overtaken.unwrap_or(true) {
            return;
        }
        let call = self.passwords.current.take().expect("a job has a call");
        clients.shared.refresh_header(reader);
        finish(clients, pending, call, result.0.map_err(Refusal::from));
    }
}

/// Answers a login with its token, or proposes a change with its hash.
fn finish(
    clients: &mut Clients,
    pending: &mut Pending,
    call: PasswordCall,
    result: Result<String, Refusal>,
) {
    let (user, result) = match (call.purpose, result) {
        (Purpose::Change(mut change, envelope), Ok(new)) if pending.is_waiting(call.waiter) => {
            if let Change::AddUser {
                hash: Some(hash), ..
            }
            | Change::SetPassword { hash, .. } = &mut change
            {
                *hash = new.into_bytes();
            }
            return pending.propose_change(call.waiter, &envelope, &change);
        }
        (Purpose::Change(..), result) => (None, result),
        (Purpose::Login(user), result) => (Some(user), result),
    };
    let Some((waiter, mut client)) = pending.complete(clients, call.waiter) else {
        return;
    };
    match (user, result) {
        (Some(user), result) => end_login(&mut client, waiter.request, Some(&user), result),
        (None, Err(refusal)) => client.deny(waiter.request, refusal),
        (None, Ok(_)) => unreachable!("a change that waits is proposed"),
    }
}

/// Answers a login with a password.
fn end_login(
    client: &mut Client<'_>,
    number: u64,
    user: Option<&str>,
    token: Result<String, Refusal>,
) {
    client.audit_login(user, token.as_ref().err());
    let counts = &mut client.shared.access.counts;
    match token {
        Ok(_) => counts.logins += 1,
        Err(Refusal::Denied(AuthError::NotEnabled)) => {}
        Err(_) => counts.failed_logins += 1,
    }
    let token = match token {
        Ok(token) => token,
        Err(refusal) => return client.deny(number, refusal),
    };
    let header = client.shared.header;
    if client.connection.protocol.keeps_login() {
        let identity = &mut client.connection.identity;
        client
            .shared
            .access
            .caller(identity, Credentials::Token(token.as_bytes()));
    }
    client.write(|connection| {
        if connection.protocol.encoding() == Encoding::Etcd {
            calls::encode_token(&header, &token, connection.output.buffer());
        } else {
            wire::encode_login_reply(&header, &token, number, connection.output.buffer());
        }
        respond::finish(connection, number, None);
    });
}

/// Answers a native login with a token, which the gate has accepted. The reply has no new token.
pub fn confirm_token(client: &mut Client<'_>, number: u64) {
    let header = client.shared.header;
    client.write(|to| wire::encode_login_reply(&header, "", number, to.output.buffer()));
}

/// Answers a question about users or roles, or parks it.
pub fn answer_query(
    client: &mut Client<'_>,
    pending: &mut Pending,
    call: ReadCall,
    query: Query<'_>,
    turn: &mut TurnContext<'_>,
) -> Result<(), api::Error> {
    match query_response(client, query, turn) {
        Ok(response) if response.len() > call.budget => {
            let read = SavedRead {
                call,
                work: Work::AuthQuery(query.method()),
                body: query.encode(),
            };
            read.park_for_memory(client, pending, response.len())?;
        }
        Ok(response) => {
            client.send(&response);
            respond::finish(client.connection, call.number, None);
        }
        Err(refusal) => client.deny(call.number, refusal),
    }
    Ok(())
}

/// Returns the encoded response to a question about users or roles.
fn query_response(
    client: &mut Client<'_>,
    query: Query<'_>,
    turn: &mut TurnContext<'_>,
) -> Result<Vec<u8>, Refusal> {
    let header = client.shared.header_at(turn.view()?.horizon().revision);
    let root = turn.root()?;
    let response = query.answer((root.tree, root.auth), &header)??;
    turn.cost += output_cost(response.len());
    Ok(response)
}
