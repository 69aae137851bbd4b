//! The methods that both clients offer. A new call of the client library belongs here.

/// Converts a body to the content of the given variant; `None` for other variants.
macro_rules! content {
    ($variant:path) => {
        |body| match body {
            $variant(content) => Some(content),
            _ => None,
        }
    };
}
pub(crate) use content;

/// Defines the methods of a client, `async` or not; each `$field` begins with its default.
/// The client has a `pool`, a `deadline` and `send(call)`. The pool's `connection(&call, refused, deadline)`
/// returns a connection (see `Slot::next_step`), and the connection's `call(&call, deadline)` returns the
/// reply. `Connection::open` opens a connection.
macro_rules! client_methods {
    ($Client:ident, $WatchStream:ident, [$($async:tt)?] [$($await:tt)*] $(, $field:ident)*) => {
        /// Creates a client of the servers at `endpoints` (`host:port`, `http://host:port` or
        /// `unix://path`), which are tried in turn. An item may be a list with commas, such as the
        /// value of an environment variable. Does not connect yet.
        pub fn new<E: AsRef<str>>(
            endpoints: impl IntoIterator<Item = E>,
            options: ClientOptions,
        ) -> $Client {
            $Client::with_security(endpoints, options, &Security::default())
        }

        /// Like [`Self::new`], with TLS, a user, or both. With TLS, endpoints may also begin with
        /// `https://` or `unixs://`, and only `http://` and `unix://` are without it.
        pub fn with_security<E: AsRef<str>>(
            endpoints: impl IntoIterator<Item = E>,
            options: ClientOptions,
            security: &Security,
        ) -> $Client {
            let account = security.account();
            $Client {
                deadline: options.deadline,
                requires_leader: false,
                pool: Arc::new(Pool::new(endpoints, options, security.into(), account)),
                $($field: Default::default(),)*
            }
        }

        /// Returns a watch stream to the same servers, on a connection of its own. Does not connect
        /// yet.
        pub fn watch_stream(&self) -> $WatchStream {
            let pool = &self.pool;
            let (options, connector) = (pool.options.clone(), pool.connector.clone());
            $WatchStream::new(&pool.addresses, options, connector, pool.account.clone())
        }

        /// Returns a client that shares these connections but has another deadline for each
        /// request.
        pub fn with_deadline(&self, deadline: Duration) -> $Client {
            $Client {
                deadline,
                ..self.clone()
            }
        }

        /// Returns a client that shares these connections, and whose requests require a leader, as
        /// with etcd's `WithRequireLeader`. A server that has had no leader for an election timeout
        /// refuses them at once, even serializable reads, and the client tries the other servers
        /// until its deadline.
        ///
        /// This has no effect on `ping` and `status`. Watches always require a leader.
        pub fn with_required_leader(&self) -> $Client {
            $Client {
                requires_leader: true,
                ..self.clone()
            }
        }

        fn call_for<'a>(&self, request: &'a api::Request<'a>) -> Call<'a> {
            if self.requires_leader {
                Call::RequiringLeader(request)
            } else {
                Call::Request(request)
            }
        }

        /// Makes a call, through failures and logins, until it has a result. It continues the `first` attempt, if
        /// there is one. It sets `was_queued` when a connection has taken the call.
        $($async)? fn complete(
            &self,
            call: Call<'_>,
            first: Option<(&Arc<SharedSlot>, Result<Sent, ClientError>)>,
            deadline: Instant,
            was_queued: Option<&AtomicBool>,
        ) -> Result<ClientResponse<ResponseBody>, ClientError> {
            let response = self.send_until(call, first, deadline, was_queued)$($await)*?;
            self.confirm_grant(call, response, deadline)$($await)*
        }

        /// Returns the response to a call. If it names a lease that may have expired while the reply
        /// was missing, renews that, or else grants another one.
        $($async)? fn confirm_grant(
            &self,
            call: Call<'_>,
            mut response: ClientResponse<ResponseBody>,
            deadline: Instant,
        ) -> Result<ClientResponse<ResponseBody>, ClientError> {
            while let ResponseBody::LateGrant(granted) = response.body {
                let renewal = api::LeaseKeepAliveRequest { id: granted.id };
                let renewal = api::Request::LeaseKeepAlive(renewal);
                let renewal = self.call_for(&renewal);
                let renewed = self.send_until(renewal, None, deadline, None)$($await)*;
                match renewed.map_err(ClientError::unknown)?.body {
                    ResponseBody::Response(api::Response::LeaseKeepAlive(it)) if it.ttl > 0 => {
                        response.body = ResponseBody::Response(api::Response::LeaseGrant(granted));
                    }
                    _ => response = self.send_until(call, None, deadline, None)$($await)*?,
                }
            }
            Ok(response)
        }

        /// Returns the slot for renewals or for waits. Its first connection goes to a server that is known to work,
        /// because during a search a lease could expire, or an item could wait.
        fn side_slot<'s>(&self, slot: &'s Arc<SharedSlot>) -> &'s Arc<SharedSlot> {
            let server = lock(&self.pool.next_slot().slot).server(Instant::now());
            if let Some(server) = server {
                lock(&slot.slot).begin_with(&server);
            }
            slot
        }

        /// Returns the slot whose connection a call uses.
        $($async)? fn slot_for(
            &self,
            call: &Call<'_>,
            deadline: Instant,
        ) -> Result<&Arc<SharedSlot>, ClientError> {
            match call.request() {
                Some(api::Request::LeaseKeepAlive(_)) => {
                    return Ok(self.side_slot(&self.pool.renewal_slot));
                }
                Some(api::Request::ClaimWait(_)) => {
                    return Ok(self.side_slot(&self.pool.wait_slot));
                }
                _ => {}
            }
            if !call.lists(|_| true) {
                return Ok(self.pool.next_slot());
            }
            let list_slot = self.pool.next_list_slot();
            if call.lists(|range| !range.serializable) {
                return Ok(list_slot);
            }
            // On another member, a serializable read could miss the client's own writes.
            let write_slot = self.pool.next_slot();
            let Some(server) = lock(&write_slot.slot).server(Instant::now()) else {
                return Ok(list_slot);
            };
            lock(&list_slot.slot).turn_to(&server);
            let connection = self.connection(list_slot, call, false, deadline)$($await)*?;
            if connection.requests().address != server {
                return Ok(write_slot);
            }
            Ok(list_slot)
        }

        $($async)? fn send_until(
            &self,
            call: Call<'_>,
            mut first: Option<(&Arc<SharedSlot>, Result<Sent, ClientError>)>,
            deadline: Instant,
            was_queued: Option<&AtomicBool>,
        ) -> Result<ClientResponse<ResponseBody>, ClientError> {
            // A server without a leader would let a wait pass in vain.
            let mut refused = call.claim_wait().is_some() || self.pool.has_single_attempt(&call);
            let mut logins = 0;
            loop {
                let (slot, queued) = if let Some(first) = first.take() {
                    first
                } else {
                    let slot = self.slot_for(&call, deadline)$($await)*?;
                    let connection = self.connection(slot, &call, refused, deadline)$($await)*?;
                    (slot, self.queue(slot, connection, &call, deadline)$($await)*)
                };
                let result = match queued {
                    Ok(sent) => {
                        if let Some(was_queued) = was_queued {
                            was_queued.store(true, Ordering::Relaxed);
                        }
                        let since = sent.request.queued_at;
                        self.wait(slot, sent, since, self.pool.options.retry_reads)$($await)*
                    }
                    Err(error) => Err(error),
                };
                match result {
                    Err(error)
                        if self.pool.may_retry(&call, &error) && Instant::now() < deadline =>
                    {
                        refused = true;
                    }
                    Err(error)
                        if self.pool.may_log_in(&error, logins) && Instant::now() < deadline =>
                    {
                        logins += 1;
                    }
                    result => return result,
                }
            }
        }

        /// Returns a connection for a call that appears to work, and opens one if necessary. For
        /// `refused` see [`Slot::next_step`].
        $($async)? fn connection(
            &self,
            slot: &Arc<SharedSlot>,
            call: &Call<'_>,
            refused: bool,
            deadline: Instant,
        ) -> Result<Arc<Connection>, ClientError> {
            loop {
                let step = self.pool.step(slot, Some(call), refused, deadline)$($await)*?;
                if let Some(connection) = step {
                    return Ok(connection);
                }
            }
        }

        /// Waits for the result of a request. No task or thread watches over the connections, so the calls
        /// that wait do, first a tick after `since`. A read that `may_repeat` fails when a silent server has
        /// been replaced. So does every wait for a claim, which also leaves a server without a leader.
        $($async)? fn wait(
            &self,
            slot: &Arc<SharedSlot>,
            mut sent: Sent,
            mut since: Instant,
            may_repeat: bool,
        ) -> Result<ClientResponse<ResponseBody>, ClientError> {
            let (request, has_choice) = (sent.request, self.pool.addresses.len() > 1);
            let (mut is_late, mut tick) = (false, TICK);
            loop {
                let limit = request.deadline.min(since + tick);
                if let Some(result) = sent.result_by(limit)$($await)* {
                    if is_late {
                        lock(&slot.slot).close_unneeded(Instant::now());
                    }
                    return result.map(|response| response.after_wait_since(request.queued_at));
                }
                is_late = true;
                let is_silent = sent.connection.check_server(request.queued_at, has_choice);
                let mut cause = ClientError::Deadline;
                let may_move = sent.connection.requests().may_move(&request);
                let must_leave = if request.is_wait {
                    let must_leave = is_silent || sent.connection.requests().lacks_leader();
                    // Thousands of consumers may wait for long, so they wake only for the pings.
                    tick = if must_leave { TICK } else { PROBE_INTERVAL };
                    must_leave
                } else {
                    is_silent && may_repeat && !request.write
                };
                if may_move || must_leave {
                    let needs_leader = request.write || request.is_wait;
                    match self.pool.step(slot, None, needs_leader, request.deadline)$($await)* {
                        Ok(Some(current)) if request.write => {
                            current.check_server(request.queued_at, has_choice);
                            if sent.connection.requests().may_move(&request) {
                                sent.connection = current;
                            }
                        }
                        Ok(Some(_)) if is_silent => {
                            return Err(sent.give_up(ClientError::io(io::ErrorKind::TimedOut)));
                        }
                        Ok(Some(_)) => {
                            return Err(sent.give_up(ClientError::Refused(api::Error::NoLeader)));
                        }
                        Err(error) if request.write => cause = error,
                        Ok(None) | Err(_) => {}
                    }
                }
                if limit == request.deadline {
                    lock(&slot.slot).close_unneeded(Instant::now());
                    return Err(sent.time_out(cause));
                }
                since = Instant::now();
            }
        }

        /// Searches for the leader, unless `connection` is to it, and changes to it. New writes wait
        /// meanwhile for the replies to those in flight on `connection`. `_search` exists until the
        /// end, so that no other search begins.
        $($async)? fn search_leader(
            pool: Arc<Pool<SharedSlot>>,
            slot: Arc<SharedSlot>,
            connection: Arc<Connection>,
            _search: Arc<()>,
        ) {
            let limit = || time_after(Instant::now(), pool.options.connect_timeout);
            if Self::leads(&connection, limit())$($await)* {
                return;
            }
            for _ in 0..pool.addresses.len() {
                let Ok(address) = lock(&slot.slot).dialer.next_address() else {
                    return;
                };
                let opened = Connection::open(&address, &pool, limit())$($await)*;
                if let Ok(leader) = opened.map(Arc::new)
                    && Self::leads(&leader, limit())$($await)*
                {
                    let resume_at = lock(&slot.slot).pause_writes(Instant::now());
                    connection.wait_for_writes(resume_at)$($await)*;
                    slot.change_to(&leader);
                    return;
                }
            }
        }

        /// Returns whether a server answers that it is the leader.
        $($async)? fn leads(connection: &Arc<Connection>, deadline: Instant) -> bool {
            let response = Arc::clone(connection).call(&Call::Leader, deadline)$($await)*;
            response.is_ok_and(|response| {
                let member_id = response.header.member_id;
                matches!(response.body, ResponseBody::Leader(leader) if leader == member_id)
            })
        }

        /// Sends any request. A bound that cancels it is no error here, but the response
        /// [`OutOfBounds`](api::Response::OutOfBounds).
        pub $($async)? fn request(
            &self,
            request: &api::Request<'_>,
        ) -> Result<ClientResponse<api::Response>, ClientError> {
            let response = self.send(self.call_for(request))$($await)*?;
            response.convert(content!(ResponseBody::Response))
        }

        /// Reads keys. The response is a single message; for large ranges see [`RangePages`].
        pub $($async)? fn range(
            &self,
            range: api::RangeRequest<'_>,
        ) -> Result<ClientResponse<api::RangeResponse>, ClientError> {
            let response = self.request(&api::Request::Range(range))$($await)*?;
            response.convert(content!(api::Response::Range))
        }

        /// Reads the next page of a range; `None` after the last one. After an error, another call
        /// requests the same page again.
        pub $($async)? fn next_page(
            &self,
            pages: &mut RangePages<'_>,
        ) -> Result<Option<ClientResponse<api::RangeResponse>>, ClientError> {
            let Some(request) = pages.next_request() else {
                return Ok(None);
            };
            let page = self.range(request)$($await)*?;
            pages.record(&page);
            Ok(Some(page))
        }

        /// Reads one key, linearizably; `None` if it does not exist.
        pub $($async)? fn get(
            &self,
            key: impl AsRef<[u8]>,
        ) -> Result<ClientResponse<Option<api::OwnedKeyValue>>, ClientError> {
            let request = api::Request::Range(api::RangeRequest::new(key.as_ref(), b""));
            let response = self.send(self.call_for(&request))$($await)*?;
            response.convert(|body| match body {
                ResponseBody::Response(api::Response::Range(mut range)) => Some(range.kvs.pop()),
                _ => None,
            })
        }

        /// Reads all keys that begin with `prefix`, linearizably and ordered by key. The response is a
        /// single message; for many keys see [`RangePages`].
        pub $($async)? fn get_prefix(
            &self,
            prefix: impl AsRef<[u8]>,
        ) -> Result<ClientResponse<Vec<api::OwnedKeyValue>>, ClientError> {
            let prefix = crate::Prefix::new(prefix);
            let response = self.range(prefix.range_request())$($await)*?;
            response.convert(|range| Some(range.kvs))
        }

        /// Writes one key.
        pub $($async)? fn put(
            &self,
            key: impl AsRef<[u8]>,
            value: impl AsRef<[u8]>,
        ) -> Result<ClientResponse<api::PutResponse>, ClientError> {
            let request = api::Request::Put(api::PutRequest::new(key.as_ref(), value.as_ref()));
            let response = self.send(self.call_for(&request))$($await)*?;
            response.convert(|body| match body {
                ResponseBody::Response(api::Response::Put(put)) => Some(put),
                _ => None,
            })
        }

        /// Writes one key, which is deleted when the lease ends.
        pub $($async)? fn put_with_lease(
            &self,
            key: impl AsRef<[u8]>,
            value: impl AsRef<[u8]>,
            lease: i64,
        ) -> Result<ClientResponse<api::PutResponse>, ClientError> {
            let put = api::PutRequest {
                lease,
                ..api::PutRequest::new(key.as_ref(), value.as_ref())
            };
            self.put_with(put)$($await)*
        }

        /// Writes one key, with options.
        pub $($async)? fn put_with(
            &self,
            put: api::PutRequest<'_>,
        ) -> Result<ClientResponse<api::PutResponse>, ClientError> {
            let response = self.request(&api::Request::Put(put))$($await)*?;
            response.convert(content!(api::Response::Put))
        }

        /// Deletes one key.
        pub $($async)? fn delete(
            &self,
            key: impl AsRef<[u8]>,
        ) -> Result<ClientResponse<api::DeleteRangeResponse>, ClientError> {
            let delete = api::DeleteRangeRequest::new(key.as_ref(), b"");
            self.delete_range(delete)$($await)*
        }

        /// Deletes all keys that begin with `prefix`. With an empty prefix, it deletes every key.
        pub $($async)? fn delete_prefix(
            &self,
            prefix: impl AsRef<[u8]>,
        ) -> Result<ClientResponse<api::DeleteRangeResponse>, ClientError> {
            let prefix = crate::Prefix::new(prefix);
            self.delete_range(prefix.delete_request())$($await)*
        }

        /// Deletes a key or an interval of keys.
        pub $($async)? fn delete_range(
            &self,
            delete: api::DeleteRangeRequest<'_>,
        ) -> Result<ClientResponse<api::DeleteRangeResponse>, ClientError> {
            let response = self.request(&api::Request::DeleteRange(delete))$($await)*?;
            response.convert(content!(api::Response::DeleteRange))
        }

        /// Adds to the decimal 64-bit integer that a key holds, and returns the sum. A missing key counts as 0.
        pub $($async)? fn add(
            &self,
            key: impl AsRef<[u8]>,
            delta: i64,
        ) -> Result<ClientResponse<i64>, ClientError> {
            self.add_with(api::AddRequest::new(key.as_ref(), delta))$($await)*
        }

        /// Like [`Self::add`], with options. If the sum would pass a bound, the error is
        /// [`ClientError::OutOfBounds`].
        pub $($async)? fn add_with(
            &self,
            add: api::AddRequest<'_>,
        ) -> Result<ClientResponse<i64>, ClientError> {
            let response = self.request(&api::Request::Add(add))$($await)*?;
            let added = response.within_bounds()?.convert(content!(api::Response::Add))?;
            added.convert(|added| Some(added.sum))
        }

        /// Puts a value at a new key, and returns that key: `prefix`, followed by the revision of this write in
        /// 16 hexadecimal digits.
        pub $($async)? fn append(
            &self,
            prefix: impl AsRef<[u8]>,
            value: impl AsRef<[u8]>,
        ) -> Result<ClientResponse<Vec<u8>>, ClientError> {
            self.append_with(api::AppendRequest::new(prefix.as_ref(), value.as_ref()))$($await)*
        }

        /// Like [`Self::append`], with options.
        pub $($async)? fn append_with(
            &self,
            append: api::AppendRequest<'_>,
        ) -> Result<ClientResponse<Vec<u8>>, ClientError> {
            let response = self.request(&api::Request::Append(append))$($await)*?;
            let appended = response.convert(content!(api::Response::Append))?;
            appended.convert(|appended| Some(appended.key))
        }

        /// Deletes or marks the first items that have no mark, and returns them; there may be none.
        /// [`Queue`](crate::recipes::Queue) is built on this, and also handles unknown outcomes.
        pub $($async)? fn claim(
            &self,
            claim: api::ClaimRequest<'_>,
        ) -> Result<ClientResponse<Vec<api::OwnedKeyValue>>, ClientError> {
            let response = self.request(&api::Request::Claim(claim))$($await)*?;
            let claimed = response.convert(content!(api::Response::Claim))?;
            claimed.convert(|claimed| Some(claimed.kvs))
        }

        /// Waits until a claim could succeed, and returns true; or false if the wait has ended before that.
        /// This is a read, so another client may claim the item first.
        ///
        /// The wait delays no other call, and fails over like one. The client's deadline counts only from the
        /// end of the wait, and is at least a second here. Beyond
        /// [`in_flight_max`](crate::ClientOptions::in_flight_max) waits, a further one needs another to end before
        /// that deadline, or fails with [`ClientError::NotSent`].
        pub $($async)? fn claim_wait(
            &self,
            wait: api::ClaimWaitRequest<'_>,
        ) -> Result<ClientResponse<bool>, ClientError> {
            let response = self.request(&api::Request::ClaimWait(wait))$($await)*?;
            let ended = response.convert(content!(api::Response::ClaimWait))?;
            ended.convert(|ended| Some(ended.ready))
        }

        /// Runs a transaction, and returns the outputs of the branch that has run. [`crate::txn`] has an
        /// example. If the bound of an add cancels it, the error is [`ClientError::OutOfBounds`].
        pub $($async)? fn commit<S: crate::txn::Operation, F: crate::txn::Operation>(
            &self,
            txn: &crate::txn::Txn<S, F>,
        ) -> Result<ClientResponse<crate::txn::TxnOutcome<S::Output, F::Output>>, ClientError> {
            let response = self.txn(txn.to_request())$($await)*?;
            response.convert(|body| txn.outcome_of(body))
        }

        /// Like [`Self::commit`], with the untyped request and response of the API.
        pub $($async)? fn txn(
            &self,
            txn: api::TxnRequest<'_>,
        ) -> Result<ClientResponse<api::TxnResponse>, ClientError> {
            let response = self.request(&api::Request::Txn(txn))$($await)*?;
            response.within_bounds()?.convert(content!(api::Response::Txn))
        }

        /// Discards the history before a revision.
        pub $($async)? fn compact(
            &self,
            compact: api::CompactRequest,
        ) -> Result<api::Header, ClientError> {
            let response = self.request(&api::Request::Compact(compact))$($await)*?;
            match response.body {
                api::Response::Compact => Ok(response.header),
                _ => Err(ClientError::WrongReply),
            }
        }

        /// Grants a lease of `ttl` seconds with an id chosen by the server. The response contains
        /// the granted time, because the server enforces a minimum.
        pub $($async)? fn lease_grant(
            &self,
            ttl: i64,
        ) -> Result<ClientResponse<api::LeaseGrantResponse>, ClientError> {
            self.lease_grant_with(api::LeaseGrantRequest { ttl, id: 0 })$($await)*
        }

        /// Grants a lease, with options.
        pub $($async)? fn lease_grant_with(
            &self,
            grant: api::LeaseGrantRequest,
        ) -> Result<ClientResponse<api::LeaseGrantResponse>, ClientError> {
            let response = self.request(&api::Request::LeaseGrant(grant))$($await)*?;
            response.convert(content!(api::Response::LeaseGrant))
        }

        /// Revokes a lease and deletes every key attached to it.
        pub $($async)? fn lease_revoke(&self, id: i64) -> Result<api::Header, ClientError> {
            let revoke = api::LeaseRevokeRequest { id };
            let response = self.request(&api::Request::LeaseRevoke(revoke))$($await)*?;
            match response.body {
                api::Response::LeaseRevoke => Ok(response.header),
                _ => Err(ClientError::WrongReply),
            }
        }

        /// Renews a lease once. If the lease does not exist, the response's `ttl` is 0.
        pub $($async)? fn lease_keep_alive(
            &self,
            id: i64,
        ) -> Result<ClientResponse<api::LeaseKeepAliveResponse>, ClientError> {
            let renew = api::LeaseKeepAliveRequest { id };
            let response = self.request(&api::Request::LeaseKeepAlive(renew))$($await)*?;
            response.convert(content!(api::Response::LeaseKeepAlive))
        }

        /// Returns the remaining time of a lease and its keys. If the lease does not exist, the
        /// response's `ttl` is -1.
        pub $($async)? fn lease_time_to_live(
            &self,
            ask: api::LeaseTimeToLiveRequest<'_>,
        ) -> Result<ClientResponse<api::LeaseTimeToLiveResponse>, ClientError> {
            let response = self.request(&api::Request::LeaseTimeToLive(ask))$($await)*?;
            response.convert(content!(api::Response::LeaseTimeToLive))
        }

        /// Returns the ids of all leases, the first to expire first.
        pub $($async)? fn leases(&self) -> Result<ClientResponse<Vec<i64>>, ClientError> {
            let response = self.request(&api::Request::Leases)$($await)*?;
            let leases = response.convert(content!(api::Response::Leases))?;
            leases.convert(|leases| Some(leases.ids))
        }

        /// Returns the active alarms.
        pub $($async)? fn alarms(&self) -> Result<ClientResponse<Vec<api::Alarm>>, ClientError> {
            self.alarm(api::AlarmRequest::default())$($await)*
        }

        /// Disarms an alarm; returns whether it was active. For `NoSpace`, first delete keys and
        /// compact: otherwise the next write that adds data raises it again.
        pub $($async)? fn disarm(
            &self,
            alarm: api::Alarm,
        ) -> Result<ClientResponse<bool>, ClientError> {
            let request = api::AlarmRequest {
                action: api::AlarmAction::Deactivate,
                member_id: alarm.member_id,
                alarm: Some(alarm.kind),
            };
            let disarmed = self.alarm(request)$($await)*?;
            disarmed.convert(|alarms| Some(!alarms.is_empty()))
        }

        /// Lists, raises or disarms alarms.
        pub $($async)? fn alarm(
            &self,
            request: api::AlarmRequest,
        ) -> Result<ClientResponse<Vec<api::Alarm>>, ClientError> {
            let response = self.request(&api::Request::Alarm(request))$($await)*?;
            let alarms = response.convert(content!(api::Response::Alarm))?;
            alarms.convert(|response| Some(response.alarms))
        }

        /// Checks that the server responds.
        pub $($async)? fn ping(&self) -> Result<api::Header, ClientError> {
            let response = self.send(Call::Ping)$($await)*?;
            match response.body {
                ResponseBody::Ping => Ok(response.header),
                _ => Err(ClientError::WrongReply),
            }
        }

        /// Returns the server's version and ids.
        pub $($async)? fn status(&self) -> Result<ClientResponse<String>, ClientError> {
            let response = self.send(Call::Status)$($await)*?;
            response.convert(content!(ResponseBody::Status))
        }
    };
}
pub(crate) use client_methods;
