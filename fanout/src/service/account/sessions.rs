//! Checks, lists and ends sessions, and records their use.
//!
//! Invariants:
//!
//! - A check writes to the log only if the user's row says that a write is due, usually once an hour for each session.
//! - A check never fails because of that write, and waits for it only briefly. A later check repeats a skipped write.
//! - A client without a device name does not replace a session's named device.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared, try_join_all};
use logstore::id::{TimeMs, UserId};
use parking_lot::Mutex;
use sequencer::state::{Credential, SessionDevice, SessionSummary, StateView};
use sequencer::{Level, People, Sessions};

use super::{Accounts, account_deleted_error, session_ended_error};
use crate::service::is_user_id;
use crate::{Code, RequestError};

/// Maximum number of uses that a node writes at once, so that a wave of new connections does not delay messages.
const PENDING_USES_MAX: usize = 256;
/// How long a check waits for its write. After a normal commit, a device that has just connected is listed at once.
const USE_WAIT: Duration = Duration::from_millis(250);
/// After this long, the write of a use is abandoned, and no longer counts towards the maximum.
const USE_TIMEOUT: Duration = Duration::from_secs(5);

/// The writes in progress, by user and credential.
pub(super) type PendingUses = Arc<Mutex<HashMap<(UserId, u64), PendingUse>>>;
type PendingUse = Shared<BoxFuture<'static, ()>>;

/// A gateway's request to check that a client is still signed in.
#[derive(Clone, Debug)]
pub struct SessionCheck {
    /// The account.
    pub user: UserId,
    /// The client's token.
    pub credential: Credential,
    /// The client's device, if it has described itself.
    pub device: SessionDevice,
    /// Whether the client receives live delivery. Only then does a minted token get a session.
    pub is_attached: bool,
    /// The minted token that the client is replacing, or 0.
    pub follows: u64,
}

/// The result of checking a client that is still signed in.
struct SignedIn {
    is_use_due: bool,
    keeps_device: bool,
}

impl Accounts {
    /// Fails with [`Code::SessionOver`] if a client is no longer signed in. Otherwise counts its session as used.
    #[doc(hidden)]
    pub async fn check_session(&self, check: SessionCheck) -> Result<(), RequestError> {
        let home = self.core.home_shard_of(check.user);
        let SignedIn { is_use_due, keeps_device } = self.require_signed_in(&check).await?;
        if is_use_due && self.tracks_use() && home.handle().is_current() {
            let check = if keeps_device { SessionCheck { device: SessionDevice::default(), ..check } } else { check };
            if let Some(write) = self.begin_use(check) {
                let _ = tokio::time::timeout(USE_WAIT, write).await;
            }
        }
        Ok(())
    }

    /// Lists a user's open sessions with their expiry times.
    ///
    /// Fails with [`Code::SessionOver`] if the caller is no longer signed in. The parameter `own` is the caller's
    /// session id. If it is 0, the check instead uses `sign_outs`, the account's sign-out count as recorded in the
    /// caller's token.
    pub async fn sessions(&self, user: UserId, own: u64, sign_outs: u64) -> Result<Vec<(u64, TimeMs)>, RequestError> {
        let credential = if own == 0 { Credential::Minted { token: 0, sign_outs } } else { Credential::Session(own) };
        Ok(self.own_sessions(user, credential).await?.iter().map(|open| (open.session, open.expires)).collect())
    }

    /// Lists a user's open sessions, if `credential` is still signed in.
    #[doc(hidden)]
    pub async fn own_sessions(
        &self,
        user: UserId,
        credential: Credential,
    ) -> Result<Vec<SessionSummary>, RequestError> {
        let check = SessionCheck { user, credential, device: SessionDevice::default(), is_attached: false, follows: 0 };
        self.require_signed_in(&check).await?;
        self.open_sessions(user).await
    }

    /// Lists a user's open sessions from a replica that may be stale.
    #[doc(hidden)]
    pub async fn open_sessions(&self, user: UserId) -> Result<Vec<SessionSummary>, RequestError> {
        let now = self.core.clock.now();
        Ok(self.core.home_shard_of(user).look(|state| state.open_sessions(user, now)).await?)
    }

    /// Returns the id by which a command names the session of `credential`, after giving a minted token a session.
    /// Returns 0 if the token cannot have one, as below format level 8.
    #[doc(hidden)]
    pub async fn session_of(&self, user: UserId, credential: Credential) -> Result<u64, RequestError> {
        match credential {
            Credential::Session(session) => Ok(session),
            Credential::Minted { token, .. } if token == 0 || !self.tracks_use() => Ok(0),
            Credential::Minted { token, .. } => {
                let used = People::UseSession { user, credential, follows: 0, device: SessionDevice::default() };
                self.core.propose_user_change(user, used).await.map(|()| token)
            }
        }
    }

    /// Signs the user out of the given sessions.
    pub async fn sign_out(&self, user: UserId, sessions: Sessions) -> Result<(), RequestError> {
        self.core.propose_user_change(user, People::SignOut { user, sessions }).await
    }

