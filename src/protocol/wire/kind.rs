//! The kinds of messages.

/// Defines [`Kind`] from one table of names and numbers.
macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident = $number:literal,)*) => {
        /// The kind of a message. The number of a reply is that of its request with the top bit set;
        /// the server sends only numbers with the top bit.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        #[repr(u8)]
        #[non_exhaustive]
        pub enum Kind {
            $($(#[$doc])* $name = $number,)*
        }

        impl Kind {
            /// All kinds of this version.
            pub const ALL: [Kind; [$($number),*].len()] = [$(Kind::$name),*];

            /// Returns the kind with a number; `None` if this version does not have it.
            #[inline]
            pub fn from_u8(number: u8) -> Option<Kind> {
                match number {
                    $($number => Some(Kind::$name),)*
                    _ => None,
                }
            }
        }
    };
}

kinds! {
    /// Reads keys.
    Range = 0x01,
    /// Writes one key.
    Put = 0x02,
    /// Deletes keys.
    DeleteRange = 0x03,
    /// Runs a transaction.
    Txn = 0x04,
    /// Discards history.
    Compact = 0x05,
    /// Adds to the number that a key holds.
    Add = 0x06,
    /// Writes a key that contains its revision.
    Append = 0x07,
    /// Deletes or marks the first items that have no mark.
    Claim = 0x08,
    /// Waits until a claim could succeed.
    ClaimWait = 0x09,
    /// Checks that the server responds.
    Ping = 0x10,
    /// Returns the server's version.
    Status = 0x11,
    /// Lists, raises or clears alarms.
    Alarm = 0x12,
    /// Cancels the request with the same id. The server still answers that request.
    Cancel = 0x13,
    /// Grants a lease.
    LeaseGrant = 0x30,
    /// Revokes a lease.
    LeaseRevoke = 0x31,
    /// Renews a lease.
    LeaseKeepAlive = 0x32,
    /// Returns the remaining time of a lease.
    LeaseTimeToLive = 0x33,
    /// Lists the leases.
    Leases = 0x34,
    /// Ends expired leases. A member's command, never sent by a client.
    LeaseExpire = 0x3e,
    /// Records the remaining times of leases. A member's command, never sent by a client.
    LeaseCheckpoint = 0x3f,
    /// Returns the id of the member that leads.
    Leader = 0x40,
    /// Stores how a member can be reached. A member's command, never sent by a client.
    PublishMember = 0x4f,
    /// Creates a watch, and a watch stream if the id is new.
    WatchCreate = 0x20,
    /// Cancels a watch.
    WatchCancel = 0x21,
    /// Asks for the progress of a watch stream.
    WatchProgress = 0x22,
    /// Closes a watch stream.
    WatchClose = 0x23,
    /// Answers [`Kind::Range`].
    RangeReply = 0x81,
    /// Answers [`Kind::Put`].
    PutReply = 0x82,
    /// Answers [`Kind::DeleteRange`].
    DeleteRangeReply = 0x83,
    /// Answers [`Kind::Txn`].
    TxnReply = 0x84,
    /// Answers [`Kind::Compact`].
    CompactReply = 0x85,
    /// Answers [`Kind::Add`].
    AddReply = 0x86,
    /// Answers [`Kind::Append`].
    AppendReply = 0x87,
    /// Answers [`Kind::Claim`].
    ClaimReply = 0x88,
    /// Answers [`Kind::ClaimWait`].
    ClaimWaitReply = 0x89,
    /// Answers a [`Kind::Add`] or a [`Kind::Txn`] that a bound has cancelled.
    OutOfBounds = 0x8a,
    /// Answers [`Kind::Ping`].
    PingReply = 0x90,
    /// Answers [`Kind::Status`].
    StatusReply = 0x91,
    /// Answers [`Kind::Alarm`].
    AlarmReply = 0x92,
    /// Answers [`Kind::LeaseGrant`].
    LeaseGrantReply = 0xb0,
    /// Answers [`Kind::LeaseRevoke`].
    LeaseRevokeReply = 0xb1,
    /// Answers [`Kind::LeaseKeepAlive`].
    LeaseKeepAliveReply = 0xb2,
    /// Answers [`Kind::LeaseTimeToLive`].
    LeaseTimeToLiveReply = 0xb3,
    /// Answers [`Kind::Leases`].
    LeasesReply = 0xb4,
    /// Answers [`Kind::Leader`].
    LeaderReply = 0xc0,
    /// Answers [`Kind::WatchCreate`].
    WatchCreated = 0xa0,
    /// A watch has ended.
    WatchCancelled = 0xa1,
    /// The progress of a watch stream.
    WatchProgressed = 0xa2,
    /// A watch stream has ended.
    WatchClosed = 0xa3,
    /// Events for watches.
    WatchEvents = 0xa4,
    /// Announces that the server stops. Its id is 0.
    GoingAway = 0xfe,
    /// Refuses a request; with id 0, the whole connection.
    ErrorReply = 0xff,
}

impl Kind {
    /// Returns the number in the frame header.
    #[inline]
    pub fn number(self) -> u8 {
        self as u8
    }

    /// Whether only members create messages of this kind. A client must not send them.
    #[inline]
    pub fn is_internal(self) -> bool {
        matches!(
            self,
            Kind::LeaseExpire | Kind::LeaseCheckpoint | Kind::PublishMember
        )
    }

    /// Whether the server sends messages of this kind.
    #[inline]
    pub fn is_reply(self) -> bool {
        self.number() & 0x80 != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_number_names_its_own_kind() {
        for number in 0..=u8::MAX {
            let listed = Kind::ALL.into_iter().find(|kind| kind.number() == number);
            assert_eq!(Kind::from_u8(number), listed);
        }
    }
}
