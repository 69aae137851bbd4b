//! Computes the handshakes of clients on threads of their own, and bounds their number. A signature
//! takes up to a millisecond, and the worker of a connection may also run Raft.

use crate::runtime::async_io::oneshot;
use crate::runtime::machine::cores::ThreadRole;
use crate::runtime::machine::pool::Pool;
use crate::runtime::machine::{memory, os};
use crate::runtime::tls::{Admission, Alpn, Closer, Credentials, HelloFilter, TlsContext};
use quoin_data::start_error::StartError;
use quoin_state::limits;
use quoin_transport::sync::lock;
use rustls::{Error, ServerConnection};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// What the listeners with TLS share.
#[derive(Debug)]
pub struct TlsAcceptor {
    context: Arc<TlsContext>,
    steps: Arc<Pool<Arc<TlsContext>>>,
    /// The number of the next handshake, and the unfinished ones by their numbers.
    unfinished: Mutex<(u64, BTreeMap<u64, Arc<Closer>>)>,
}

/// An unfinished handshake.
pub struct Handshake {
    pub connection: ServerConnection,
    pub hello: HelloFilter,
    credentials: Arc<Credentials>,
    closer: Arc<Closer>,
}

/// The result of a step.
pub struct Stepped {
    pub handshake: Box<Handshake>,
    /// The bytes for the client, also after an error.
    pub output: Vec<u8>,
    /// The admission, once the handshake is complete.
    pub result: Result<Option<Arc<Admission>>, Error>,
}

/// Counts as an unfinished handshake until it is dropped.
pub struct HandshakePermit<'a>(&'a TlsAcceptor, u64);

impl TlsAcceptor {
    /// Starts this many threads.
    pub fn start(context: Arc<TlsContext>, threads: usize) -> Result<TlsAcceptor, StartError> {
        let own = Arc::clone(&context);
        Ok(TlsAcceptor {
            context,
            steps: Pool::start("quoin-tls", ThreadRole::Helper, threads, move || {
                os::prefer_short_slices(limits::SLICE_NS);
                Arc::clone(&own)
            })?,
            unfinished: Mutex::default(),
        })
    }

    /// Begins a handshake. If there are too many, the oldest one ends, so that slow clients cannot
    /// keep others out.
    pub fn begin(
        &self,
        alpn: Alpn,
        closer: &Arc<Closer>,
    ) -> Result<(Box<Handshake>, HandshakePermit<'_>), Error> {
        let credentials = self.context.credentials();
        let handshake = Box::new(Handshake {
            connection: credentials.accept(alpn)?,
            hello: HelloFilter::default(),
            credentials,
            closer: Arc::clone(closer),
        });
        let (next, unfinished) = &mut *lock(&self.unfinished);
        if unfinished.len() >= memory::plan(1).front.scale_late(limits::HANDSHAKES_MAX)
            && let Some((_, oldest)) = unfinished.pop_first()
        {
            oldest.close();
        }
        *next += 1;
        unfinished.insert(*next, Arc::clone(closer));
        Ok((handshake, HandshakePermit(self, *next)))
    }

    /// Processes bytes of the client; `None` if the threads have too much to do.
    pub async fn step(&self, handshake: Box<Handshake>, input: Vec<u8>) -> Option<Stepped> {
        // Each handshake has one step in the queue at most, but so may those that have just ended.
        if self.steps.waiting() >= 2 * limits::HANDSHAKES_MAX {
            return None;
        }
        let (reply, stepped) = oneshot::channel();
        self.steps.run(move |context| {
            if !reply.is_closed() {
                // This fails if the connection has ended meanwhile.
                let _ = reply.send(run_step(context, handshake, &input));
            }
        });
        stepped.await.ok()
    }
}

impl HandshakePermit<'_> {
    /// Ends the handshake; returns `false` if it has had to yield to a newer one.
    pub fn finish(self) -> bool {
        lock(&self.0.unfinished).1.remove(&self.1).is_some()
    }
}

impl Drop for HandshakePermit<'_> {
    fn drop(&mut self) {
        lock(&self.0.unfinished).1.remove(&self.1);
    }
}

fn run_step(context: &TlsContext, mut handshake: Box<Handshake>, input: &[u8]) -> Stepped {
    let result = advance(context, &mut handshake, input);
    let mut output = Vec::new();
    while handshake.connection.wants_write() {
        let written = handshake.connection.write_tls(&mut output);
        written.expect("a vector accepts everything");
    }
    Stepped {
        handshake,
        output,
        result,
    }
}

fn advance(
    context: &TlsContext,
    handshake: &mut Handshake,
    input: &[u8],
) -> Result<Option<Arc<Admission>>, Error> {
    let connection = &mut handshake.connection;
    let mut input = &handshake.hello.pass(connection, input)[..];
    while !input.is_empty() {
        match connection.read_tls(&mut input) {
            // Whatever follows the client's notice that it closes is ignored.
            Ok(0) => break,
            Ok(_) => connection.process_new_packets()?,
            Err(error) => return Err(Error::General(error.to_string())),
        };
    }
    if connection.is_handshaking() {
        return Ok(None);
    }
    let closer = Arc::clone(&handshake.closer);
    let admitted = context.admit(connection, None, &handshake.credentials, closer);
    admitted.map(Some)
}
