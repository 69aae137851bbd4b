//! A bare echo server on epoll. Its CPU time per request is nearly all the kernel's TCP, which
//! no server can avoid.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use quoin_bench::background::while_running;
use quoin_bench::os::{Poll, cores, pin};
use quoin_bench::threads::nanoseconds;

/// The bytes of a request and of its response: those of a value in most rows.
const MESSAGE_BYTES: usize = 256;

/// Returns the server's CPU time per request in microseconds, with one request in flight on
/// each connection.
pub fn cpu_time(connections: usize, time: Duration) -> Result<f64, String> {
    let (clients, accepted) = connect(connections).map_err(describe)?;
    let begun = Instant::now();
    let ((), (bytes, ran)) = while_running(
        |ended| {
            // quoin's worker is pinned to this core, too.
            let first = cores().first().copied();
            first.map_or(Ok(()), pin).map_err(describe)?;
            let own = Path::new("/proc/thread-self");
            let before = nanoseconds(own)?;
            let bytes = reflect(&accepted, |_| ended.load(Ordering::Relaxed))?;
            Ok((bytes, nanoseconds(own)? - before))
        },
        || {
            for mut client in &clients {
                client.write_all(&[7; MESSAGE_BYTES]).map_err(describe)?;
            }
            // Each response becomes the next request.
            reflect(&clients, |bytes| bytes > 0 && begun.elapsed() >= time).map(drop)
        },
    )?;
    Ok(ran as f64 / 1000.0 / (bytes as f64 / MESSAGE_BYTES as f64))
}

/// Returns both ends of some connections over the loopback interface.
fn connect(connections: usize) -> io::Result<(Vec<TcpStream>, Vec<TcpStream>)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let pair = |_| {
        let client = TcpStream::connect(listener.local_addr()?)?;
        let (accepted, _) = listener.accept()?;
        for socket in [&client, &accepted] {
            socket.set_nodelay(true)?;
            socket.set_nonblocking(true)?;
        }
        Ok((client, accepted))
    };
    (0..connections).map(pair).collect()
}

/// Sends back what arrives, until `has_ended` is true for the bytes so far; returns these bytes.
fn reflect(sockets: &[TcpStream], has_ended: impl Fn(usize) -> bool) -> Result<usize, String> {
    const PAUSE: Duration = Duration::from_millis(50);
    const SILENCE_MAX: Duration = Duration::from_secs(60);
    let mut poll = Poll::new()?;
    for (token, socket) in sockets.iter().enumerate() {
        poll.add(socket, token)?;
    }
    let mut buffer = [0; MESSAGE_BYTES];
    let mut bytes = 0;
    let mut silence = Duration::ZERO;
    while !has_ended(bytes) {
        let ready = poll.wait(PAUSE)?;
        silence = match ready.is_empty() {
            true if silence >= SILENCE_MAX => return Err(describe(io::ErrorKind::TimedOut.into())),
            true => silence + PAUSE,
            false => Duration::ZERO,
        };
        for token in ready {
            let mut socket = &sockets[*token];
            // Only one message is in flight, so one read empties the socket.
            match socket.read(&mut buffer) {
                Ok(length) => {
                    socket.write_all(&buffer[..length]).map_err(describe)?;
                    bytes += length;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(describe(error)),
            }
        }
    }
    Ok(bytes)
}

fn describe(error: io::Error) -> String {
    format!("echo server: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_answers_and_its_time_is_divided_by_its_requests() {
        let each = cpu_time(4, Duration::from_millis(50)).unwrap();
        assert!(each.is_finite(), "{each}");
    }
}