    /// Ends the session or minted token `id`, and the earlier minted sessions of its device except that of `spared`.
    #[doc(hidden)]
    pub async fn sign_out_session(&self, user: UserId, id: u64, spared: u64) -> Result<(), RequestError> {
        if self.tracks_use() && is_user_id(user) {
            let (home, now) = (self.core.home_shard_of(user), self.core.clock.now());
            let sessions = home.read_linearizable(|state| state.open_sessions(user, now)).await?;
            // These end first, because a retry finds them only while `id` is open.
            let earlier = earlier_sessions_of_device(&sessions, id, spared);
            try_join_all(earlier.into_iter().map(|session| self.sign_out(user, Sessions::One(session)))).await?;
        }
        self.sign_out(user, Sessions::One(id)).await
    }

    /// Ends the session of `credential`. It is idempotent. Returns `false`, and changes nothing, for a minted token that
    /// cannot have a session.
    #[doc(hidden)]
    pub async fn sign_out_self(&self, user: UserId, credential: Credential) -> Result<bool, RequestError> {
        match self.session_of(user, credential).await {
            Ok(0) => Ok(false),
            Ok(session) => self.sign_out_session(user, session, 0).await.map(|()| true),
            Err(error) if error.code == Code::SessionOver => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Ends the sessions of the devices with these names, except that of the session or token `spared`.
    #[doc(hidden)]
    pub async fn sign_out_devices(&self, user: UserId, names: &[String], spared: u64) -> Result<(), RequestError> {
        if names.is_empty() || !self.tracks_use() {
            return Ok(());
        }
        let now = self.core.clock.now();
        let sessions = self.core.home_shard_of(user).read_linearizable(|state| state.open_sessions(user, now)).await?;
        for open in sessions.iter().filter(|open| names.contains(&open.device.name) && !open.has(spared)) {
            self.sign_out(user, Sessions::One(open.session)).await?;
        }
        Ok(())
    }

    async fn require_signed_in(&self, check: &SessionCheck) -> Result<SignedIn, RequestError> {
        let SessionCheck { user, credential, is_attached, follows, .. } = *check;
        let now = self.core.clock.now();
        let verdict = |state: &StateView<'_>| {
            let row = state.user(user)?;
            if !row.is_there() {
                return Some(Err(account_deleted_error()));
            }
            if !row.accepts(credential, now) {
                // An unknown session may be one that this replica has not learned of yet.
                return row.has_signed_out(credential).then(|| Err(session_ended_error()));
            }
            let is_use_due = row.is_use_due(credential, &check.device, (is_attached, follows), now);
            let is_own_and_named = |open: &SessionSummary| {
                (open.has(credential.id()) || open.has(follows)) && !open.device.name.is_empty()
            };
            let keeps_device =
                is_use_due && check.device.name.is_empty() && row.open_sessions(&[], now).iter().any(is_own_and_named);
            Some(Ok(SignedIn { is_use_due, keeps_device }))
        };
        let found = self.core.find_with_retry_after_catch_up(self.core.home_shard_of(user), verdict).await?;
        found.unwrap_or_else(|| Err(session_ended_error()))
    }

    /// Starts the write of a use, or joins the one in progress. Returns `None` if too many are in progress.
    fn begin_use(&self, check: SessionCheck) -> Option<PendingUse> {
        let SessionCheck { user, credential, device, follows, .. } = check;
        let (key, mut pending) = ((user, credential.id()), self.pending_uses.lock());
        if pending.contains_key(&key) || pending.len() >= PENDING_USES_MAX {
            return pending.get(&key).cloned();
        }
        let (core, all) = (self.core.clone(), self.pending_uses.clone());
        let task = tokio::spawn(async move {
            let write = core.propose_user_change(user, People::UseSession { user, credential, follows, device });
            let result = tokio::time::timeout(USE_TIMEOUT, write).await;
            if !matches!(result, Ok(Ok(()))) {
                tracing::debug!(?result, %user, "cannot record the use of a session");
            }
            all.lock().remove(&key);
        });
        Some(pending.entry(key).or_insert(task.map(drop).boxed().shared()).clone())
    }

    fn tracks_use(&self) -> bool {
        self.core.sequencer.level() >= Level::EIGHTH && !self.core.sequencer.is_read_only()
    }
}

/// The minted sessions that the device of `id` began before that one. An app that starts with a newly minted token leaves
/// such a session behind.
fn earlier_sessions_of_device(oldest_first: &[SessionSummary], id: u64, spared: u64) -> Vec<u64> {
    let Some(at) = oldest_first.iter().position(|open| open.has(id)) else { return Vec::new() };
    let name = &oldest_first[at].device.name;
    let goes = |open: &&SessionSummary| {
        !name.is_empty() && open.device.name == *name && !open.tokens.is_empty() && !open.has(spared)
    };
    oldest_first[..at].iter().filter(goes).map(|open| open.session).collect()
}
