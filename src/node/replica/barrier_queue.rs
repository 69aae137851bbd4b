//! Read barriers: reads that need a confirmation by the quorum, collected in each turn.
//!
//! All barriers that arrive in one turn share one read-index request, which has a unique context.
//! If it is not answered in time, a request with a new context is sent, and the first answer to
//! either of them counts. A context is never reused, because the raft crate would confirm it with
//! the index of the first request.

use quoin_node_base::messages::FrontId;
use quoin_state::command::Incarnation;
use std::collections::VecDeque;

/// The size of an encoded context.
pub const CONTEXT_BYTES: usize = 24;

/// The unique context of a read-index request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadContext {
    /// The incarnation of the member that sent the request.
    pub incarnation: Incarnation,
    /// The request's number in that incarnation.
    pub number: u64,
}

impl ReadContext {
    /// Encodes the context as three little-endian integers.
    pub fn encode(&self) -> [u8; CONTEXT_BYTES] {
        let mut bytes = [0; CONTEXT_BYTES];
        bytes[..8].copy_from_slice(&self.incarnation.member.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.incarnation.boot.to_le_bytes());
        bytes[16..].copy_from_slice(&self.number.to_le_bytes());
        bytes
    }

    /// Decodes a context; returns `None` if the length is wrong.
    pub fn decode(bytes: &[u8]) -> Option<ReadContext> {
        let (numbers, rest) = bytes.as_chunks::<8>();
        let numbers: [[u8; 8]; 3] = numbers.try_into().ok()?;
        let [member, boot, number] = numbers.map(u64::from_le_bytes);
        let incarnation = Incarnation { member, boot };
        rest.is_empty().then_some(ReadContext {
            incarnation,
            number,
        })
    }
}

/// What waits for a barrier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BarrierOwner {
    /// The reads of this front.
    Front(FrontId),
    /// The lease requests that the leader holds.
    Leases,
    /// The member itself, to learn that it has caught up since its start.
    Start,
}

/// The number by which an owner tells its barriers apart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BarrierToken(pub u64);

/// A read barrier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Barrier {
    /// What waits for it.
    pub owner: BarrierOwner,
    /// Which of the owner's barriers it is.
    pub token: BarrierToken,
}

impl Barrier {
    /// Returns the barrier that a front has requested with this token.
    pub fn of_front(front: FrontId, token: u64) -> Barrier {
        Barrier {
            owner: BarrierOwner::Front(front),
            token: BarrierToken(token),
        }
    }
}

/// A barrier that the quorum has confirmed, and that is not released yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConfirmedBarrier {
    /// Which of its owner's barriers it is.
    pub token: BarrierToken,
    /// The index that must be applied before it is released.
    pub index: u64,
}

#[derive(Debug)]
struct ReadIndexRequest {
    number: u64,
    since_ns: u64,
    /// Set when the quorum has confirmed the request: the index that must be applied before the
    /// reads are served.
    index: Option<u64>,
    barriers: Vec<Barrier>,
}

/// The read barriers of a member: those of its fronts, and those of the replica itself.
#[derive(Debug)]
pub struct ReadBarriers {
    incarnation: Incarnation,
    /// The number of the next request.
    next: u64,
    limit: usize,
    retry_ns: u64,
    /// The number of barriers in `queued` and `requests`.
    waiting: usize,
    /// Barriers of this turn, for which no request is sent yet.
    queued: Vec<Barrier>,
    /// Requests that were sent, oldest first. Repeated requests are not recorded: they have no
    /// barriers of their own.
    requests: VecDeque<ReadIndexRequest>,
    /// When the last request was sent, repeated or not.
    sent_ns: u64,
    /// The number of barriers that took longer than `retry_ns`.
    slow: u64,
    /// The number of barriers that have failed.
    failed: u64,
}

