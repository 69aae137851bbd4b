//! The finished calls of an HTTP connection, for the runtime to send.

use bytes::Bytes;
use quoin_etcd::Status;

/// A call of etcd's API with a response, or a piece of one, that is ready to be sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallResponse {
    /// The stream of the call, as passed to
    /// [`HttpConnection::call`](crate::HttpConnection::call).
    pub stream: u64,
    /// The end of the response's message in [`CallResponses::bytes`]; it begins at the end of the
    /// previous one.
    pub end: usize,
    /// The error, if the call was refused; it then has no message.
    pub refused: Option<Status>,
    /// Whether the message belongs to a subscription, such as a watch. It then does not count as
    /// the response to a request.
    pub unsolicited: bool,
    /// The number of messages that begin here; more than one only after [`CallResponses::join_unasked`].
    pub count: usize,
    /// Whether the message is incomplete, or not the last one:
    /// [`HttpConnection::continue_response`](crate::HttpConnection::continue_response) produces
    /// more.
    pub more: bool,
}

/// Finished calls and their messages, which are stored one after the other, each with its gRPC
/// prefix.
#[derive(Debug, Default)]
pub struct CallResponses {
    /// The messages.
    pub bytes: Vec<u8>,
    /// The calls, in the order of the messages.
    pub list: Vec<CallResponse>,
}

impl CallResponses {
    /// Joins neighbouring unsolicited messages of the same stream, so that they can be sent
    /// together.
    pub fn join_unasked(&mut self) {
        self.list.dedup_by(|next, last| {
            let joins = next.stream == last.stream && next.unsolicited && last.unsolicited;
            if joins {
                last.end = next.end;
                last.count += next.count;
            }
            joins
        });
    }

    /// Returns the finished calls, each with its message.
    pub fn into_messages(self) -> impl Iterator<Item = (CallResponse, Bytes)> {
        let bytes = Bytes::from(self.bytes);
        let mut begin = 0;
        self.list.into_iter().map(move |response| {
            let message = bytes.slice(begin..response.end);
            begin = response.end;
            (response, message)
        })
    }
}
