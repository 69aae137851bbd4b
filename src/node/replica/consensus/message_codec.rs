//! Raft messages as bytes, for the connections between members. `docs/reference/peer-protocol.md` describes them.
//!
//! The raft crate's own encoding is not used: its parser recurses without limit on malicious input.
//! The data of entries is not copied when a message is decoded.

use super::message_check::{MAX_ENTRIES, RaftMessage};
use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

/// The types of messages that members send each other, with their numbers.
const TYPES: [(u8, MessageType); 11] = [
    (1, MessageType::MsgAppend),
    (2, MessageType::MsgAppendResponse),
    (3, MessageType::MsgRequestVote),
    (4, MessageType::MsgRequestVoteResponse),
    (5, MessageType::MsgRequestPreVote),
    (6, MessageType::MsgRequestPreVoteResponse),
    (7, MessageType::MsgHeartbeat),
    (8, MessageType::MsgHeartbeatResponse),
    (9, MessageType::MsgTimeoutNow),
    (10, MessageType::MsgReadIndex),
    (11, MessageType::MsgReadIndexResp),
];

impl RaftMessage {
    /// Appends the message to `out`, without its sender and recipient. Returns `false` if messages
    /// of this type are not sent to others.
    pub fn encode(&self, out: &mut Vec<u8>) -> bool {
        let m = &self.message;
        let Some((number, _)) = TYPES.iter().find(|(_, kind)| *kind == m.get_msg_type()) else {
            return false;
        };
        out.extend_from_slice(&[*number, u8::from(m.reject)]);
        let numbers = [
            m.term,
            m.log_term,
            m.index,
            m.commit,
            m.commit_term,
            m.reject_hint,
            m.request_snapshot,
        ];
        for number in numbers {
            out.extend_from_slice(&number.to_le_bytes());
        }
        put_bytes(out, &m.context);
        out.extend_from_slice(&(m.entries.len() as u32).to_le_bytes());
        for entry in m.entries.iter() {
            out.extend_from_slice(&entry.term.to_le_bytes());
            out.extend_from_slice(&entry.index.to_le_bytes());
            out.push(entry.get_entry_type() as u8);
            put_bytes(out, &entry.context);
            put_bytes(out, &entry.data);
        }
        true
    }

    /// Decodes a message that `from` has sent to `to`; `None` if the bytes are malformed. Nothing
    /// else is checked here; [`message_check`](super::message_check) does that.
    pub fn decode(from: u64, to: u64, bytes: Bytes) -> Option<RaftMessage> {
        let mut fields = Fields { rest: bytes };
        let number = fields.byte()?;
        let reject = fields.byte()?;
        let mut message = Message::default();
        let (_, kind) = TYPES.iter().find(|(known, _)| *known == number)?;
        message.set_msg_type(*kind);
        message.from = from;
        message.to = to;
        message.reject = match reject {
            0 => false,
            1 => true,
            _ => return None,
        };
        for field in [
            &mut message.term,
            &mut message.log_term,
            &mut message.index,
            &mut message.commit,
            &mut message.commit_term,
            &mut message.reject_hint,
            &mut message.request_snapshot,
        ] {
            *field = fields.number()?;
        }
        message.context = fields.bytes()?;
        let count = fields.length()?;
        if count > MAX_ENTRIES {
            return None;
        }
        let mut entries = Vec::new();
        for _ in 0..count {
            entries.push(fields.entry()?);
        }
        message.entries = entries.into();
        fields.rest.is_empty().then_some(RaftMessage { message })
    }
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

/// Reads the fields of a message in order.
struct Fields {
    rest: Bytes,
}

impl Fields {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let bytes = *self.rest.first_chunk::<N>()?;
        let _ = self.rest.split_to(N);
        Some(bytes)
    }

    fn byte(&mut self) -> Option<u8> {
        self.take::<1>().map(|[byte]| byte)
    }

    fn number(&mut self) -> Option<u64> {
        self.take().map(u64::from_le_bytes)
    }

    fn length(&mut self) -> Option<usize> {
        self.take().map(|bytes| u32::from_le_bytes(bytes) as usize)
    }

    fn bytes(&mut self) -> Option<Bytes> {
        let length = self.length()?;
        (length <= self.rest.len()).then(|| self.rest.split_to(length))
    }

    fn entry(&mut self) -> Option<Entry> {
        let mut entry = Entry {
            term: self.number()?,
            index: self.number()?,
            ..Entry::default()
        };
        entry.set_entry_type(match self.byte()? {
            0 => EntryType::EntryNormal,
            2 => EntryType::EntryConfChangeV2,
            _ => return None,
        });
        entry.context = self.bytes()?;
        entry.data = self.bytes()?;
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn message(kind: MessageType) -> RaftMessage {
        let mut message = Message {
            from: 1,
            to: 2,
            term: 3,
            log_term: 4,
            index: 5,
            commit: 6,
            commit_term: 7,
            reject: true,
            reject_hint: 8,
            request_snapshot: 9,
            context: b"ctx".to_vec().into(),
            ..Message::default()
        };
        message.set_msg_type(kind);
        message.entries = vec![Entry {
            term: 10,
            index: 11,
            data: b"data".to_vec().into(),
            ..Entry::default()
        }]
        .into();
        RaftMessage { message }
    }

    fn decode(bytes: &[u8]) -> Option<RaftMessage> {
        RaftMessage::decode(1, 2, bytes.to_vec().into())
    }

    #[test]
    fn every_message_survives_the_connection() {
        for (_, kind) in TYPES {
            let (message, mut bytes) = (message(kind), Vec::new());
            assert!(message.encode(&mut bytes));
            assert_eq!(decode(&bytes), Some(message));
            for length in 0..bytes.len() {
                assert_eq!(decode(&bytes[..length]), None);
            }
            bytes.push(0);
            assert_eq!(decode(&bytes), None);
        }
        assert!(!message(MessageType::MsgHup).encode(&mut Vec::new()));
    }

    #[test]
    fn the_format_is_what_it_was() {
        let mut bytes = Vec::new();
        message(MessageType::MsgAppend).encode(&mut bytes);
        let mut expected = vec![1, 1];
        for number in [3u64, 4, 5, 6, 7, 8, 9] {
            expected.extend_from_slice(&number.to_le_bytes());
        }
        expected.extend_from_slice(b"\x03\0\0\0ctx\x01\0\0\0");
        expected.extend_from_slice(b"\x0a\0\0\0\0\0\0\0\x0b\0\0\0\0\0\0\0\0");
        expected.extend_from_slice(b"\0\0\0\0\x04\0\0\0data");
        assert_eq!(bytes, expected);
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            decode(&bytes);
        }
    }
}
