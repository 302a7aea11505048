//! Closes the connections whose tokens have ended with the service key that minted them.
//!
//! Invariant: a connection is compared with the ended minters whenever those change, and after it has got a new caller.
//! So one that signs in during a revocation is closed too.

use std::sync::{Arc, Weak};

use fanout::{Code, RequestError};
use tokio::sync::watch;

use super::gateway::{Gateway, close_when_answered};
use crate::edge::connection::Connection;

/// Checks all connections after each revocation, for as long as the gateway and its settings exist.
pub(super) async fn follow(gateway: Weak<Gateway>, mut ended_minters: watch::Receiver<Vec<u32>>) {
    while ended_minters.changed().await.is_ok() {
        let Some(gateway) = gateway.upgrade() else { return };
        for connection in gateway.registry.all() {
            gateway.close_if_key_revoked(&connection);
            tokio::task::coop::consume_budget().await;
        }
    }
}

impl Gateway {
    /// Closes a connection if this process knows that its token has ended with a service key.
    pub(crate) fn close_if_key_revoked(&self, connection: &Arc<Connection>) {
        let minter = connection.caller().minter;
        if minter != 0 && self.ended_minters.borrow().contains(&minter) {
            let why = RequestError::new(Code::SessionOver, "the service key that minted this token has been revoked");
            self.runtime.spawn(close_when_answered(Arc::clone(connection), why));
        }
    }
}
