//! The names and addresses of other members. A slow DNS server delays only the first question.
//!
//! A lookup may take longer than the other end of a new connection waits, for example five seconds
//! for each question if the first DNS server is dead. So each runs on a thread of its own, and while
//! it is late, the answer of the last one is used. A quick DNS server is always asked anew, because
//! the addresses of pods change.

use crate::runtime::machine::cores::ThreadRole;
use crate::runtime::machine::spawn::start_thread;
use crate::runtime::network::listen;
use quoin_transport::dns;
use quoin_transport::sync::lock;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// After this time a lookup is late. This limits nothing: without an earlier answer, its caller waits.
const LATE_AFTER: Duration = Duration::from_millis(100);

/// The most questions of one kind whose answers are kept, and the most lookups that run at a time.
const QUESTIONS_MAX: usize = 256;

#[derive(Default)]
pub struct Names {
    addresses: Arc<Lookups<String, Vec<SocketAddr>>>,
    names: Arc<Lookups<IpAddr, Vec<String>>>,
}

impl Names {
    /// Returns the addresses of a host, those of IPv4 first.
    pub fn addresses(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        if host.parse::<IpAddr>().is_ok() {
            return listen::addresses(host, port);
        }
        let look_up = |host: &String| listen::addresses(host, 0).map_err(|error| error.to_string());
        let found = self.addresses.answer(host.to_owned(), look_up);
        let mut addresses = found.map_err(io::Error::other)?;
        for address in &mut addresses {
            address.set_port(port);
        }
        Ok(addresses)
    }

    /// Returns the names of an address; none if they cannot be found within `limit`.
    pub fn names(&self, address: IpAddr, limit: Duration) -> Vec<String> {
        let look_up = move |address: &IpAddr| dns::find_names(*address, limit);
        self.names.answer(address, look_up).unwrap_or_default()
    }
}

/// The lookups of one kind, with questions `Q` and answers `A`.
#[derive(Debug)]
struct Lookups<Q, A> {
    entries: Mutex<BTreeMap<Q, Entry<A>>>,
    ended: Condvar,
}

#[derive(Debug)]
struct Entry<A> {
    /// The result of the last lookup that has ended.
    last: Option<Result<A, String>>,
    /// When the running lookup is late; `None` if there is none.
    late_at: Option<Instant>,
}

impl<Q, A> Default for Lookups<Q, A> {
    fn default() -> Self {
        Lookups {
            entries: Mutex::default(),
            ended: Condvar::new(),
        }
    }
}

impl<Q: Ord + Clone + Send + 'static, A: Clone + Send + 'static> Lookups<Q, A> {
    /// Returns the result of a new lookup; if that is late, the result of the last one.
    fn answer(
        self: &Arc<Self>,
        question: Q,
        look_up: impl FnOnce(&Q) -> Result<A, String> + Send + 'static,
    ) -> Result<A, String> {
        let too_many = || "too many DNS lookups are in progress".to_owned();
        let mut entries = lock(&self.entries);
        if entries.len() >= QUESTIONS_MAX && !entries.contains_key(&question) {
            entries.retain(|_, entry| entry.late_at.is_some());
            if entries.len() >= QUESTIONS_MAX {
                return Err(too_many());
            }
        }
        let entry = entries.entry(question.clone()).or_insert(Entry {
            last: None,
            late_at: None,
        });
        if entry.late_at.is_none() {
            self.start(question.clone(), look_up)?;
            entry.late_at = Some(Instant::now() + LATE_AFTER);
        }
        loop {
            let entry = entries.get(&question).ok_or_else(too_many)?;
            let left = entry.late_at.map_or(Duration::ZERO, |late_at| {
                late_at.saturating_duration_since(Instant::now())
            });
            let pause = match &entry.last {
                Some(last) if left.is_zero() => return last.clone(),
                Some(_) => left,
                None => Duration::MAX,
            };
            let woken = self.ended.wait_timeout(entries, pause);
            entries = woken.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    fn start(
        self: &Arc<Self>,
        question: Q,
        look_up: impl FnOnce(&Q) -> Result<A, String> + Send + 'static,
    ) -> Result<(), String> {
        let lookups = Arc::clone(self);
        let started = start_thread("quoin-lookup", ThreadRole::Other, move || {
            let entry = Entry {
                last: Some(look_up(&question)),
                late_at: None,
            };
            lock(&lookups.entries).insert(question, entry);
            lookups.ended.notify_all();
        });
        started.map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[test]
    fn the_last_answer_stands_in_for_a_late_one_until_that_arrives() {
        let lookups = Arc::<Lookups<&str, u32>>::default();
        let slow_and_first = |_: &&str| {
            std::thread::sleep(2 * LATE_AFTER);
            Ok(1)
        };
        assert_eq!(lookups.answer("host", slow_and_first), Ok(1));
        let (answer, awaited) = mpsc::channel();
        assert_eq!(
            lookups.answer("host", move |_| awaited.recv().unwrap()),
            Ok(1)
        );
        assert_eq!(lookups.answer("host", |_| panic!("a lookup runs")), Ok(1));
        answer.send(Err("it is gone".to_owned())).unwrap();
        while lookups
            .answer("host", |_| Err("it is gone".to_owned()))
            .is_ok()
        {
            std::thread::yield_now();
        }
    }

    #[test]
    fn the_answers_take_bounded_memory() {
        let lookups = Arc::<Lookups<usize, usize>>::default();
        for question in 0..2 * QUESTIONS_MAX + 1 {
            assert_eq!(
                lookups.answer(question, |question| Ok(*question)),
                Ok(question)
            );
        }
        assert!(lock(&lookups.entries).len() <= QUESTIONS_MAX);
    }
}
