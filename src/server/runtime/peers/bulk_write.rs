//! Frames, encrypts and writes a lane's messages on a thread of a pool, which the replica's worker lends the
//! connection to.

use super::stream::LentStream;
use crate::runtime::async_io::oneshot;
use crate::runtime::machine::pool::Pool;
use quoin_replica::peer::message::PeerMessage;
use std::io;
use std::task::{Poll, Waker};

/// A write that has ended, because all is sent, the socket is full, or the connection has failed.
pub struct BulkWrite {
    pub stream: LentStream,
    pub frames: Vec<u8>,
    /// How many bytes of the frames the socket has accepted.
    pub sent: io::Result<usize>,
}

impl BulkWrite {
    /// Begins to write `frames`, and the messages after them. The `task` is woken only if something is left for
    /// it; otherwise the worker finds the result when it needs the connection again.
    pub fn begin(
        pool: &Pool,
        mut stream: LentStream,
        mut frames: Vec<u8>,
        messages: Vec<PeerMessage>,
        task: Waker,
    ) -> oneshot::Receiver<BulkWrite> {
        let (sender, result) = oneshot::channel();
        pool.run(move |()| {
            for message in messages {
                message.encode(&mut frames);
            }
            let sent = write_until_full(&mut stream, &frames);
            let is_complete = sent.as_ref().is_ok_and(|sent| *sent == frames.len());
            let is_open = sender
                .send(BulkWrite {
                    stream,
                    frames,
                    sent,
                })
                .is_ok();
            if is_open && !is_complete {
                task.wake();
            }
        });
        result
    }
}

fn write_until_full(stream: &mut LentStream, frames: &[u8]) -> io::Result<usize> {
    let mut sent = 0;
    while sent < frames.len()
        && let Poll::Ready(count) = stream.try_write(&frames[sent..])?
    {
        sent += count;
    }
    Ok(sent)
}
