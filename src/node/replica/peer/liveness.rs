//! Decides whether a lane works. TCP cannot tell: a proxy between two members acknowledges bytes that
//! never arrive.
//!
//! The receiving end sends a *receipt* in each interval in which bytes arrive, even if they are only a
//! part of a long message. When receipts cease, as on an idle lane, the sending end asks for one with
//! a *probe*. Each end gives the connection up after a long silence of the other one.
//!
//! The runtime and the simulator own the connections, and report how much time has passed.

/// A lane has a receipt in each election timeout, but in no shorter time than this: TCP needs some
/// tenths of a second to repeat a lost packet.
const RECEIPT_INTERVAL_MS_FLOOR: u64 = 500;
/// And in no longer time than this, so that no proxy takes a connection for idle.
const RECEIPT_INTERVAL_MS_CEILING: u64 = 1_000;
/// A connection between members is given up if it is silent for this many election timeouts.
const SILENT_ELECTION_TIMEOUTS: u64 = 4;

/// The times of a lane, in nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LaneTimes {
    /// The time between two receipts while bytes arrive.
    pub interval_ns: u64,
    /// A connection is given up after a silence of this length.
    pub silence_ns: u64,
}

impl LaneTimes {
    /// Returns the times for an election timeout. The limit on silence is at least `silence_min_ns`.
    pub fn new(election_ns: u64, silence_min_ns: u64) -> LaneTimes {
        let election_ns = election_ns.max(RECEIPT_INTERVAL_MS_FLOOR * 1_000_000);
        LaneTimes {
            interval_ns: election_ns.min(RECEIPT_INTERVAL_MS_CEILING * 1_000_000),
            silence_ns: silence_min_ns.max(SILENT_ELECTION_TIMEOUTS * election_ns),
        }
    }

    /// Returns the times for a connection with a member that has announced this interval. Both ends
    /// use the shorter one, so that neither is silent for too long by the limit of the other.
    pub fn agreed_with(self, interval_ns: u64) -> LaneTimes {
        LaneTimes {
            interval_ns: self.interval_ns.min(interval_ns),
            ..self
        }
    }

    /// Returns how much of the time since the last review counts as silence of the other end. If this
    /// member has stood still, the signs of the other one may be waiting in the socket.
    fn counted_ns(&self, passed_ns: u64) -> u64 {
        passed_ns.min(self.interval_ns / 2)
    }
}

/// What the sending end has to do with its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SenderAction {
    /// Send a probe.
    Probe,
    /// Close the connection, and open another one.
    GiveUp,
}

/// The end of a connection that sends messages and receives receipts.
#[derive(Debug)]
pub struct SendingEnd {
    times: LaneTimes,
    /// The time since the last receipt, and the part of it that counts as silence.
    since_receipt_ns: u64,
    silent_ns: u64,
    has_probed: bool,
}

impl SendingEnd {
    /// Begins to judge a new connection.
    pub fn new(times: LaneTimes) -> SendingEnd {
        SendingEnd {
            times,
            since_receipt_ns: 0,
            silent_ns: 0,
            has_probed: false,
        }
    }

    /// Records a receipt.
    pub fn receipt_arrived(&mut self) {
        *self = SendingEnd::new(self.times);
    }

    /// Records that time has passed.
    pub fn review(&mut self, passed_ns: u64) -> Option<SenderAction> {
        self.since_receipt_ns += passed_ns;
        self.silent_ns += self.times.counted_ns(passed_ns);
        if self.silent_ns >= self.times.silence_ns {
            return Some(SenderAction::GiveUp);
        }
        // A lane with messages has had its receipt by then, and needs no probe.
        let is_receipt_late = self.since_receipt_ns >= self.times.interval_ns * 3 / 2;
        if is_receipt_late && !self.has_probed {
            self.has_probed = true;
            return Some(SenderAction::Probe);
        }
        None
    }
}

/// The end of a connection that receives messages and sends receipts.
///
/// Its first receipt follows only after an interval. So a path that passes the first few bytes of
/// each connection, and then nothing, never seems to work.
#[derive(Debug)]
pub struct ReceivingEnd {
    times: LaneTimes,
    since_receipt_ns: u64,
    silent_ns: u64,
    is_probed: bool,
}

impl ReceivingEnd {
    /// Begins to judge a new connection.
    pub fn new(times: LaneTimes) -> ReceivingEnd {
        ReceivingEnd {
            times,
            since_receipt_ns: 0,
            silent_ns: 0,
            is_probed: false,
        }
    }

    /// Records a probe. A call of [`ReceivingEnd::bytes_arrived`] must follow.
    pub fn probe_arrived(&mut self) {
        self.is_probed = true;
    }

    /// Records that bytes have arrived, or that this end holds them back. Returns whether the caller
    /// has to send a receipt.
    #[must_use]
    pub fn bytes_arrived(&mut self) -> bool {
        self.silent_ns = 0;
        let is_due = self.is_probed || self.since_receipt_ns >= self.times.interval_ns;
        if is_due {
            *self = ReceivingEnd::new(self.times);
        }
        is_due
    }

