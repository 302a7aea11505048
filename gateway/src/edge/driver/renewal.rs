//! The handler for `token.renew`, which extends the life of an open connection.
//!
//! Invariants:
//!
//! - A renewal changes only when the connection expires: never its user, role or session, and never to an earlier time.
//!   A new minted token joins the session of the one that it replaces.
//! - After a refused renewal, the connection keeps its current token.

use std::sync::Arc;

use bytes::Bytes;
use fanout::RequestError;
use logstore::id::TimeMs;

use super::hello::SESSION_CHECK_TIMEOUT;
use crate::auth::Claims;
use crate::backend::Caller;
use crate::edge::connection::Connection;
use crate::edge::session::Gateway;
use crate::wire::body::{encode, parse};
use crate::wire::frame::Header;
use crate::wire::operation::Operation;
use crate::wire::proto;

/// The state needed to answer a connection's request to renew its token.
pub(super) struct TokenRenewalRequest {
    pub(super) gateway: Arc<Gateway>,
    pub(super) connection: Arc<Connection>,
    pub(super) caller: Caller,
    /// When the connection's current token expires.
    pub(super) expires: TimeMs,
}

impl TokenRenewalRequest {
    /// Answers a token renewal request. Returns the new token's claims if the connection now uses that token.
    pub(super) async fn answer(self, header: Header, body: Bytes) -> Option<Claims> {
        let in_flight = self.connection.begin(body.len());
        match self.replace_token(body).await {
            Ok(claims) => {
                let expires = claims.as_ref().map_or(self.expires, |claims| claims.expires);
                let reply = encode(&proto::RenewTokenReply { expires_at_ms: expires.0 });
                in_flight.reply(header.operation, header.request_id, |out| out.extend_from_slice(&reply));
                claims
            }
            Err(error) => {
                self.gateway.metrics().count_refusal(error.code);
                in_flight.refuse(header.operation, header.request_id, &Operation::RenewToken.told(error));
                None
            }
        }
    }

    async fn replace_token(&self, body: Bytes) -> Result<Option<Claims>, RequestError> {
        let proto::RenewToken { token } = parse(body)?;
        let claims = self.gateway.verify_for_caller(&token, self.caller).await?;
        if claims.expires <= self.expires {
            return Ok(None);
        }
        let caller = Caller { connection: self.caller.connection, ..Caller::of(&claims) };
        self.gateway.replace_token(&self.connection, caller, &token, SESSION_CHECK_TIMEOUT).await?;
        Ok(Some(claims))
    }
}
