//! The connections of a client: which one a call uses, and when a broken one is replaced.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use super::calls::{Call, Waiter};
use super::dialer::{Dial, Dialer};
use super::login::Account;
use super::requests::{Failure, Requests};
use super::time_after::time_after;
use crate::{ClientError, ClientOptions};
use quoin_protocol::api::Error;
use quoin_transport::sync::lock;
use quoin_transport::{Connector, split_endpoints, with_default_scheme};

/// The time between two searches for the leader if there is no election. It is long, because each
/// search can return a client to a leader that it has left for lack of replies.
const SEARCH_INTERVAL: Duration = Duration::from_secs(600);

/// The longest time for which new writes wait for a change to the leader. They wait for the replies
/// to earlier writes, which usually takes milliseconds.
const WRITE_PAUSE_MAX: Duration = Duration::from_millis(500);

/// The time until the next search if a change to the leader failed, usually because an earlier write
/// took too long. New writes may have to wait in vain again, so this is not often.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The connections of a client and its clones. `S` contains a [`Slot`] and the means to wait for
/// it.
#[derive(Debug)]
pub struct Pool<S> {
    pub addresses: Arc<[Arc<str>]>,
    pub options: ClientOptions,
    pub connector: Connector,
    /// `None` if the client never logs in.
    pub account: Option<Arc<Account>>,
    slots: Vec<Arc<S>>,
    /// As many for lists, because all later replies of a connection wait until a long one has arrived.
    list_slots: Vec<Arc<S>>,
    /// One for renewals, which must not wait behind pipelines and large writes.
    pub renewal_slot: Arc<S>,
    /// One for the waits for claims, which would take up the places of other requests in flight.
    pub wait_slot: Arc<S>,
    next: AtomicUsize,
}

impl<S: From<Dialer>> Pool<S> {
    pub fn new<E: AsRef<str>>(
        endpoints: impl IntoIterator<Item = E>,
        options: ClientOptions,
        connector: Connector,
        account: Option<Arc<Account>>,
    ) -> Pool<S> {
        let lists: Vec<E> = endpoints.into_iter().collect();
        let endpoints = lists.iter().flat_map(|list| split_endpoints(list.as_ref()));
        let address = |at| Arc::from(with_default_scheme(at, connector.has_tls()));
        let addresses: Arc<[Arc<str>]> = endpoints.map(address).collect();
        let slot = |_| Arc::new(S::from(Dialer::new(&addresses)));
        Pool {
            slots: (0..options.connections.max(1)).map(slot).collect(),
            list_slots: (0..options.connections.max(1)).map(slot).collect(),
            renewal_slot: slot(0),
            wait_slot: slot(0),
            next: AtomicUsize::new(0),
            addresses,
            options,
            connector,
            account,
        }
    }

    /// Returns the slots for lists in turn.
    pub fn next_list_slot(&self) -> &Arc<S> {
        &self.list_slots[self.next.fetch_add(1, Ordering::Relaxed) % self.list_slots.len()]
    }

    /// Returns the slots for all other calls in turn.
    pub fn next_slot(&self) -> &Arc<S> {
        &self.slots[self.next.fetch_add(1, Ordering::Relaxed) % self.slots.len()]
    }

    /// Passes the next of these slots to `use_slot`. The slot keeps its turn if that returns `None`.
    pub fn try_next_slot<'p, T>(
        &'p self,
        use_slot: impl FnOnce(&'p Arc<S>) -> Option<T>,
    ) -> Option<T> {
        let turn = self.next.load(Ordering::Relaxed);
        let used = use_slot(&self.slots[turn % self.slots.len()])?;
        // If threads race, a slot merely gets two turns.
        self.next.store(turn.wrapping_add(1), Ordering::Relaxed);
        Some(used)
    }

    /// Whether a call is a read that may not be repeated. It avoids a server that has refused others for lack of
    /// a leader.
    pub fn has_single_attempt(&self, call: &Call<'_>) -> bool {
        !self.options.retry_reads && !call.is_write()
    }

    /// Whether a call that has been repeated `repetitions` times for lack of a valid token may be sent
    /// again after this error. The connection logs in first.
    pub fn may_log_in(&self, error: &ClientError, repetitions: u32) -> bool {
        let denial = self.account.as_ref().zip(error.auth_error());
        denial.is_some_and(|(account, error)| account.may_repeat(error, repetitions))
    }

    /// Whether a call that failed on its connection may be sent again on another one.
    pub fn may_retry(&self, call: &Call<'_>, error: &ClientError) -> bool {
        match error {
            // The request had no effect, so sending it elsewhere does not repeat it.
            ClientError::NotSent { cause } => cause.needs_another_connection(),
            ClientError::Refused(Error::NoLeader | Error::LeaderChanged) if call.is_write() => true,
            error => {
                let may_repeat = !call.is_write() && self.options.retry_reads;
                may_repeat && error.needs_another_connection()
            }
        }
    }
}

