//! Client authentication: verifies a token and checks that its session is still valid.
//!
//! Invariant: a token's claims are not trusted until its signature has been verified. The signature is verified only
//! once, normally by a remote core node as part of the session check. That node confirms the verification by returning
//! a short credential (a token proof). If there is no remote core node, or it does not respond, this gateway verifies
//! the signature.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use fanout::service::{is_api_key, is_service_key};
use fanout::{Code, RequestError};
use logstore::id::UserId;

use super::gateway::Gateway;
use crate::auth::{Claims, Role};
use crate::backend::{Caller, ConnectionHandle, SessionCheckBody};
use crate::edge::connection::Connection;
use crate::wire::body::{encode, parse};
use crate::wire::operation::Operation;
use crate::wire::proto;

/// The result of checking whether a client's sign-in session is still valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SessionStatus {
    /// The user is signed in.
    In,
    /// The session has ended, or no core node accepts the key that signed the token.
    Over(RequestError),
    /// Whether the caller's session is still valid cannot be determined: no core node is responding, or the caller is
    /// an administrator, who has a key but no account.
    Unknown,
}

impl Gateway {
    /// Authenticates a connection by its token or bot API key. Returns the claims, and whether the session was
    /// confirmed as valid before the timeout `within`. A session that is known to have ended is refused.
    pub(crate) async fn authenticate(
        &self,
        connection: &Connection,
        shown: &str,
        device: &SessionCheckBody,
        within: Duration,
    ) -> Result<(Claims, bool), RequestError> {
        if is_service_key(shown) {
            let why = "a service key is valid only as the bearer token of a request to POST /v1/OPERATION";
            return Err(RequestError::new(Code::Unauthenticated, why));
        }
        let exchanged = if is_api_key(shown) { Some(self.exchange_api_key(shown).await?) } else { None };
        let token = exchanged.as_deref().unwrap_or(shown);
        let verifies = self.core().verifies_tokens();
        let claims = if verifies { self.read(token).await? } else { self.verify(token).await? };
        if claims.role == Role::Admin && connection.refuses_administrators() {
            let message = "this server has an admin_listen address, so this port accepts no administrator's token";
            return Err(RequestError::new(Code::Unauthenticated, message));
        }
        self.core().register_token(connection, token);
        let caller = Caller { connection: connection.id(), ..Caller::of(&claims) };
        let session_checks = self.session_checks.acquire().await;
        let standing = self
            .admission_throttle
            .throttle_remote_token_check(|| tokio::time::timeout(within, self.session_status(caller, device)))
            .await
            .unwrap_or(SessionStatus::Unknown);
        drop(session_checks);
        match standing {
            SessionStatus::Over(why) => Err(why),
            // A core node running an older release responds without verifying the token, and so returns no proof of
            // verification.
            SessionStatus::In if !verifies || connection.has_token_proof() => Ok((claims, true)),
            SessionStatus::In => Ok((self.verify(token).await?, true)),
            SessionStatus::Unknown if verifies => Ok((self.verify(token).await?, false)),
            SessionStatus::Unknown => Ok((claims, false)),
        }
    }

    /// Verifies a token, and checks that it has the same identity (user, role and session) as the token that `caller`
    /// is signed in with.
    pub(crate) async fn verify_for_caller(&self, token: &str, caller: Caller) -> Result<Claims, RequestError> {
        let claims = self.verify(token).await?;
        if (caller.user, caller.role, caller.session) != (claims.user, claims.role, claims.session) {
            let message = "the token belongs to another user or session than this connection: reconnect to use it";
            return Err(RequestError::new(Code::Forbidden, message));
        }
        Ok(claims)
    }

    /// Replaces a signed-in connection's credential with a verified token, whose identity is `caller`. Fails if a core
    /// node refuses the token before the timeout `within` elapses.
    pub(crate) async fn replace_token(
        &self,
        connection: &Arc<Connection>,
        caller: Caller,
        token: &str,
        within: Duration,
    ) -> Result<(), RequestError> {
        let previous = connection.credential();
        self.core().register_token(&**connection, token);
        let device = describe_device(connection).following(connection.caller().minted);
        let Ok(SessionStatus::Over(why)) = tokio::time::timeout(within, self.session_status(caller, &device)).await
        else {
            connection.set_caller(caller);
            self.close_if_key_revoked(connection);
            return Ok(());
        };
        connection.set_credential(&previous);
        self.close_if_session_ended(connection);
        Err(why)
    }

    /// Exchanges a bot's API key for an access token by asking a core node, because only core nodes can verify API
    /// keys.
    async fn exchange_api_key(&self, api_key: &str) -> Result<String, RequestError> {
        let login = encode(&proto::BotLogin { api_key: api_key.to_owned() }).freeze();
        let answer = self.core().clone().answer(Caller::NOBODY, Operation::BotLogin, login).await?;
        Ok(parse::<proto::Tokens>(answer)?.access_token)
    }

    /// Returns the token that authenticates one HTTP request. If `bearer` is a service key, a core node exchanges it
    /// for a token. That token acts as the user named by `act_as`, or else as the service key itself. Any other
    /// credential is returned unchanged.
    pub(crate) async fn resolve_bearer(
        &self,
        from: IpAddr,
        bearer: &str,
        act_as: Option<&str>,
    ) -> Result<String, RequestError> {
        if !is_service_key(bearer) {
            let needs_key =
                || RequestError::new(Code::Forbidden, "Skein-Act-As needs a service key as the bearer token");
            // A request without any token is passed through here, and is refused later as unauthenticated.
            return if act_as.is_none() || bearer.is_empty() { Ok(bearer.to_owned()) } else { Err(needs_key()) };
        }
        let request = proto::ExchangeServiceKey { key: bearer.into(), act_as: act_as.unwrap_or_default().into() };
        let body = encode(&request).freeze();
        let exchange = self.core().clone().answer(Caller::NOBODY, Operation::ExchangeServiceKey, body);
        let answer = self.limiter().limit_service_key_check(from, bearer, exchange).await?;
        Ok(parse::<proto::Tokens>(answer)?.access_token)
    }

    /// Returns the reason if a core node says, before the timeout `within`, that the caller has been signed out.
    pub(crate) async fn session_end(&self, caller: Caller, within: Duration) -> Option<RequestError> {
        let device = SessionCheckBody::default();
        match tokio::time::timeout(within, self.session_status(caller, &device)).await {
            Ok(SessionStatus::Over(why)) if why.code == Code::SessionOver => Some(why),
            _ => None,
        }
    }

    /// Asks a core node whether the caller is still signed in. The check is repeated while the caller stays connected,
    /// which also counts the session as used.
    pub(super) async fn session_status(&self, caller: Caller, device: &SessionCheckBody) -> SessionStatus {
        if caller.user == UserId(0) {
            return SessionStatus::Unknown;
        }
        match self.core().clone().answer(caller, Operation::ListSessions, device.to_bytes()).await {
            Ok(_) => SessionStatus::In,
            Err(fault) if matches!(fault.code, Code::SessionOver | Code::Unauthenticated) => SessionStatus::Over(fault),
            Err(_) => SessionStatus::Unknown,
        }
    }
}

/// Describes a connection's device, if it has subscribed to live delivery.
pub(super) fn describe_device(connection: &Connection) -> SessionCheckBody {
    connection.device().map_or_else(SessionCheckBody::default, |device| {
        SessionCheckBody::of_device(&device.name, device.class as u32, &device.client, true)
    })
}
