//! Continues the streams of a connection that have waited, or that the codec has woken.

use super::connection::Http2Connection;
use super::waiting::Lane;
use quoin_front::Allowance;

/// The most messages that a turn finds still waiting in a lane. To try them costs no allowance.
const PASSED_MAX: usize = 64;

impl Http2Connection {
    /// Whether a message of this lane may be passed to the front now.
    #[inline]
    pub fn may_pass(&self, lane: Lane, allowance: &Allowance) -> bool {
        !allowance.is_used()
            && match lane {
                Lane::Renewals => self.reads_renewals() && self.handle.can_accept_renewal(),
                Lane::Messages => {
                    !self.decompressions.is_full() && self.handle.can_accept_message()
                }
                Lane::Responses => true,
                Lane::Calls => !self.decompressions.is_full() && self.handle.can_accept_call(),
            }
    }

    /// Serves waiting streams until the allowance is used, or none can continue.
    pub fn resume_waiting(&mut self, allowance: &mut Allowance) {
        if self.waiting.is_empty() {
            return;
        }
        let mut lanes = Vec::from_iter(
            Lane::ALL
                .into_iter()
                .filter(|lane| self.waiting.has_any_in(*lane)),
        );
        while !lanes.is_empty() && !allowance.is_used() {
            let share = allowance.left().div_ceil(lanes.len());
            // What a lane leaves goes to those that have used their share.
            lanes.retain(|lane| {
                allowance.spend_part(share, |part| {
                    self.resume_lane(*lane, part);
                    part.is_used()
                })
            });
        }
    }

    /// A message that still has to wait for the replica keeps its place, and smaller ones pass it.
    fn resume_lane(&mut self, lane: Lane, allowance: &mut Allowance) {
        let (mut last, mut passed) = ((lane, 0), 0);
        while let Some((place, key)) = self.waiting.next_after(last)
            && self.may_pass(lane, allowance)
            && passed < PASSED_MAX
        {
            last = place;
            if self.calls.contains(key) {
                self.receive(key, allowance);
            } else {
                self.resume_request(key, allowance);
            }
            passed += usize::from(self.waiting.contains(key));
        }
    }

    /// Continues the streams that have received data, a reset, or a window update.
    pub fn resume_woken(&mut self, allowance: &mut Allowance) {
        let mut keys = Vec::new();
        self.ready.take(&mut keys);
        for key in keys {
            // The key may belong to another call by now; checking that one does no harm.
            let Some(call) = self.calls.get(key) else {
                self.queue_request(key);
                self.resume_request(key, allowance);
                continue;
            };
            if let Some(stream_waker) = &call.stream_waker {
                stream_waker.rearm();
            }
            let (receives, method) = (call.incoming.is_some(), call.method);
            if call.queued_bytes > 0 {
                self.queue_send(key);
            }
            if receives {
                self.receive(key, allowance);
            } else if self.must_detect_reset(method) {
                self.detect_reset(key);
            }
        }
    }
}
