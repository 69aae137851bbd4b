//! A timer for tokio's tasks that ends on time. tokio's own timers round up to the next millisecond, and
//! in an open loop that delay would count as the server's latency.

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::time::{Itimerspec, TimerfdTimerFlags, Timespec, timerfd_settime};
use tokio::io::unix::AsyncFd;

/// Wakes one task at a time, without rounding to milliseconds.
#[derive(Debug, Default)]
pub struct Timer {
    /// Created at the first use, which is within a runtime.
    file: Option<AsyncFd<OwnedFd>>,
}

impl Timer {
    /// Waits for `duration`.
    pub async fn sleep(&mut self, duration: Duration) {
        // The kernel may have no descriptor left, and takes a time of zero for a request to stop.
        if duration.is_zero() || self.sleep_on_file(duration).await.is_err() {
            tokio::time::sleep(duration).await;
        }
    }

    async fn sleep_on_file(&mut self, duration: Duration) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(crate::os::timer_file()?),
        };
        let once = Itimerspec {
            it_interval: Timespec::default(),
            it_value: Timespec::try_from(duration).map_err(io::Error::other)?,
        };
        timerfd_settime(&*file, TimerfdTimerFlags::empty(), &once)?;
        file.readable().await?.clear_ready();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    #[test]
    fn each_sleep_lasts_for_its_duration() {
        crate::grpc::runtime().unwrap().block_on(async {
            let mut timer = Timer::default();
            for micros in [300, 0, 2_500, 50] {
                let (began, duration) = (Instant::now(), Duration::from_micros(micros));
                timer.sleep(duration).await;
                assert!(began.elapsed() >= duration);
            }
            assert!(timer.file.is_some());
        });
    }
}