/// A connection in a [`Slot`].
pub trait PooledConnection {
    /// The task or thread that waits for a reply.
    type Waiter: Waiter;

    /// Returns the requests of the connection.
    fn requests(&self) -> &Requests<Self::Waiter>;
}

/// One connection, open or not.
#[derive(Debug)]
pub struct Slot<C> {
    /// Even if it has failed, it keeps the session until the next connection is open.
    current: Option<Arc<C>>,
    /// Earlier connections that may still deliver the results of writes.
    left: Vec<Arc<C>>,
    /// Whether the failure of `current` was reported to the dialer.
    is_failure_recorded: bool,
    pub dialer: Dialer,
    /// Whether a request, and whether a write, has waited for the next connection.
    needs_login: bool,
    needs_session: bool,
    /// The time and the error of the last failed attempt, if further ones were pointless then.
    rejection: Option<(Instant, ClientError)>,
    /// The newest Raft term that the servers have reported.
    term: u64,
    /// When to search for the leader; `None` before the first reply.
    search_at: Option<Instant>,
    /// Exists while a search runs, so that there is only one at a time.
    search: Weak<()>,
    /// Until this time, new writes wait for the change to the leader.
    writes_resume_at: Option<Instant>,
}

/// The next step of a call that needs a connection.
#[derive(Debug)]
pub enum Step<C> {
    /// Use this connection.
    Use(Arc<C>),
    /// Use this connection, and search for the leader in the background, because this server may
    /// not be the leader. No other search begins until the `Arc<()>` is dropped.
    UseAndSearch(Arc<C>, Arc<()>),
    /// Wait until this time, or until an attempt to connect has ended, or the client has changed to the
    /// leader. Then call [`Slot::check_rejection`].
    WaitUntil(Instant),
    /// Make this attempt in the background, which passes its result to [`Slot::record_attempt`]. Meanwhile
    /// wait as for [`Step::WaitUntil`].
    Connect(Dial, Instant),
}

impl<C: PooledConnection> Slot<C> {
    pub fn new(dialer: Dialer) -> Slot<C> {
        Slot {
            current: None,
            left: Vec::new(),
            is_failure_recorded: false,
            dialer,
            needs_login: false,
            needs_session: false,
            rejection: None,
            term: 0,
            search_at: None,
            search: Weak::new(),
            writes_resume_at: None,
        }
    }

    /// Returns the connection if all that [`Slot::next_step`] would do is to use it.
    pub fn usable(&self, refused: bool, now: Instant) -> Option<Arc<C>> {
        let connection = self.current.as_ref()?;
        let requests = connection.requests();
        let is_usable = self.left.is_empty()
            && self.writes_resume_at.is_none_or(|at| now >= at)
            && requests.term() <= self.term
            && self.search_at.is_none_or(|at| now < at)
            && requests.failure(refused, now).is_none();
        is_usable.then(|| Arc::clone(connection))
    }

    /// Returns the next step of a call, or an error that says why there is no connection by the
    /// deadline. A call that a server has already `refused` does not use a server that is cut off
    /// from the leader. Other calls use such a server until another connection is open.
    pub fn next_step(
        &mut self,
        call: Option<&Call<'_>>,
        refused: bool,
        deadline: Instant,
        now: Instant,
        options: &ClientOptions,
    ) -> Result<Step<C>, ClientError> {
        self.close_unneeded(now);
        if let Some(connection) = &self.current {
            let requests = connection.requests();
            let Some(failure) = requests.failure(refused, now) else {
                if let Some(resume_at) = self.writes_resume_at
                    && now < resume_at
                    && call.is_some_and(Call::is_write)
                {
                    return if now < deadline {
                        Ok(Step::WaitUntil(resume_at.min(deadline)))
                    } else {
                        Err(ClientError::Deadline.at(&requests.address).not_sent())
                    };
                }
                let connection = Arc::clone(connection);
                let term = requests.term();
                return Ok(match self.begin_search(term, now, options) {
                    Some(search) => Step::UseAndSearch(connection, search),
                    None => Step::Use(connection),
                });
            };
            if !std::mem::replace(&mut self.is_failure_recorded, true) {
                let Failure { error, served } = &failure;
                self.dialer.record_disconnect(*served, error, now, options);
            }
        }
        self.needs_login |= call.is_some_and(|it| it.request().is_some());
        self.needs_session |= call.is_some_and(Call::is_write);
        let dialer = &mut self.dialer;
        let due_at = dialer.due_at(Some(deadline), now, options);
        if now >= deadline || due_at >= deadline && !dialer.is_dialling() {
            return Err(dialer.error(now).not_sent());
        }
        if now < due_at {
            return Ok(Step::WaitUntil(due_at.min(deadline)));
        }
        let dial = dialer.begin_attempt(now, options);
        let dial = dial.map_err(ClientError::not_sent)?;
        let due_at = dialer.due_at(Some(deadline), now, options);
        Ok(Step::Connect(dial, due_at.min(deadline)))
    }

