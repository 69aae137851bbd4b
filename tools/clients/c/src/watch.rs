//! A single watch, on a stream of its own.

use quoin_client::recipes::watch_refusal;
use quoin_client::{Client, WatchEnd, WatchMessage, WatchStream};
use quoin_protocol::api::{Error, OwnedEvent, WatchCreate, WatchRefusal};

use crate::closable::Closable;
use crate::error::quoin_code::{QUOIN_COMPACTED, QUOIN_REFUSED};
use crate::error::{Fallible, quoin_error};

/// The requests for events read the stream, so events that nobody has asked for stay in its socket.
pub struct Watch(Closable<Reader>);

struct Reader {
    stream: WatchStream,
    /// Why the watch has ended. Each later request fails with this.
    end: Option<quoin_error>,
}

impl Watch {
    /// Waits until the server has created the watch. Also returns the revision of the store at that time.
    pub async fn open(client: &Client, create: &WatchCreate<'_>) -> Fallible<(Watch, i64)> {
        let mut stream = client.watch_stream();
        stream.watch(create);
        let mut reader = Reader { stream, end: None };
        loop {
            if let WatchMessage::Created { revision, .. } = reader.next_message().await? {
                let reader = Closable::new(reader, "the watch has been freed");
                return Ok((Watch(reader), revision));
            }
        }
    }

    /// Returns the next events. None is lost if the future is dropped.
    pub async fn next(&self) -> Fallible<Vec<OwnedEvent>> {
        let events = async {
            // Otherwise `quoin_submit` could take events, which would be lost if the loop is freed before its next
            // poll. A poll delivers what it takes.
            tokio::task::yield_now().await;
            let mut reader = self.0.turn().await?;
            reader.next_events().await
        };
        self.0.while_open(events).await
    }

    pub fn close(&self) {
        self.0.close();
    }
}

impl Reader {
    async fn next_events(&mut self) -> Fallible<Vec<OwnedEvent>> {
        loop {
            if let WatchMessage::Events { events, .. } = self.next_message().await? {
                return Ok(events);
            }
        }
    }

    async fn next_message(&mut self) -> Fallible<WatchMessage> {
        if let Some(end) = &self.end {
            return Err(end.clone());
        }
        match self.stream.next().await? {
            WatchMessage::Ended { reason, .. } => Err(self.end.insert(error_of(reason)).clone()),
            message => Ok(message),
        }
    }
}

fn error_of(end: WatchEnd) -> quoin_error {
    match end {
        WatchEnd::Compacted { revision } => {
            let message = format!(
                "the next events of the watch have been compacted; read the keys again, or watch from revision \
                 {revision} on"
            );
            quoin_error {
                server_code: Error::Compacted.code(),
                ..quoin_error::new(QUOIN_COMPACTED, message)
            }
        }
        WatchEnd::Refused { reason } if reason == WatchRefusal::EmptyRange.reason() => {
            quoin_error::invalid(reason)
        }
        WatchEnd::Refused { reason } => watch_refusal(reason).into(),
        _ => quoin_error::new(QUOIN_REFUSED, "the server has ended the watch"),
    }
}
