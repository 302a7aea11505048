//! Tells the server's timelines apart. A restore changes the server's history id, but a start from an old disk does not.
//!
//! Invariant: every history in a row is a *local history*: the server's id, followed by the number of rollbacks that the
//! device has been told of, unless that is 0. So the rest of the keyring takes a rollback for a restore.

use super::transaction::Transaction;
use super::{Failure, Host, Keyring, rows};

impl<H: Host> Keyring<H> {
    /// Says that the server has lost data but kept its history id. Call it before opening anything that follows the reset,
    /// and before discarding the cursor, so that a crash brings the reset again. Then call [`Keyring::connected`].
    pub async fn rolled_back(&self) -> Result<(), Failure> {
        without_conflict!(self.count_rollback())
    }

    async fn count_rollback(&self) -> Result<(), Failure> {
        let mut transaction = self.begin();
        let count = transaction.get(rows::rollbacks()).await?;
        transaction.put(rows::rollbacks(), &count.wrapping_add(1));
        transaction.commit().await
    }

    pub(super) async fn local_history(&self, history: &[u8]) -> Result<Vec<u8>, Failure> {
        self.begin().local_history(history).await
    }
}

impl<H: Host> Transaction<'_, H> {
    pub(super) async fn local_history(&mut self, history: &[u8]) -> Result<Vec<u8>, Failure> {
        Ok(match self.get(rows::rollbacks()).await? {
            0 => history.to_vec(),
            count => [history, &count.to_be_bytes()[..]].concat(),
        })
    }
}