impl ReadBarriers {
    /// Creates the barriers for one incarnation of a member. The fronts can add more only while
    /// fewer than `limit` are waiting. An unanswered request is repeated after `retry_ns`.
    pub fn new(incarnation: Incarnation, limit: usize, retry_ns: u64) -> ReadBarriers {
        ReadBarriers {
            incarnation,
            next: 1,
            limit,
            retry_ns,
            waiting: 0,
            queued: Vec::new(),
            requests: VecDeque::new(),
            sent_ns: 0,
            slow: 0,
            failed: 0,
        }
    }

    /// Returns whether no barrier is waiting.
    pub fn is_empty(&self) -> bool {
        self.waiting == 0
    }

    /// Returns the number of barriers that took so long that their request was due to be repeated.
    pub fn slow(&self) -> u64 {
        self.slow
    }

    /// Returns the number of barriers that have failed.
    pub fn failed(&self) -> u64 {
        self.failed
    }

    /// Adds the barrier of a front; returns `false` if too many are waiting.
    pub fn push(&mut self, barrier: Barrier) -> bool {
        let is_accepted = self.waiting < self.limit;
        if is_accepted {
            self.push_own(barrier);
        }
        is_accepted
    }

    /// Adds a barrier of the replica itself. The limit does not apply to it, because the replica
    /// adds at most two in each turn.
    pub fn push_own(&mut self, barrier: Barrier) {
        self.waiting += 1;
        self.queued.push(barrier);
    }

    /// Returns the context for the next request, which covers all barriers that wait for a response.
    /// Returns `None` if no request is needed now.
    pub fn request(&mut self, now_ns: u64) -> Option<ReadContext> {
        let is_unanswered = self
            .requests
            .back()
            .is_some_and(|last| last.index.is_none());
        let is_late = now_ns.saturating_sub(self.sent_ns) >= self.retry_ns;
        if self.queued.is_empty() && !(is_unanswered && is_late) {
            return None;
        }
        let number = self.next;
        self.next += 1;
        self.sent_ns = now_ns;
        if !self.queued.is_empty() {
            self.requests.push_back(ReadIndexRequest {
                number,
                since_ns: now_ns,
                index: None,
                barriers: std::mem::take(&mut self.queued),
            });
        }
        let incarnation = self.incarnation;
        Some(ReadContext {
            incarnation,
            number,
        })
    }

    /// Makes [`ReadBarriers::request`] repeat an unanswered request at once, because the leader
    /// that received it may be gone.
    pub fn leader_changed(&mut self) {
        self.sent_ns = 0;
    }

    /// Records that the quorum has confirmed the request `context` at a commit index.
    pub fn confirmed(&mut self, context: ReadContext, index: u64) {
        if context.incarnation != self.incarnation {
            return;
        }
        // A later request also confirms the earlier ones: they were sent before it, so its index
        // covers their reads. So the confirmed requests are always the first ones.
        let first = self
            .requests
            .partition_point(|request| request.index.is_some());
        for request in self.requests.range_mut(first..) {
            if request.number > context.number {
                return;
            }
            request.index = Some(index);
        }
    }

    /// Returns the newest confirmed barrier of an owner; `None` if no confirmed one is waiting.
    pub fn newest_confirmed(&self, owner: BarrierOwner) -> Option<ConfirmedBarrier> {
        self.requests.iter().rev().find_map(|request| {
            let index = request.index?;
            let barrier = request.barriers.iter().rfind(|it| it.owner == owner)?;
            Some(ConfirmedBarrier {
                token: barrier.token,
                index,
            })
        })
    }

    /// Removes every barrier whose index has been applied, and passes it to `ready`.
    pub fn release(&mut self, applied: u64, now_ns: u64, mut ready: impl FnMut(Barrier)) {
        while let Some(first) = self.requests.front() {
            if first.index.is_none_or(|index| index > applied) {
                return;
            }
            if let Some(request) = self.requests.pop_front() {
                self.waiting -= request.barriers.len();
                if now_ns.saturating_sub(request.since_ns) > self.retry_ns {
                    self.slow += request.barriers.len() as u64;
                }
                request.barriers.into_iter().for_each(&mut ready);
            }
        }
        debug_assert_eq!(self.waiting, self.queued.len(), "no request is left");
    }

