//! A cache for a provider's access token.
//!
//! Invariant: only one login runs at a time, and all callers waiting for it share its outcome, even a failure. A
//! thousand notifications therefore do not cause a storm of logins.

use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use logstore::id::TimeMs;
use tokio::sync::Mutex;

use super::Pushed;
use crate::outbound::settings::Secret;

/// A token is renewed this long before it expires, which is longer than any request takes.
const RENEWAL_MARGIN: Duration = Duration::from_secs(60);

/// An access token that a push provider granted at login.
pub(super) struct GrantedToken {
    pub token: Secret,
    /// The token's lifetime.
    pub lasts: Duration,
}

/// Caches a provider's access token between logins.
#[derive(Default)]
pub(super) struct TokenCache {
    /// Number of completed logins to the push provider, which are made to get an access token.
    ended: AtomicU64,
    held: Mutex<CacheState>,
}

#[derive(Default)]
struct CacheState {
    token: Option<CachedToken>,
    /// The failure of the last attempt to get an access token from the push provider, if it failed.
    failed: Option<Pushed>,
}

struct CachedToken {
    token: Secret,
    since: TimeMs,
    /// When the token is due for renewal.
    until: TimeMs,
}

impl TokenCache {
    /// Returns the cached access token for the push provider. If there is no valid one, calls `login` to obtain a new
    /// one.
    pub async fn token(
        &self,
        now: TimeMs,
        login: impl Future<Output = Result<GrantedToken, Pushed>>,
    ) -> Result<Secret, Pushed> {
        let ended = self.ended.load(Ordering::Acquire);
        let mut held = self.held.lock().await;
        if let Some(kept) = &held.token
            && now < kept.until
        {
            return Ok(kept.token.clone());
        }
        if let Some(failed) = &held.failed
            && self.ended.load(Ordering::Acquire) != ended
        {
            return Err(failed.clone());
        }
        let outcome = login.await;
        self.ended.fetch_add(1, Ordering::Release);
        held.store_login_result(now, outcome)
    }

    /// Removes a cached authentication token after the push provider has refused it. Returns whether a retry with a new
    /// token may succeed, which is `false` if the refused token was only just issued.
    pub async fn drop_refused(&self, refused: &Secret, now: TimeMs) -> bool {
        let mut held = self.held.lock().await;
        match &held.token {
            Some(kept) if kept.token != *refused => true,
            Some(kept) if now.0.abs_diff(kept.since.0) < RENEWAL_MARGIN.as_millis() as u64 => false,
            _ => {
                held.token = None;
                true
            }
        }
    }
}

impl CacheState {
    fn store_login_result(&mut self, now: TimeMs, outcome: Result<GrantedToken, Pushed>) -> Result<Secret, Pushed> {
        match outcome {
            Ok(GrantedToken { token, lasts }) => {
                // Renew the token `RENEWAL_MARGIN` before it expires, but no earlier than halfway through its lifetime,
                // so that a short-lived token is still reused.
                let good = lasts.saturating_sub(RENEWAL_MARGIN).max(lasts / 2);
                let until = TimeMs(now.0.saturating_add(u64::try_from(good.as_millis()).unwrap_or(u64::MAX)));
                *self =
                    CacheState { token: Some(CachedToken { token: token.clone(), since: now, until }), failed: None };
                Ok(token)
            }
            Err(failed) => {
                *self = CacheState { token: None, failed: Some(failed.clone()) };
                Err(failed)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::future::{join_all, ready};
    use tokio::task::yield_now;

    use super::*;

    fn successful_login(token: &str, seconds: u64) -> Result<GrantedToken, Pushed> {
        Ok(GrantedToken { token: Secret::new(token), lasts: Duration::from_secs(seconds) })
    }

    #[tokio::test]
    async fn a_token_is_cached_until_shortly_before_it_expires() {
        let pass = TokenCache::default();
        let at = |seconds: u64| TimeMs(1000 * seconds);
        assert_eq!(pass.token(at(0), ready(successful_login("a", 3600))).await.unwrap().reveal(), "a");
        assert_eq!(pass.token(at(3539), ready(successful_login("b", 3600))).await.unwrap().reveal(), "a");
        assert_eq!(pass.token(at(3540), ready(successful_login("b", 3600))).await.unwrap().reveal(), "b");
    }

    #[tokio::test]
    async fn waiters_for_a_login_share_its_outcome_even_if_it_fails() {
        for outcome in [|| successful_login("a", 3600), || Err(Pushed::Later { after: Duration::from_secs(7) })] {
            let (pass, logins) = (TokenCache::default(), Cell::new(0));
            let login = || async {
                logins.set(logins.get() + 1);
                yield_now().await;
                outcome()
            };
            let got = join_all((0..100).map(|_| pass.token(TimeMs(0), login()))).await;
            assert!(got.iter().all(|one| *one == got[0]));
            assert_eq!(logins.get(), 1);
            // A later caller triggers a second login only if the first login failed.
            let later = pass.token(TimeMs(0), login()).await;
            assert_eq!(logins.get(), 1 + usize::from(later.is_err()));
        }
    }

    #[tokio::test]
    async fn a_refused_token_is_dropped_once_unless_it_was_just_issued() {
        let (pass, minute) = (TokenCache::default(), TimeMs(60_000));
        let old = pass.token(TimeMs(0), ready(successful_login("old", 3600))).await.unwrap();
        assert!(!pass.drop_refused(&old, TimeMs(59_999)).await);
        assert!(pass.drop_refused(&old, minute).await);
        let new = pass.token(minute, ready(successful_login("new", 3600))).await.unwrap();
        assert!(pass.drop_refused(&old, minute).await, "another one is there already");
        assert_eq!(pass.token(minute, ready(successful_login("newer", 3600))).await.unwrap(), new);
    }

    #[tokio::test]
    async fn an_abandoned_login_does_not_block_the_next() {
        let pass = TokenCache::default();
        let given_up = pass.token(TimeMs(0), futures::future::pending());
        assert!(futures::FutureExt::now_or_never(given_up).is_none());
        assert!(pass.token(TimeMs(0), ready(successful_login("a", 60))).await.is_ok());
    }
}
