//! Commands that the replica itself proposes. Nobody waits for their replies.

use bytes::Bytes;
use quoin_protocol::api::{AlarmAction, AlarmKind, AlarmRequest, Request};
use quoin_state::apply::BumpCommand;
use quoin_state::command::{BatchBuilder, CommandKind, INTERNAL_FRONT, Incarnation};
use quoin_state::limits;

const _: () = assert!(limits::FRONTS_MAX < INTERNAL_FRONT);

/// Collects the replica's own commands until they are proposed as one batch.
#[derive(Debug)]
pub struct InternalCommands {
    batch: BatchBuilder,
}

impl InternalCommands {
    pub fn new(incarnation: Incarnation) -> InternalCommands {
        InternalCommands {
            batch: BatchBuilder::new(
                incarnation,
                INTERNAL_FRONT,
                limits::COMMAND_BYTES_MAX,
                u32::MAX,
            ),
        }
    }

    /// Adds a command. One batch always has space for the commands of a turn: they are few, and the
    /// largest lists a few hundred leases, with two dozen bytes each.
    pub fn add(&mut self, request: &Request<'_>) {
        let pushed = self.batch.push_request(0, request, None);
        assert!(pushed.is_ok(), "a few small commands fit a batch");
    }

    /// Adds a command that concerns the revision bump.
    pub fn add_bump(&mut self, command: BumpCommand) {
        let pushed = self.batch.push(0, CommandKind::Bump, &command.encode());
        assert!(pushed.is_ok(), "a few small commands fit a batch");
    }

    /// Adds the command that raises an alarm for a member.
    pub fn raise_alarm(&mut self, kind: AlarmKind, member_id: u64) {
        self.add(&Request::Alarm(AlarmRequest {
            action: AlarmAction::Activate,
            member_id,
            alarm: Some(kind),
        }));
    }

    /// Returns the collected commands as one batch, if there are any.
    pub fn take(&mut self) -> Option<Bytes> {
        Some(self.batch.take()?.bytes)
    }
}