    /// Removes all barriers and passes them to `failed`, because their requests will not be
    /// answered: there is no leader, or the member is stopping.
    pub fn fail_all(&mut self, mut failed: impl FnMut(Barrier)) {
        self.failed += std::mem::take(&mut self.waiting) as u64;
        for request in self.requests.drain(..) {
            request.barriers.into_iter().for_each(&mut failed);
        }
        self.queued.drain(..).for_each(failed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRONT: FrontId = FrontId(1);
    const INCARNATION: Incarnation = Incarnation { member: 7, boot: 8 };

    fn barriers() -> ReadBarriers {
        ReadBarriers::new(INCARNATION, 100, 1000)
    }

    fn confirmed(token: u64, index: u64) -> Option<ConfirmedBarrier> {
        let token = BarrierToken(token);
        Some(ConfirmedBarrier { token, index })
    }

    fn released(reads: &mut ReadBarriers, applied: u64) -> Vec<u64> {
        let mut out = Vec::new();
        reads.release(applied, 0, |barrier| out.push(barrier.token.0));
        out
    }

    #[test]
    fn one_context_serves_all_of_a_turn() {
        let mut reads = barriers();
        assert_eq!(reads.request(0), None);
        assert!(reads.push(Barrier::of_front(FRONT, 1)) && reads.push(Barrier::of_front(FRONT, 2)));
        let context = reads.request(0).unwrap();
        assert_eq!((context.incarnation, context.number), (INCARNATION, 1));
        assert_eq!(reads.request(0), None, "asked once");
        assert!(
            released(&mut reads, 100).is_empty(),
            "not before the quorum has answered"
        );
        reads.confirmed(context, 50);
        assert!(
            released(&mut reads, 49).is_empty(),
            "not before its index is applied"
        );
        assert_eq!(released(&mut reads, 50), [1, 2]);
        assert!(reads.is_empty());
    }

    #[test]
    fn a_late_answer_counts_for_the_barriers_that_its_request_covered() {
        let mut reads = barriers();
        reads.push(Barrier::of_front(FRONT, 1));
        let first = reads.request(0).unwrap();
        assert_eq!(reads.request(999), None);
        let second = reads.request(1000).unwrap();
        assert_ne!(first.encode(), second.encode());
        assert_eq!(reads.request(1999), None);
        reads.push(Barrier::of_front(FRONT, 2));
        let third = reads.request(1999).unwrap();
        reads.confirmed(first, 10);
        assert_eq!(released(&mut reads, 10), [1]);
        // The second request was sent before barrier 2 arrived, so its index may be too old for
        // that read.
        reads.confirmed(second, 15);
        assert!(released(&mut reads, 15).is_empty());
        reads.confirmed(third, 20);
        assert_eq!(released(&mut reads, 20), [2]);
        assert_eq!(reads.request(9999), None, "all are answered");
    }

    #[test]
    fn contexts_never_repeat() {
        let mut reads = barriers();
        let mut seen = std::collections::BTreeSet::new();
        for turn in 0..1000 {
            reads.push(Barrier::of_front(FRONT, turn));
            let context = reads.request(turn * 100).unwrap();
            assert!(seen.insert(context.encode()));
            if turn % 7 == 0 {
                reads.fail_all(|_| {});
            }
        }
    }

    #[test]
    fn a_later_answer_covers_earlier_questions_only() {
        let mut reads = barriers();
        reads.push(Barrier::of_front(FRONT, 1));
        reads.request(0).unwrap();
        reads.push(Barrier::of_front(FRONT, 2));
        let second = reads.request(1).unwrap();
        reads.push(Barrier::of_front(FRONT, 3));
        reads.request(2).unwrap();
        reads.confirmed(second, 5);
        assert_eq!(released(&mut reads, 5), [1, 2]);
        assert!(!reads.is_empty());
    }

    #[test]
    fn confirmed_barriers_are_known_before_their_index_is_applied() {
        let mut reads = barriers();
        let mut contexts = Vec::new();
        for (front, token) in [(FRONT, 1), (FRONT, 2), (FrontId(2), 3), (FRONT, 4)] {
            reads.push(Barrier::of_front(front, token));
            contexts.push(reads.request(0).unwrap());
        }
        assert_eq!(reads.newest_confirmed(BarrierOwner::Front(FRONT)), None);
        reads.confirmed(contexts[2], 50);
        assert_eq!(
            reads.newest_confirmed(BarrierOwner::Front(FRONT)),
            confirmed(2, 50)
        );
        assert_eq!(
            reads.newest_confirmed(BarrierOwner::Front(FrontId(2))),
            confirmed(3, 50)
        );
        assert_eq!(released(&mut reads, 50), [1, 2, 3]);
        assert_eq!(reads.newest_confirmed(BarrierOwner::Front(FRONT)), None);
    }

    #[test]
    fn answers_of_another_run_or_member_are_ignored() {
        let mut reads = barriers();
        reads.push(Barrier::of_front(FRONT, 1));
        let context = reads.request(0).unwrap();
        for incarnation in [
            Incarnation {
                boot: 9,
                ..INCARNATION
            },
            Incarnation {
                member: 9,
                ..INCARNATION
            },
        ] {
            reads.confirmed(
                ReadContext {
                    incarnation,
                    ..context
                },
                5,
            );
        }
        assert!(released(&mut reads, 5).is_empty());
    }

    #[test]
    fn an_unanswered_request_is_repeated_at_once_for_the_next_leader() {
        let mut reads = barriers();
        reads.push(Barrier::of_front(FRONT, 1));
        reads.request(5000).unwrap();
        assert_eq!(reads.request(5001), None);
        reads.leader_changed();
        let second = reads.request(5001).unwrap();
        reads.confirmed(second, 10);
        assert_eq!(released(&mut reads, 10), [1]);
    }

    #[test]
    fn without_a_leader_all_fail_and_the_number_waiting_is_bounded() {
        let mut reads = ReadBarriers::new(INCARNATION, 2, 1000);
        assert!(reads.push(Barrier::of_front(FRONT, 1)));
        reads.request(0).unwrap();
        assert!(reads.push(Barrier::of_front(FRONT, 2)));
        assert!(!reads.push(Barrier::of_front(FRONT, 3)));
        let mut failed = Vec::new();
        reads.fail_all(|barrier| failed.push(barrier.token.0));
        assert_eq!(failed, [1, 2]);
        assert!(reads.push(Barrier::of_front(FRONT, 4)));
    }

    #[test]
    fn slow_and_failed_barriers_are_counted() {
        let mut reads = barriers();
        for took_ns in [1000, 1001] {
            assert!(
                reads.push(Barrier::of_front(FRONT, 1)) && reads.push(Barrier::of_front(FRONT, 2))
            );
            let context = reads.request(5000).unwrap();
            reads.confirmed(context, 10);
            reads.release(10, 5000 + took_ns, |_| {});
        }
        assert!(reads.is_empty());
        assert_eq!((reads.slow, reads.failed), (2, 0));
        assert!(reads.push(Barrier::of_front(FRONT, 3)));
        reads.request(9000).unwrap();
        assert!(reads.push(Barrier::of_front(FRONT, 4)));
        reads.fail_all(|_| {});
        assert_eq!((reads.slow, reads.failed), (2, 2));
    }

    #[test]
    fn contexts_travel_as_bytes() {
        let context = ReadContext {
            incarnation: INCARNATION,
            number: 3,
        };
        assert_eq!(ReadContext::decode(&context.encode()), Some(context));
        assert_eq!(ReadContext::decode(&[0; 23]), None);
        assert_eq!(ReadContext::decode(&[0; 25]), None);
    }
}