    /// Returns an error if an attempt has shown, while a call waited `since` this time, that no server
    /// will accept the client. A later call tries again.
    pub fn check_rejection(&self, since: Instant) -> Result<(), ClientError> {
        match &self.rejection {
            Some((at, error)) if *at >= since => Err(error.clone().not_sent()),
            _ => Ok(()),
        }
    }

    /// Closes the earlier connections on which no caller waits any more.
    pub fn close_unneeded(&mut self, now: Instant) {
        self.left.retain(|it| it.requests().has_late_replies(now));
    }

    /// Returns the server to which the slot has a working connection.
    pub fn server(&self, now: Instant) -> Option<Arc<str>> {
        let requests = self.current.as_ref()?.requests();
        match requests.failure(false, now) {
            None => Some(Arc::clone(&requests.address)),
            Some(_) => None,
        }
    }

    /// Makes the slot try this server next, unless it has ever had a connection.
    pub fn begin_with(&mut self, address: &Arc<str>) {
        if self.current.is_none() {
            self.dialer.prefer(address);
        }
    }

    /// Makes the slot try this server next, unless it has a connection to it.
    pub fn turn_to(&mut self, address: &Arc<str>) {
        self.dialer.insist_on(address);
        if let Some(current) = &self.current
            && current.requests().address != *address
        {
            current.requests().retire();
        }
    }

    /// Begins to search for the leader if it is time for that: once some time after each election,
    /// and then after each [`SEARCH_INTERVAL`], because a client can lose its connection to the
    /// leader without an election. The result must exist until the search ends.
    fn begin_search(
        &mut self,
        term: u64,
        now: Instant,
        options: &ClientOptions,
    ) -> Option<Arc<()>> {
        if term > self.term {
            self.term = term;
            // A random time, so that not all clients change to the new leader at the same moment.
            self.search_at = Some(time_after(now, options.backoff(u32::MAX)));
        }
        if self.search_at.is_none_or(|at| now < at) || self.search.strong_count() > 0 {
            return None;
        }
        self.search_at = Some(time_after(now, SEARCH_INTERVAL));
        let search = Arc::new(());
        self.search = Arc::downgrade(&search);
        Some(search)
    }

    /// Makes new writes wait until [`Slot::change_to`] is called, or until the returned time. Writes
    /// on different connections have no order, so all earlier ones must have their replies before
    /// the first one is sent to the leader.
    pub fn pause_writes(&mut self, now: Instant) -> Instant {
        let resume_at = now + WRITE_PAUSE_MAX;
        self.writes_resume_at = Some(resume_at);
        resume_at
    }

    /// Ends the pause of the writes, and makes new requests use the connection to the leader, if
    /// [`Requests::retire_for`] allows it. Requests in flight on the current connection keep waiting
    /// for their replies there.
    pub fn change_to(&mut self, leader: &Arc<C>, now: Instant) {
        self.writes_resume_at = None;
        if let Some(current) = &self.current
            && !self.dialer.is_dialling()
            && current.requests().retire_for(leader.requests())
        {
            self.replace(Arc::clone(leader), now);
        } else {
            let retry_at = time_after(now, RETRY_INTERVAL);
            self.search_at = self.search_at.map(|at| at.min(retry_at));
        }
    }

    fn replace(&mut self, connection: Arc<C>, now: Instant) {
        if let Some(earlier) = self.current.take() {
            connection.requests().take_over(earlier.requests(), now);
            self.left.push(earlier);
            self.close_unneeded(now);
        }
        self.current = Some(connection);
        self.is_failure_recorded = false;
    }

    /// Records the result of [`Step::Connect`]. Returns the connection if the slot now uses it; flush it.
    ///
    /// The connection logs in and attaches the session at once if calls have needed that, because these calls
    /// may have given up, and the next ones may have just as little time.
    pub fn record_attempt(
        &mut self,
        dial: &Dial,
        opened: Result<C, ClientError>,
        now: Instant,
        options: &ClientOptions,
    ) -> Option<Arc<C>> {
        match self.dialer.record_attempt(dial, opened, now, options)? {
            Ok(connection) => {
                let connection = Arc::new(connection);
                self.replace(Arc::clone(&connection), now);
                let needs_session = std::mem::take(&mut self.needs_session);
                if std::mem::take(&mut self.needs_login) {
                    lock(&connection.requests().pending).prepare(needs_session, now);
                }
                Some(connection)
            }
            Err(error) => {
                self.rejection = self.dialer.is_hopeless().then_some((now, error));
                None
            }
        }
    }
}
