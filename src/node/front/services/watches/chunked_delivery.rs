//! Writes the parts of a revision that is too large for the front's memory.

use super::large_revision::LargeRevision;
use super::messages::{write_frame, write_message};
use crate::connections::clients::Client;
use crate::connections::open_revisions::Framing;
use crate::connections::protocol;
use crate::connections::respond;
use crate::watch::TooLarge;
use quoin_protocol::api::{Event, Header};
use quoin_protocol::wire::EventBlock;

/// Begins to send a revision that was measured; returns how many of the watches will receive it.
pub fn begin(
    client: &mut Client<'_>,
    stream: u64,
    watches: &[i64],
    header: Header,
    revision: &LargeRevision,
) -> Result<usize, TooLarge> {
    let watch = watches[0];
    let protocol = &client.connection.protocol;
    let (framing, receivers) = match protocol.encoding() {
        protocol::Encoding::Native if revision.allows_fragments() => {
            let framing = Framing::NativeFragments {
                header,
                watches: watches.to_vec(),
            };
            (framing, watches.len())
        }
        protocol::Encoding::Etcd if revision.allows_fragments() => {
            (Framing::EtcdFragments { header, watch }, 1)
        }
        _ if protocol.can_split_watch_message() => {
            let missing_bytes = revision.etcd_bytes();
            client.write(|to| {
                quoin_etcd::watch::begin_events(&header, watch, missing_bytes, to.output.buffer());
                respond::finish_unsolicited(to, stream);
            });
            (Framing::SingleMessage { missing_bytes }, 1)
        }
        // These watches need the revision as one whole message, which does not fit in memory.
        _ => return Err(TooLarge),
    };
    client
        .connection
        .watches
        .open_revisions
        .open(stream, framing);
    Ok(receivers)
}

/// Sends the next events of the open revision of a stream. Other messages of the stream are held back while the
/// revision is open, and are sent after its last part.
pub fn send_part(client: &mut Client<'_>, stream: u64, events: &[Event<'_>], is_last: bool) {
    let etcd_block = || {
        let mut block = Vec::new();
        quoin_etcd::watch::encode_event_block(events.iter().copied(), &mut block);
        block
    };
    let framing = client.connection.watches.open_revisions.framing(stream);
    match framing.expect("the chunked delivery has begun") {
        &mut Framing::NativeFragments {
            header,
            ref watches,
        } => {
            let watches = watches.clone();
            let mut block = EventBlock::default();
            block.fill(events.iter().copied());
            let written =
                client.write(|to| write_frame(to, &header, stream, &watches, &block, !is_last));
            written.expect("a part is far smaller than the largest frame");
        }
        &mut Framing::EtcdFragments { header, watch } => {
            client.write(|to| write_message(to, &header, stream, watch, &etcd_block(), !is_last));
        }
        Framing::SingleMessage { missing_bytes } => {
            let block = etcd_block();
            match missing_bytes.checked_sub(block.len()) {
                Some(rest) if is_last == (rest == 0) => *missing_bytes = rest,
                // The events no longer add up to the announced length, because the purge has removed previous values
                // since they were measured. So the message cannot be completed.
                _ => return abort(client),
            }
            client.write(|to| {
                to.output.buffer().extend_from_slice(&block);
                respond::continue_unsolicited(to, stream);
            });
        }
    }
    if is_last {
        for message in client.connection.watches.open_revisions.close(stream) {
            client.write(|to| respond::watch_message(to, stream, |out| out.extend(message)));
        }
    }
}

/// Closes the connection, because no message can take back a part of a revision. The client resumes its
/// watches before that revision, and then gets the reason.
pub fn abort(client: &mut Client<'_>) {
    client.abandon("the rest of a revision for one of its watches was compacted or is damaged");
}
