//! The commands that concern a session itself.

use quoin_protocol::wire::{Malformed, OwnWrites};

/// What a command does with the session that its envelope names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionCommand {
    /// It continues the session, or opens another one if the store does not have it.
    Attach {
        /// The id that a new session gets.
        new_id: u64,
        /// With these, the store checks that no copy of the client has used the session.
        own_writes: Option<OwnWrites>,
    },
    /// It ends the session.
    Close,
}

impl SessionCommand {
    /// Returns the body of the command in the log.
    pub fn encode(&self) -> Vec<u8> {
        let SessionCommand::Attach { new_id, own_writes } = self else {
            return Vec::new();
        };
        let mut body = new_id.to_le_bytes().to_vec();
        if let Some(own_writes) = own_writes {
            own_writes.encode(&mut body);
        }
        body
    }

    /// Decodes what [`SessionCommand::encode`] has returned.
    pub fn decode(body: &[u8]) -> Result<SessionCommand, Malformed> {
        if body.is_empty() {
            return Ok(SessionCommand::Close);
        }
        let (new_id, rest) = body
            .split_first_chunk()
            .ok_or(Malformed::BadValue("session"))?;
        Ok(SessionCommand::Attach {
            new_id: u64::from_le_bytes(*new_id),
            own_writes: OwnWrites::decode(rest)?,
        })
    }
}
