//! Answers the client's pings, and pings a client that is silent.

use crate::session::Session;

/// The least time for which the reply to a ping waits. The flow-control windows of gRPC clients then hold the output of
/// that time, in which a saturated worker may not read their updates.
const PONG_DELAY_NS: u64 = 20_000_000;

/// When a silent client gets a ping, and how long it then has to send anything.
#[derive(Debug, Clone, Copy)]
pub struct Keepalive {
    interval_ns: u64,
    timeout_ns: u64,
}

impl Keepalive {
    /// As in etcd, there are no pings if either time is 0, and at most one a second.
    pub fn new(interval_ns: u64, timeout_ns: u64) -> Option<Keepalive> {
        (interval_ns > 0 && timeout_ns > 0).then_some(Keepalive {
            interval_ns: interval_ns.max(1_000_000_000),
            timeout_ns,
        })
    }
}

/// The pings of one connection, in both directions.
#[derive(Debug)]
pub struct Pings {
    keepalive: Option<Keepalive>,
    /// The ping whose reply is held back, and until when.
    pong: Option<([u8; 8], u64)>,
    /// When the client was last heard, or was pinged since.
    since_ns: u64,
    is_pinged: bool,
}

impl Pings {
    /// Creates the state of a connection that has just begun.
    pub fn new(keepalive: Option<Keepalive>, now_ns: u64) -> Pings {
        Pings {
            keepalive,
            pong: None,
            since_ns: now_ns,
            is_pinged: false,
        }
    }

    /// Holds back the reply to a ping; docs/internals/decisions/http2.md has the reasons. Only one waits, so a flood
    /// takes no memory here.
    pub fn receive(&mut self, session: &mut Session, payload: [u8; 8], now_ns: u64) {
        let due_ns = now_ns + PONG_DELAY_NS;
        if let Some((earlier, _)) = self.pong.replace((payload, due_ns)) {
            session.send_pong(earlier);
        }
    }

    /// Records that bytes have arrived, or that the server has not read them.
    pub fn hear(&mut self, now_ns: u64) {
        (self.since_ns, self.is_pinged) = (now_ns, false);
    }

    fn silent_until_ns(&self) -> Option<u64> {
        let keepalive = self.keepalive?;
        self.since_ns.checked_add(if self.is_pinged {
            keepalive.timeout_ns
        } else {
            keepalive.interval_ns
        })
    }

    /// Returns when [`Pings::send_due`] has to be called.
    pub fn due_ns(&self) -> Option<u64> {
        let of_pong = self.pong.map(|(_, at_ns)| at_ns);
        of_pong.into_iter().chain(self.silent_until_ns()).min()
    }

    /// Sends what is due. Returns `false` if the client has not answered a ping in time.
    pub fn send_due(&mut self, session: &mut Session, now_ns: u64) -> bool {
        if session.has_ended() {
            // The caller closes the sending half of its socket.
            (self.pong, self.keepalive) = (None, None);
        }
        if let Some((payload, _)) = self.pong.take_if(|(_, at_ns)| *at_ns <= now_ns) {
            session.send_pong(payload);
        }
        if self.silent_until_ns().is_none_or(|at_ns| now_ns < at_ns) {
            return true;
        }
        session.send_ping([0; 8]);
        self.since_ns = now_ns;
        !std::mem::replace(&mut self.is_pinged, true)
    }
}
