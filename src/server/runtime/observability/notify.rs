//! Notifies systemd, or whichever service manager has set `NOTIFY_SOCKET`, when the server begins
//! to serve and when it stops.
//!
//! The manager waits for the start, and so do the boot and the units that are ordered after this
//! one. A member that depends on other machines may never become ready, so a chore ends that wait
//! after a while and sets a status that gives the reason.

use crate::runtime::machine::chores;
use crate::runtime::observability::metrics::Metrics;
use quoin_transport::sync::lock;
use std::io;
use std::ops::ControlFlow;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

/// How long a notification waits while the messages of other services fill the manager's socket.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the manager waits for a member that has no leader.
const WAIT_WITHOUT_LEADER: Duration = Duration::from_secs(20);

/// How long the manager waits at most. This is longer, because a rolling upgrade relies on a restart
/// that returns when the member has caught up.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// The server is ready to serve.
pub const READY: &str = "READY=1";
/// The server is stopping.
pub const STOPPING: &str = "STOPPING=1";

const NO_LEADER: &str =
    "READY=1\nSTATUS=Not ready: waiting for the other members, because there is no leader";
const CATCHING_UP: &str = "READY=1\nSTATUS=Not ready: catching up with the leader";
const NO_STATUS: &str = "STATUS=";

/// What the manager has been sent. The lock is held while a notification is sent, so that an
/// outdated status cannot follow a newer one.
static REPORTED: Mutex<Reported> = Mutex::new(Reported::Nothing);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reported {
    Nothing,
    /// A status that says why the server is not ready.
    NotReady,
    /// The start has ended, and the manager shows no status.
    Ended,
}

/// The metrics show whether there is a leader; they are missing until the server has opened its data.
static METRICS: OnceLock<Arc<Metrics>> = OnceLock::new();

/// Notifies the service manager, if there is one. An error is only logged.
pub fn send_state(state: &str) {
    clear_status();
    send(state);
}

/// Limits the time for which the service manager waits for the start, which begins now.
pub fn limit_start() {
    if socket_name().is_none() {
        return;
    }
    let (started, mut wait) = (Instant::now(), StartWait::default());
    let chore = move || end_long_wait(&mut wait, started.elapsed());
    if let Err(error) = chores::repeat(Duration::from_millis(250), chore) {
        crate::log_warn!("the service manager waits until the server is ready: {error}");
    }
}

/// Removes the status of a long start, and sets no further one.
pub fn clear_status() {
    let mut reported = lock(&REPORTED);
    if std::mem::replace(&mut *reported, Reported::Ended) == Reported::NotReady {
        send(NO_STATUS);
    }
}

/// Lets the limit of [`limit_start`] depend on whether these metrics show a leader.
pub fn follow_leader(metrics: &Arc<Metrics>) {
    METRICS.get_or_init(|| Arc::clone(metrics));
}

fn end_long_wait(wait: &mut StartWait, elapsed: Duration) -> ControlFlow<()> {
    let mut reported = lock(&REPORTED);
    if *reported == Reported::Ended {
        return ControlFlow::Break(());
    }
    let has_leader = METRICS.get().is_some_and(|it| it.replica().leader != 0);
    if let Some(state) = wait.step(elapsed, has_leader) {
        *reported = Reported::NotReady;
        send(state);
    }
    ControlFlow::Continue(())
}

/// The manager's wait for a server that is not ready.
#[derive(Default)]
struct StartWait {
    /// When the member last had a leader, counted from the start.
    leader_seen: Duration,
    sent: Option<&'static str>,
}

impl StartWait {
    /// Returns the state to send at the time `elapsed`, if there is a new one.
    fn step(&mut self, elapsed: Duration, has_leader: bool) -> Option<&'static str> {
        if has_leader {
            self.leader_seen = elapsed;
        }
        let has_ended = self.sent.is_some()
            || elapsed >= WAIT_MAX
            || elapsed >= self.leader_seen + WAIT_WITHOUT_LEADER;
        let state = if has_leader { CATCHING_UP } else { NO_LEADER };
        (has_ended && self.sent.replace(state) != Some(state)).then_some(state)
    }
}

