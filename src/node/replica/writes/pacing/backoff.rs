//! Keeps a voter that is too slow from slowing the writers again and again.

/// The rest after the first slowdown, in election timeouts. Each further one multiplies it by this.
const REST_FACTOR: u64 = 4;
const REST_MAX: u64 = 256;
/// After a voter has kept up for this many periods, its slowdowns no longer count.
const FORGOTTEN_AFTER_PERIODS: u32 = 60;
/// A voter that has caught up and falls behind again is helped only while it lacks the writes of fewer
/// periods than this. Rests alone would not do: the longer the rest, the longer the next slowdown.
const RELAPSE_PERIODS_MAX: u64 = 3;
/// That limit ends if its lag then grows by no more than the writes of two periods in this many: it has
/// had a stall, and is as fast as the others.
const STEADY_PERIODS: u32 = 20;
const STEADY_GROWTH_PERIODS: u64 = 2;

/// What the earlier slowdowns for a voter mean for the next one.
#[derive(Debug, Default)]
pub struct Backoff {
    /// The last rest in election timeouts, and when it ends.
    rest: u64,
    rest_until_ns: u64,
    /// Whether a slowdown has let it catch up, and it has run since.
    has_caught_up: bool,
    /// For how many periods in a row it has kept up, or lagged.
    kept_up: u32,
    lagged: u32,
    /// A lag that it has had, and for how many periods its lag has hardly exceeded that.
    steady_lag: u64,
    steady: u32,
}

impl Backoff {
    /// Returns whether a slowdown may begin for a lag of the writes of this many periods.
    pub fn allows(&self, lag_periods: u64, now_ns: u64) -> bool {
        now_ns >= self.rest_until_ns && (!self.has_caught_up || lag_periods < RELAPSE_PERIODS_MAX)
    }

    /// Records that a slowdown has ended.
    pub fn rest(&mut self, has_caught_up: bool, election_ns: u64, now_ns: u64) {
        self.rest = (self.rest.max(1) * REST_FACTOR).min(REST_MAX);
        self.rest_until_ns = now_ns + self.rest * election_ns;
        if has_caught_up {
            self.has_caught_up = true;
            self.lagged = 0;
        }
    }

    /// Records a period in which the voter has run, with its lag and the bytes that were written.
    pub fn observe(&mut self, lag: u64, written: u64) {
        let keeps_up = lag <= written;
        self.kept_up = if keeps_up { self.kept_up + 1 } else { 0 };
        self.lagged = if keeps_up {
            0
        } else {
            self.lagged.saturating_add(1)
        };
        if keeps_up || lag > self.steady_lag + STEADY_GROWTH_PERIODS * written {
            self.steady_lag = lag;
            self.steady = 0;
        } else {
            self.steady = self.steady.saturating_add(1);
        }
        if self.steady == STEADY_PERIODS {
            self.has_caught_up = false;
        }
        if self.kept_up == FORGOTTEN_AFTER_PERIODS {
            *self = Backoff::default();
        }
    }

    /// Records a period in which the voter was away. If it has kept up until then, its next lag says
    /// nothing about its speed. The leader may notice the silence one period late.
    pub fn observe_silence(&mut self) {
        self.kept_up = 0;
        if self.has_caught_up && self.lagged <= 1 {
            self.has_caught_up = false;
            self.rest = REST_FACTOR;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rests_grow_until_the_voter_has_kept_up_for_long() {
        let mut backoff = Backoff::default();
        let rest = |backoff: &mut Backoff| {
            backoff.rest(false, 1, 0);
            (0..).find(|now_ns| backoff.allows(100, *now_ns)).unwrap()
        };
        assert_eq!([(); 5].map(|()| rest(&mut backoff)), [4, 16, 64, 256, 256]);
        (0..200).for_each(|period| backoff.observe(if period % 50 > 0 { 0 } else { 2 }, 1));
        assert_eq!(rest(&mut backoff), 256);
        (0..60).for_each(|_| backoff.observe(0, 1));
        assert_eq!(rest(&mut backoff), 4);
    }

    #[test]
    fn a_long_lag_is_excused_only_if_it_stops_growing() {
        for (growth, is_excused) in [(5, true), (20, false)] {
            let mut backoff = Backoff::default();
            backoff.rest(true, 1, 0);
            (0..40).for_each(|period| backoff.observe(500 + growth * period, 100));
            assert_eq!(backoff.allows(5, 10), is_excused);
        }
    }

    #[test]
    fn a_restart_excuses_a_long_lag_only_if_the_voter_has_kept_up() {
        for (lagged, is_excused) in [(1, true), (2, false)] {
            let mut backoff = Backoff::default();
            backoff.rest(true, 1, 0);
            (0..lagged).for_each(|_| backoff.observe(2, 1));
            assert!(backoff.allows(2, 10) && !backoff.allows(3, 10));
            backoff.observe_silence();
            assert_eq!(backoff.allows(100, 10), is_excused);
        }
    }
}
