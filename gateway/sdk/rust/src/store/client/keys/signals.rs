//! Encrypts the signals of calls in encrypted conversations.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;

use crate::calls::SignalCipher;
use crate::store::client::{Client, SharedClientState, Store, StoreError};
use crate::{CallSignal, Error};

impl Client {
    pub(in crate::store::client) fn signal_cipher(&self) -> Option<Box<dyn SignalCipher>> {
        Some(Box::new(self.shared.clone()))
    }
}

impl SignalCipher for Arc<SharedClientState> {
    fn seal<'a>(&'a self, signal: &'a CallSignal) -> BoxFuture<'a, Result<Option<String>, Error>> {
        let seal = async move {
            let call = signal.id;
            if !self.ask_if_encrypted(call.0).await? {
                return Ok(None);
            }
            let history = self.with_store(Store::history).await?;
            Ok(Some(self.keyring().await?.seal_signal(&history, call, signal.number, &signal.data).await?))
        };
        seal.map(|sealed| sealed.map_err(to_error)).boxed()
    }

    fn open<'a>(&'a self, signal: &'a CallSignal) -> BoxFuture<'a, Result<Option<String>, Error>> {
        let open = async move {
            let call = signal.id;
            if !self.ask_if_encrypted(call.0).await? {
                return Ok(None);
            }
            Ok(Some(self.keyring().await?.open_signal(call, signal.number, &signal.data).await?))
        };
        open.map(|opened| opened.map_err(to_error)).boxed()
    }
}

fn to_error(error: StoreError) -> Error {
    if let StoreError::Client(error) = error { error } else { Error::Closed { reason: error.to_string() } }
}