    /// Records that time has passed.
    pub fn review(&mut self, passed_ns: u64) {
        self.since_receipt_ns += passed_ns;
        self.silent_ns += self.times.counted_ns(passed_ns);
    }

    /// Returns whether the connection has to be given up.
    pub fn is_silent(&self) -> bool {
        self.silent_ns >= self.times.silence_ns
    }
}

/// Whether a lane has had no receipt for long, on any of its connections. A new connection proves
/// nothing, because its introduction is short.
#[derive(Debug)]
pub struct LaneSilence {
    times: LaneTimes,
    silent_ns: u64,
    is_reported: bool,
}

impl LaneSilence {
    /// Begins with a lane that is taken to work.
    pub fn new(times: LaneTimes) -> LaneSilence {
        LaneSilence {
            times,
            silent_ns: 0,
            is_reported: false,
        }
    }

    /// Records a receipt.
    pub fn receipt_arrived(&mut self) {
        self.silent_ns = 0;
    }

    /// Records that time has passed. Returns whether the lane is silent, if that has changed.
    pub fn review(&mut self, passed_ns: u64) -> Option<bool> {
        self.silent_ns += self.times.counted_ns(passed_ns);
        let is_silent = self.silent_ns + self.times.interval_ns >= self.times.silence_ns;
        let has_changed = is_silent != self.is_reported;
        self.is_reported = is_silent;
        has_changed.then_some(is_silent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;
    const TICK: u64 = SECOND / 10;

    /// Both ends of a connection without delay.
    struct Connection {
        sender: SendingEnd,
        receiver: ReceivingEnd,
        probes: u32,
        receipts: u32,
    }

    impl Connection {
        fn new(sender: LaneTimes, receiver: LaneTimes) -> Connection {
            Connection {
                sender: SendingEnd::new(sender.agreed_with(receiver.interval_ns)),
                receiver: ReceivingEnd::new(receiver.agreed_with(sender.interval_ns)),
                probes: 0,
                receipts: 0,
            }
        }

        /// Runs for a minute, in which neither end may give up.
        fn run(&mut self, has_messages: bool) {
            for _ in 0..60 * SECOND / TICK {
                self.receiver.review(TICK);
                assert!(!self.receiver.is_silent());
                let action = self.sender.review(TICK);
                assert_ne!(action, Some(SenderAction::GiveUp));
                if action.is_some() {
                    self.probes += 1;
                    self.receiver.probe_arrived();
                }
                if (has_messages || action.is_some()) && self.receiver.bytes_arrived() {
                    self.receipts += 1;
                    self.sender.receipt_arrived();
                }
            }
        }
    }

    #[test]
    fn only_an_idle_lane_needs_probes() {
        let times = LaneTimes::new(SECOND, 0);
        let mut busy = Connection::new(times, times);
        busy.run(true);
        assert_eq!((busy.probes, busy.receipts), (0, 60));
        let mut idle = Connection::new(times, times);
        idle.run(false);
        assert_eq!((idle.probes, idle.receipts), (40, 40));
    }

    #[test]
    fn members_with_different_election_timeouts_keep_their_connections() {
        let quick = LaneTimes::new(SECOND / 10, 0);
        let slow = LaneTimes::new(20 * SECOND, 0);
        for has_messages in [false, true] {
            Connection::new(quick, slow).run(has_messages);
            Connection::new(slow, quick).run(has_messages);
        }
    }

    #[test]
    fn both_ends_give_up_after_a_silence_that_the_operator_can_lengthen() {
        for (silence_min_ns, expected_ns) in [(0, 4 * SECOND), (30 * SECOND, 30 * SECOND)] {
            let times = LaneTimes::new(SECOND, silence_min_ns);
            let mut connection = Connection::new(times, times);
            for tick in 1..=expected_ns / TICK {
                let is_last = tick == expected_ns / TICK;
                let action = connection.sender.review(TICK);
                assert_eq!(action == Some(SenderAction::GiveUp), is_last);
                connection.receiver.review(TICK);
                assert_eq!(connection.receiver.is_silent(), is_last);
            }
        }
    }

    #[test]
    fn a_member_that_has_stood_still_does_not_blame_the_other_one() {
        let times = LaneTimes::new(SECOND, 0);
        let mut connection = Connection::new(times, times);
        let action = connection.sender.review(60 * SECOND);
        assert_eq!(action, Some(SenderAction::Probe));
        connection.receiver.review(60 * SECOND);
        assert!(!connection.receiver.is_silent());
        assert!(connection.receiver.bytes_arrived());
        assert_eq!(LaneSilence::new(times).review(60 * SECOND), None);
    }

    #[test]
    fn the_silence_of_a_lane_is_reported_once_and_ends_with_a_receipt() {
        let mut lane = LaneSilence::new(LaneTimes::new(SECOND, 0));
        let reports = (1..=100).filter_map(|tick| Some((tick, lane.review(TICK)?)));
        assert_eq!(reports.collect::<Vec<_>>(), [(30, true)]);
        lane.receipt_arrived();
        assert_eq!(lane.review(TICK), Some(false));
    }
}
