//! Empties the store when its session ends for good. Unless the user has asked for that here, the send queue stays.
//!
//! Invariant: the received data is gone before [`Updates::next`](super::Updates::next) returns the error that says so.

use std::sync::atomic::Ordering;

use skein_model::Code;

use super::{Client, Store, StoreError, Worker};
use crate::store::tables::SessionEnd;
use crate::{SessionOver, SignOut};

impl Client {
    /// Ends the session on the server, stops the client and empties the store, including the send queue. It also
    /// works after the server has ended the session.
    ///
    /// The store is emptied even without a connection. The result is then false: the session and its push notifications
    /// last until it expires, or is ended from another device. In either case, the application must delete its tokens.
    pub async fn sign_out(&self) -> Result<bool, StoreError> {
        let connection = self.connection().ok();
        let mut has_ended = false;
        if let Some(connection) = connection {
            let answer = connection.sign_out(SignOut::Current).await;
            has_ended = answer.err().is_none_or(|error| error.code() == Some(Code::SessionOver));
        }
        self.shared.has_signed_out.store(true, Ordering::SeqCst);
        self.close();
        self.shared.with_store(Store::clear).await?;
        Ok(has_ended)
    }
}

impl Worker {
    /// Empties the store if the session was ended, and returns the error to report. After a token has merely expired,
    /// the user may well return, so the store stays.
    pub(super) async fn clear_store_if_signed_out(&self, error: StoreError) -> StoreError {
        if self.shared.has_signed_out.load(Ordering::SeqCst) {
            return self.shared.with_store(Store::clear).await.err().unwrap_or(StoreError::SignedOut);
        }
        let SessionOver { history, is_account_deleted } = self.shared.session_over.get().cloned().unwrap_or_default();
        let end = match &error {
            _ if is_account_deleted => SessionEnd::AccountDeleted,
            StoreError::Client(error) if error.code() == Some(Code::SessionOver) => SessionEnd::SignedOut,
            StoreError::Client(error) if error.code() == Some(Code::NoSuchUser) => SessionEnd::AccountDeleted,
            _ => return error,
        };
        self.shared.with_store(move |store| store.clear_received(end, &history)).await.err().unwrap_or(error)
    }
}
