//! The errors of requests.

/// Defines [`Error`] from one table: the number in the native protocol, and the exact text that etcd's
/// clients match on.
macro_rules! errors {
    ($($(#[$doc:meta])* $name:ident = $code:literal, $message:literal;)*) => {
        /// Why a request failed. Text and status code are etcd's, because clients match on them.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        #[repr(u16)]
        #[non_exhaustive]
        pub enum Error {
            $($(#[$doc])* $name = $code,)*
        }

        impl Error {
            /// All errors, in the order of their codes.
            pub const ALL: [Error; [$($code),*].len()] = [$(Error::$name),*];

            /// Returns the exact text that etcd's clients match on.
            pub fn message(self) -> &'static str {
                match self {
                    $(Error::$name => $message,)*
                }
            }
        }
    };
}

errors! {
    /// The key is empty.
    EmptyKey = 1, "etcdserver: key is not provided";
    /// `ignore_value` or `ignore_lease` on a key that does not exist, or an empty operation in a
    /// transaction.
    KeyNotFound = 2, "etcdserver: key not found";
    /// A value given together with `ignore_value`.
    ValueProvided = 3, "etcdserver: value is provided";
    /// A lease given together with `ignore_lease`.
    LeaseProvided = 4, "etcdserver: lease is provided";
    /// A transaction with more operations than allowed.
    TooManyOps = 5, "etcdserver: too many operations in txn request";
    /// A transaction that writes the same key twice.
    DuplicateKey = 6, "etcdserver: duplicate key given in txn request";
    /// An unknown sort order or target.
    InvalidSortOption = 7, "etcdserver: invalid sort option";
    /// A request over the size limit.
    RequestTooLarge = 8, "etcdserver: request is too large";
    /// The revision has been compacted.
    Compacted = 9, "etcdserver: mvcc: required revision has been compacted";
    /// The revision does not exist yet.
    FutureRevision = 10, "etcdserver: mvcc: required revision is a future revision";
    /// The storage quota or the disk is full.
    NoSpace = 11, "etcdserver: mvcc: database space exceeded";
    /// More requests in flight than allowed.
    TooManyRequests = 12, "etcdserver: too many requests";
    /// The lease does not exist.
    LeaseNotFound = 13, "etcdserver: requested lease not found";
    /// Stored data does not match its checksum, or the alarm `Corrupt` is raised.
    Corrupt = 14, "etcdserver: corrupt cluster";
    /// The cluster has no leader at the moment.
    NoLeader = 15, "etcdserver: no leader";
    /// The leader changed while the request waited; a write had no effect, and never will.
    LeaderChanged = 16, "etcdserver: leader changed";
    /// The server is stopping; a write's outcome is unknown.
    Stopped = 17, "etcdserver: server stopped";
    /// The request waited too long; a write's outcome is unknown.
    Timeout = 18, "etcdserver: request timed out";
    /// The call exists in the API, but this server does not implement it.
    Unimplemented = 19, "etcdserver: not implemented";
    /// The response exceeds the size limit; if the request was a write, it has been applied.
    ResponseTooLarge = 20, "etcdserver: response is too large";
    /// A lease with that id exists already.
    LeaseExists = 21, "etcdserver: lease already exists";
    /// The requested TTL exceeds the limit.
    LeaseTtlTooLarge = 22, "etcdserver: too large lease TTL";
    /// A transaction that would read and delete more keys than allowed; it has changed nothing.
    TxnTooCostly = 23, "etcdserver: txn request reads or deletes too many keys; read outside of it, or split it";
    /// The store has reached the largest possible revision.
    RevisionsExhausted = 24, "etcdserver: mvcc: no revision is left for another write";
    /// The client cancelled the request in time; it had no effect.
    Cancelled = 25, "context canceled";
    /// An add to a key whose value is not a number.
    NotANumber = 26, "etcdserver: cannot add: the key's value is not a decimal 64-bit integer";
    /// An add whose sum is not a 64-bit integer.
    Overflow = 27, "etcdserver: cannot add: the sum would overflow a 64-bit integer";
    /// An add whose floor is above its ceiling.
    InvalidBounds = 28, "etcdserver: cannot add: the floor is above the ceiling";
    /// A claim with the limit 0, or one that marks without a lease.
    InvalidClaim = 29, "etcdserver: a claim needs a limit above 0, and a lease unless it deletes";
    /// One prefix of a claim begins with the other.
    PrefixesOverlap = 30, "etcdserver: the prefixes of a claim overlap";
    /// A prefix of a claim is too long, or the key of its first item or of that item's mark.
    ClaimKeyTooLong = 31, "etcdserver: a prefix, item or mark of a claim has a key of more than 4096 bytes";
    /// A claim that would skip more marked items than allowed; it has changed nothing.
    TooManyMarks = 32, "etcdserver: a claim would skip too many marked items; complete or release some";
    /// An atomic operation, while a member may run a release that lacks it.
    ClusterVersionTooLow = 33, "etcdserver: add, append and claim need cluster version 8; start or upgrade the remaining members with quoin 0.11.0 or later";
}

impl Error {
    /// Returns the error's number in the native protocol.
    pub fn code(self) -> u16 {
        self as u16
    }

    /// Returns the error with that number in the native protocol.
    pub fn from_code(code: u16) -> Option<Error> {
        Self::ALL.get(usize::from(code).checked_sub(1)?).copied()
    }

    /// Returns whether a write that failed with this error may still be applied.
    pub fn has_unknown_outcome(self) -> bool {
        matches!(
            self,
            Error::Stopped | Error::Timeout | Error::ResponseTooLarge
        )
    }
}

impl std::fmt::Display for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.message())
    }
}

impl std::error::Error for Error {}

#[cfg(test)]
mod tests {
    use super::Error;

    #[test]
    fn every_code_names_its_own_error() {
        for (at, error) in Error::ALL.into_iter().enumerate() {
            assert_eq!(usize::from(error.code()), at + 1);
            assert_eq!(Error::from_code(error.code()), Some(error));
        }
        assert_eq!(Error::from_code(0), None);
        assert_eq!(Error::from_code(Error::ALL.len() as u16 + 1), None);
    }
}
