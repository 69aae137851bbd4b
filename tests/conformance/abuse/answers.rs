//! Tests responses that clients do not read. Responses to writes and to reads use memory, which
//! other clients need, too.

use super::attack_by;
use crate::misbehaving::unread::{RESPONSES_TO_READS, RESPONSES_TO_WRITES};

#[test]
fn answers_of_writes_that_are_never_taken() {
    for client in RESPONSES_TO_WRITES {
        attack_by(640, client);
    }
}

#[test]
fn answers_of_reads_that_are_never_taken() {
    for client in RESPONSES_TO_READS {
        attack_by(640, client);
    }
}
