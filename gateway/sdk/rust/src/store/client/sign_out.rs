//! Empties the store when its session ends for good. Unless the user has asked for that here, the send queue stays.
//!
//! Invariant: the received data is gone before [`Updates::next`](super::Updates::next) returns the error that says so.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use skein_model::Code;

use super::{Client, Store, StoreError, Worker};
use crate::store::tables::SessionEnd;
use crate::{SessionOptions, SessionOver, SignOut, TokenSource, end_session};

/// The arguments with which a client started, for signing out without its connection.
pub(super) struct SignIn {
    pub server: String,
    pub options: SessionOptions,
    pub tokens: Arc<dyn TokenSource>,
}

impl Client {
    /// Ends the session on the server, stops the client and empties the store, including the send queue. It also
    /// works while the client is offline, suspended or stopped, and then makes a connection of its own.
    ///
    /// Returns whether the session is over on the server. The application then deletes its tokens. Otherwise the store
    /// is emptied all the same, and the application keeps the tokens only to pass them to [`end_session`] later.
    pub async fn sign_out(&self) -> Result<bool, StoreError> {
        let mut has_ended = self.shared.session_over.get().is_some();
        if let Ok(connection) = self.connection() {
            let answer = connection.sign_out(SignOut::Current).await;
            has_ended = answer.err().is_none_or(|error| error.code() == Some(Code::SessionOver));
        }
        // Once the store has passed to another sign-in, the token source may have passed to it too.
        let owner = self.shared.with_store(Store::user_unless_emptied).await;
        self.shared.has_signed_out.store(true, Ordering::SeqCst);
        self.close();
        let cleared = self.shared.with_store(Store::clear).await;
        if !has_ended && !matches!(owner, Err(StoreError::SignedOut)) {
            let SignIn { server, options, tokens } = &self.shared.sign_in;
            let user = owner.ok().flatten().map(|user| user.id);
            has_ended = end_session(server, options, &**tokens, user).await.is_ok();
        }
        cleared.map(|()| has_ended)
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
