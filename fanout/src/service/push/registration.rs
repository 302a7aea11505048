//! Registration of users' devices for push notifications.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use logstore::id::UserId;
use sequencer::state::{PushToken, StateView};
use sequencer::{Command, Level, Refusal, Token, TokenChange, TokenOf};

use crate::outbound::push::Providers;
use crate::service::backend::MinterStatus;
use crate::service::push::worker;
use crate::service::{ServiceContext, is_user_id, no_such_user};
use crate::{Code, RequestError};

/// The push token service.
pub struct Devices {
    core: Arc<ServiceContext>,
    providers: OnceLock<Providers>,
    /// Set once every shard is known to have the push worker's log position, which is never removed.
    followers_registered: AtomicBool,
}

impl Devices {
    pub(in crate::service) fn new(core: Arc<ServiceContext>) -> Devices {
        Devices { core, providers: OnceLock::new(), followers_registered: AtomicBool::new(false) }
    }

    /// Sets the providers that devices may register with. Only the first call has an effect. Until then, registration
    /// fails.
    pub fn wake_by(&self, providers: Providers) {
        let _ = self.providers.set(providers);
    }

    /// Whether this node has a push provider.
    pub(in crate::service) fn has_providers(&self) -> bool {
        self.providers.get().is_some_and(|providers| !providers.names().is_empty())
    }

    /// The name of the Web Push provider, if there is one, and the key with which clients subscribe to it.
    #[doc(hidden)]
    pub fn web_push(&self) -> Option<(&str, Bytes)> {
        self.providers.get()?.web_push()
    }

    /// Registers a device's push token for the lifetime of `session` (0 means until it is removed). Replaces the
    /// device's previous token, and unregisters any other user of this token. `minter` identifies the service key
    /// whose revocation also ends the registration, or is 0.
    pub async fn register(
        &self,
        user: UserId,
        session: u64,
        minter: u32,
        device: String,
        token: Token,
    ) -> Result<(), RequestError> {
        self.check_registration(&device, &token)?;
        let token = self.normalize(token)?;
        if !self.followers_registered.load(Ordering::Acquire) {
            worker::register_log_followers(&self.core.sequencer).await?;
            self.followers_registered.store(true, Ordering::Release);
        }
        let minter = if self.core.sequencer.level() >= Level::TWELFTH { minter } else { 0 };
        self.propose_token_change(TokenChange::Register { user, session, device, token, minter }).await
    }

    /// Unregisters a device.
    pub async fn remove(&self, user: UserId, device: String) -> Result<(), RequestError> {
        self.check_length(&device)?;
        self.propose_token_change(TokenChange::Drop { user, which: TokenOf::Device(device) }).await
    }

    /// Unregisters a device that registered without a session. If its name is unknown, unregisters all such devices.
    #[doc(hidden)]
    pub async fn remove_without_session(&self, user: UserId, device: Option<&str>) -> Result<(), RequestError> {
        self.core.home_shard_of(user).read_barrier().await?;
        for token in self.list(user).await? {
            if token.session == 0 && device.is_none_or(|name| name == token.device) {
                self.remove(user, token.device).await?;
            }
        }
        Ok(())
    }

    /// Lists a user's registered devices, oldest first.
    pub async fn list(&self, user: UserId) -> Result<Vec<PushToken>, RequestError> {
        // Log time stands still on an idle shard, so the clock must tell whether a session has expired.
        let now = self.core.clock.now();
        let signed_in = |state: &StateView<'_>| {
            let tokens = state.push_tokens(user);
            let is_signed_in = |token: &&PushToken| {
                state.user(user).is_some_and(|row| token.is_awake(row, now) && row.is_signed_in(0, row.sign_outs, now))
            };
            tokens.into_iter().filter(is_signed_in).cloned().collect()
        };
        let tokens: Vec<PushToken> = self.core.home_shard_of(user).look(signed_in).await?;
        let mut valid = Vec::with_capacity(tokens.len());
        for token in tokens {
            if self.core.minter_status(token.minter).await? == MinterStatus::Valid {
                valid.push(token);
            }
        }
        Ok(valid)
    }

    /// Whether one of the devices in `listed` has been signed out since, or on a node that the list lagged behind.
    pub(super) async fn has_lost_any(&self, user: UserId, listed: &[PushToken]) -> Result<bool, RequestError> {
        let current = self.list_current(user).await?;
        Ok(listed.iter().any(|token| !current.contains(token)))
    }

    /// Like `list`, after this node has caught up with the leader if it can.
    pub(super) async fn list_current(&self, user: UserId) -> Result<Vec<PushToken>, RequestError> {
        self.core.has_caught_up(self.core.home_shard_of(user).id()).await;
        self.list(user).await
    }

    async fn propose_token_change(&self, change: TokenChange) -> Result<(), RequestError> {
        if !is_user_id(change.user()) {
            return Err(no_such_user());
        }
        let home = self.core.home_shard_of(change.user());
        self.core.execute(home, Command::Token(Box::new(change))).await.map(drop)
    }

    fn check_registration(&self, device: &str, token: &Token) -> Result<(), RequestError> {
        self.check_length(device).and(self.check_length(&token.token))?;
        let names = self.providers.get().map(Providers::names).unwrap_or_default();
        match () {
            () if device.is_empty() || token.token.is_empty() => {
                Err(RequestError::new(Code::BadField, "a device name and a token are required"))
            }
            () if token.is_voip() && self.core.sequencer.level() < Level::ELEVENTH => Err(Refusal::NeedsUpgrade.into()),
            () if self.providers.get().is_some_and(|providers| providers.get(&token.provider).is_some()) => Ok(()),
            () if names.is_empty() => {
                Err(RequestError::new(Code::BadField, "this server has no push notification provider configured"))
            }
            () => Err(RequestError::new(Code::BadField, format!("provider: must be one of {}", names.join(", ")))),
        }
    }

    /// Tokens are compared as text, so that a device's next user takes its token from the previous one.
    fn normalize(&self, Token { provider, token }: Token) -> Result<Token, RequestError> {
        let token = match self.providers.get().and_then(|providers| providers.get(&provider)) {
            Some(provider) => provider.normalize_token(&token),
            None => Ok(token),
        };
        let token = token.map_err(|why| RequestError::new(Code::BadField, format!("token: {why}")))?;
        self.check_length(&token).map(|()| Token { provider, token })
    }

    fn check_length(&self, text: &str) -> Result<(), RequestError> {
        let most = self.core.limits.push_token_bytes;
        let too_long = || {
            RequestError::new(Code::TooLong, format!("the device name or token is too long: at most {most} bytes each"))
        };
        (text.len() as u64 <= most).then_some(()).ok_or_else(too_long)
    }
}
