//! Tests a client that asks for thousands of long responses and reads none of them. The server
//! takes turns between clients, not between requests, so other clients are still served.

use super::neighbours::MEMORY_KIB;
use super::take_turn;
use crate::misbehaving::unread::{LIST_CALLS, LISTS, list};
use crate::raw::{self, PUT, RANGE, connect, expect_ok, get, put, request, send};
use crate::{PATIENT, start_with};
use quoin_state::limits::STALLED_READER_DEADLINE_MS;
use std::task::Poll;
use std::time::{Duration, Instant};

/// Number of times that the other client lists all keys, writes one and reads it.
const ROUNDS: usize = 25;

#[test]
fn others_are_served_beside_thousands_of_unread_lists() {
    let _turn = take_turn();
    let server = start_with(&[PATIENT]);
    (LISTS.prepare)(server.address).expect("the store is filled");
    raw::run(async {
        let (neighbour, _) = connect(server.address).await;
        let (greedy, _) = connect(server.address).await;
        let (began, mut unread) = (Instant::now(), Vec::new());
        for _ in 0..LIST_CALLS {
            unread.push(send(&greedy, request(RANGE), list()).await);
        }
        for _ in 0..ROUNDS {
            let calls = [
                (RANGE, list()),
                (PUT, put(b"other", b"v")),
                (RANGE, get(b"other")),
            ];
            for (path, message) in calls {
                expect_ok(&raw::call(&neighbour, path, message).await);
            }
        }
        let resident = server.resident_kib();
        assert!(resident < MEMORY_KIB, "{resident} KiB");
        // No list is refused: a refusal would have its status in the headers.
        let mut begun = 0;
        for call in &mut unread {
            match call.try_head() {
                Poll::Ready(Ok(head)) => {
                    assert_eq!(head.headers.get("grpc-status"), None);
                    begun += 1;
                }
                // On a slow machine, the server's time for a client that reads nothing has ended.
                Poll::Ready(Err(error)) => {
                    let limit = Duration::from_millis(STALLED_READER_DEADLINE_MS);
                    assert!(began.elapsed() >= limit, "{error}");
                }
                Poll::Pending => {}
            }
        }
        assert!(begun > 0);
    });
}
