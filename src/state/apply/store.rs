//! The interface of the applier to the writer of a tree file; tests use a model instead.

use quoin_storage::tree::{FoundKeys, TreeError, TreeWrite, Txn, Writer};

/// The only writer of a tree.
pub trait Store {
    /// A transaction in progress. If it is dropped without a commit, it changes nothing.
    type Txn<'s>: StoreTxn
    where
        Self: 's;

    /// Begins a transaction, or continues the suspended one.
    fn begin(&mut self) -> Self::Txn<'_>;

    /// Begins a transaction that fails for lack of space when its changes have created this many
    /// bytes of new pages.
    fn begin_with_limit(&mut self, new_bytes: u64) -> Self::Txn<'_>;

    /// Returns the user data of the last commit; empty at first.
    fn user_data(&self) -> &[u8];

    /// Returns whether a [`StoreTxn::commit_when_durable`] waits for a checkpoint. No transaction
    /// may begin meanwhile.
    fn is_withholding(&self) -> bool;
}

/// A transaction of a [`Store`].
pub trait StoreTxn: TreeWrite + Sized {
    /// See [`Txn::offer`].
    fn offer(&mut self, _found: FoundKeys) {}

    /// Leaves the transaction open: the next [`Store::begin`] continues it. Until then, none of its
    /// changes are visible.
    fn suspend(self);

    /// Publishes the transaction, together with the user data.
    fn commit(self, user_data: &[u8]) -> Result<(), TreeError>;

    /// Like [`StoreTxn::commit`], but publishes only when the transaction is durable.
    fn commit_when_durable(self, user_data: &[u8]) -> Result<(), TreeError>;
}

impl Store for Writer {
    type Txn<'s> = Txn<'s>;

    fn begin(&mut self) -> Txn<'_> {
        let mut txn = Writer::begin(self);
        // Space was checked before the command entered the log; see `StateMachine`.
        txn.use_reserve();
        txn
    }

    fn begin_with_limit(&mut self, new_bytes: u64) -> Txn<'_> {
        let mut txn = Store::begin(self);
        txn.limit(new_bytes);
        txn
    }

    fn user_data(&self) -> &[u8] {
        Writer::user_data(self)
    }

    fn is_withholding(&self) -> bool {
        Writer::is_withholding(self)
    }
}

impl StoreTxn for Txn<'_> {
    fn offer(&mut self, found: FoundKeys) {
        Txn::offer(self, found);
    }

    fn suspend(self) {
        Txn::suspend(self);
    }

    fn commit(self, user_data: &[u8]) -> Result<(), TreeError> {
        Txn::commit(self, user_data);
        Ok(())
    }

    fn commit_when_durable(self, user_data: &[u8]) -> Result<(), TreeError> {
        Txn::commit_when_durable(self, user_data);
        Ok(())
    }
}