fn socket_name() -> Option<String> {
    std::env::var("NOTIFY_SOCKET").ok()
}

fn send(state: &str) {
    if let Some(name) = socket_name()
        && let Err(error) = send_to(&name, state)
    {
        crate::log_warn!(
            "the service manager at '{name}' could not be notified of {state:?}: {error}"
        );
    }
}

/// Sends the state to the socket `name`. A name that begins with `@` is in the abstract namespace;
/// others are paths.
fn send_to(name: &str, state: &str) -> io::Result<()> {
    let address = match name.strip_prefix('@') {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    // A busy manager reads the notification later; if it were dropped, the manager would wait for
    // ever for the server to start. But a manager that does not read at all must not block the
    // server.
    socket.set_write_timeout(Some(SEND_TIMEOUT))?;
    socket.send_to_addr(state.as_bytes(), &address)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{CATCHING_UP, NO_LEADER, READY, StartWait, send_to};
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::net::{SocketAddr, UnixDatagram};
    use std::path::Path;
    use std::time::Duration;

    fn heard(manager: &UnixDatagram) -> Vec<u8> {
        let mut bytes = [0; 64];
        let count = manager.recv(&mut bytes).unwrap();
        bytes[..count].to_vec()
    }

    /// Returns what is sent in the first ten minutes, and at which second.
    fn sent(has_leader: fn(u64) -> bool) -> Vec<(u64, &'static str)> {
        let mut wait = StartWait::default();
        let step = |at| Some((at, wait.step(Duration::from_secs(at), has_leader(at))?));
        (0..600).filter_map(step).collect()
    }

    #[test]
    fn the_manager_waits_briefly_without_a_leader_and_longer_with_one() {
        assert_eq!(sent(|_| false), [(20, NO_LEADER)]);
        assert_eq!(sent(|_| true), [(300, CATCHING_UP)]);
        assert_eq!(sent(|at| !(40..45).contains(&at)), [(300, CATCHING_UP)]);
        assert_eq!(sent(|at| at <= 40), [(60, NO_LEADER)]);
        assert_eq!(sent(|at| at >= 90), [(20, NO_LEADER), (90, CATCHING_UP)]);
    }

    #[test]
    fn both_kinds_of_names_are_reached() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let manager = UnixDatagram::bind(&path).unwrap();
        send_to(path.to_str().unwrap(), READY).unwrap();
        assert_eq!(heard(&manager), b"READY=1");
        let name = format!("quoin-notify-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).unwrap();
        let manager = UnixDatagram::bind_addr(&address).unwrap();
        send_to(&format!("@{name}"), READY).unwrap();
        assert_eq!(heard(&manager), b"READY=1");
        assert!(send_to("/nonexistent/notify", READY).is_err());
    }

    /// Sends as many messages as one socket can, and returns their number.
    fn fill(path: &Path) -> usize {
        let socket = UnixDatagram::unbound().unwrap();
        socket.set_nonblocking(true).unwrap();
        (0..)
            .take_while(|_| socket.send_to(b"other", path).is_ok())
            .count()
    }

    #[test]
    fn a_busy_manager_is_notified_as_soon_as_it_reads() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let manager = UnixDatagram::bind(&path).unwrap();
        let others = std::iter::repeat_with(|| fill(&path));
        let others: usize = others.take_while(|count| *count > 0).sum();
        let name = path.to_str().unwrap().to_owned();
        let sender = std::thread::spawn(move || send_to(&name, READY));
        std::thread::sleep(Duration::from_millis(50));
        assert!(!sender.is_finished(), "the socket is full");
        for _ in 0..others {
            assert_eq!(heard(&manager), b"other");
        }
        assert_eq!(heard(&manager), b"READY=1");
        sender.join().unwrap().unwrap();
    }
}
