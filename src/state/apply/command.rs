//! A command of the log, decoded.

use super::{BumpCommand, Envelope, LargeChange, SessionCommand, large_changes, validate};
use crate::auth::Change;
use crate::command;
use crate::command::{Batch, CommandError, CommandKind};
use crate::limits;
use quoin_protocol::api::Request;
use quoin_protocol::wire::Malformed;

/// One command of an entry.
#[derive(Debug, Clone)]
pub struct Command<'e, W> {
    /// Returned with the outcome; not used here.
    pub waiter: W,
    /// What the command does.
    pub action: Action<'e>,
    /// What it carries beside that.
    pub envelope: Envelope<'e>,
}

/// Why a batch cannot be decoded.
#[derive(Debug)]
pub enum DecodeError {
    /// Its framing is invalid.
    Framing(CommandError),
    /// The command with this index is invalid.
    Command(usize, Malformed),
}

impl From<CommandError> for DecodeError {
    fn from(error: CommandError) -> DecodeError {
        DecodeError::Framing(error)
    }
}

impl<'e, W> Command<'e, W> {
    /// Decodes the commands of a batch. `waiter` converts the id that the front has given to each.
    pub fn decode_batch(
        bytes: &'e [u8],
        waiter: impl Fn(u64) -> W,
    ) -> Result<Vec<Command<'e, W>>, DecodeError> {
        let count = Batch::head(bytes).map_or(0, |(_, count)| count as usize);
        let mut commands = Vec::with_capacity(count.min(limits::BATCH_COMMANDS_MAX));
        Batch::decode_each::<DecodeError>(bytes, |batch, command| {
            let at = commands.len();
            let malformed = |error| DecodeError::Command(at, error);
            commands.push(Command {
                waiter: waiter(command.waiter),
                action: Action::decode(&command).map_err(malformed)?,
                envelope: Envelope::decode(batch, &command).map_err(malformed)?,
            });
            Ok(())
        })?;
        Ok(commands)
    }
}

/// What a command does.
#[derive(Debug, Clone)]
pub enum Action<'e> {
    /// It executes a request, which is decoded but not validated. The kind says what a transaction may
    /// read, and whether values are compressed.
    Store(Request<'e>, CommandKind),
    /// It changes users or roles.
    Auth(Box<Change>),
    /// It continues, opens or closes the session of its envelope.
    Session(SessionCommand),
    /// It records that a revision bump is due, or carries it out.
    Bump(BumpCommand),
}

impl<'e> Action<'e> {
    /// Decodes the body of a command.
    #[inline(always)]
    pub fn decode(command: &command::Command<'e>) -> Result<Action<'e>, Malformed> {
        match command.kind {
            CommandKind::Auth => Change::decode(command.body)
                .map(|change| Action::Auth(Box::new(change)))
                .ok_or(Malformed::BadValue("change of users")),
            CommandKind::Session => SessionCommand::decode(command.body).map(Action::Session),
            CommandKind::Bump => BumpCommand::decode(command.body).map(Action::Bump),
            kind => Ok(Action::Store(command.request()?, kind)),
        }
    }

    /// Returns the request, if the command executes one.
    #[inline]
    pub fn request(&self) -> Option<&Request<'e>> {
        match self {
            Action::Store(request, _) => Some(request),
            Action::Auth(_) | Action::Session(_) | Action::Bump(_) => None,
        }
    }

    /// Returns whether the command is refused on a full disk.
    pub fn adds_data(&self) -> bool {
        match self {
            Action::Store(request, _) => validate::adds_data(request),
            Action::Auth(change) => change.adds_data(),
            // The deletes that free space need a session, too, and all sessions together are small.
            Action::Session(_) => false,
            Action::Bump(_) => false,
        }
    }

    /// Returns the changes of keys that may be far larger than the command.
    pub fn large_changes(&self) -> Vec<LargeChange<'_>> {
        self.request().map(large_changes).unwrap_or_default()
    }
}
