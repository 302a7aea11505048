//! The application's callbacks that keep and supply tokens.
//!
//! Invariant: a client that has signed out or shut down never saves tokens again. A refresh that was still under way
//! therefore cannot undo a sign-out, or overwrite the tokens of the next client.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use skein_client::{Code, Error, Refusal, TokenSource, Tokens, User};
use tokio::time::timeout;

use crate::convert::{parse_time, parse_user};
use crate::error::SkeinError;
use crate::records::signed;
use crate::runtime::run_blocking;

/// A token provider that takes longer is cancelled, and asked again later.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(30);
/// A call that waits for the token storage fails after this time.
const STORAGE_TIMEOUT: Duration = Duration::from_secs(20);

/// Keeps a sign-in across restarts, as one secret string. Use the Keychain or the Keystore. The methods are called on
/// background threads, one at a time. They may block for up to 20 s, and may throw any error.
#[uniffi::export(with_foreign)]
pub trait TokenStorage: Send + Sync {
    /// Returns the string that was saved last, or null if there is none.
    fn load(&self) -> Result<Option<String>, SkeinError>;

    /// Replaces the string, atomically and durably. If this throws, the client does not use the new tokens yet, and
    /// tries again later.
    fn save(&self, tokens: String) -> Result<(), SkeinError>;

    /// Deletes the string, if there is one.
    fn clear(&self) -> Result<(), SkeinError>;
}

/// Gets access tokens from the application's backend, which mints them with `user.mint_tokens`.
#[uniffi::export(with_foreign)]
#[async_trait::async_trait]
pub trait TokenProvider: Send + Sync {
    /// Returns a new access token within 30 s, or the JSON of `user.mint_tokens` that holds it. It is called before the
    /// first connection, and whenever the token is about to expire or was refused. Throw `SignedOut` to close the
    /// client. After any other error, the client is offline and asks again.
    async fn fetch_token(&self) -> Result<String, SkeinError>;
}

/// The tokens of one sign-in, as the server's `account.login` returns them.
#[derive(Serialize, Deserialize, uniffi::Record)]
pub struct SessionTokens {
    /// The user's id.
    pub user: String,
    /// The account name.
    pub name: String,
    pub access_token: String,
    /// Empty if the access token cannot be renewed.
    pub refresh_token: String,
    pub access_expires_ms: i64,
}

/// Reads the JSON that `account.login` returns, or `user.mint_tokens` for one user, for `withTokens`.
#[uniffi::export]
pub fn parse_tokens(json: String) -> Result<SessionTokens, SkeinError> {
    Tokens::from_json(&json).map(SessionTokens::from).map_err(|problem| SkeinError::invalid("json", problem))
}

impl TryFrom<SessionTokens> for Tokens {
    type Error = SkeinError;

    fn try_from(tokens: SessionTokens) -> Result<Tokens, SkeinError> {
        Ok(Tokens {
            user: User { id: parse_user(&tokens.user)?, name: tokens.name },
            access_token: tokens.access_token,
            refresh_token: tokens.refresh_token,
            access_expires: parse_time("accessExpiresMs", tokens.access_expires_ms)?,
        })
    }
}

impl From<Tokens> for SessionTokens {
    fn from(Tokens { user, access_token, refresh_token, access_expires }: Tokens) -> SessionTokens {
        let access_expires_ms = signed(access_expires.0);
        SessionTokens { user: user.id.to_string(), name: user.name, access_token, refresh_token, access_expires_ms }
    }
}

/// One client's access to the application's token storage, if there is one. The methods may block, so a task calls them
/// through [`TokenVault::call`].
pub(crate) struct TokenVault {
    state: Mutex<VaultState>,
}

struct VaultState {
    storage: Option<Arc<dyn TokenStorage>>,
    /// The tokens that this client has last loaded or saved.
    tokens: Option<Tokens>,
    is_closed: bool,
}

impl VaultState {
    /// Whether another user has signed in on the storage since. A storage that cannot be read counts as this client's.
    fn is_taken_over(&self) -> bool {
        let (Some(storage), Some(own)) = (&self.storage, &self.tokens) else { return false };
        let saved = storage.load().ok().flatten();
        saved.as_deref().and_then(parse_saved).is_some_and(|tokens| tokens.user.id != own.user.id)
    }
}

fn parse_saved(saved: &str) -> Option<Tokens> {
    Tokens::try_from(serde_json::from_str::<SessionTokens>(saved).ok()?).ok()
}

impl TokenVault {
    pub(crate) fn new(storage: Option<Arc<dyn TokenStorage>>) -> TokenVault {
        TokenVault { state: Mutex::new(VaultState { storage, tokens: None, is_closed: false }) }
    }

    /// Makes a call on a thread that may block, and waits for it for a limited time. Must be called from a task.
    pub(crate) async fn call<T: Send + 'static>(
        self: &Arc<Self>,
        call: impl FnOnce(&TokenVault) -> Result<T, SkeinError> + Send + 'static,
    ) -> Result<T, SkeinError> {
        let vault = self.clone();
        timeout(STORAGE_TIMEOUT, run_blocking(move || call(&vault))).await.map_err(|_| {
            let reason = format!("the token storage has not returned within {} s", STORAGE_TIMEOUT.as_secs());
            SkeinError::CallbackFailed { reason }
        })?
    }

    pub(crate) fn load(&self) -> Result<Tokens, SkeinError> {
        let saved = self.state.lock().storage.as_ref().map(|storage| storage.load()).transpose()?.flatten();
        let saved = saved.ok_or_else(|| SkeinError::SignedOut { reason: "no tokens are stored".into() })?;
        let tokens = parse_saved(&saved);
        self.state.lock().tokens.clone_from(&tokens);
        tokens.ok_or_else(|| SkeinError::SignedOut { reason: "the stored tokens are damaged".into() })
    }

    pub(crate) fn save(&self, tokens: &Tokens) -> Result<(), SkeinError> {
        let json = serde_json::to_string(&SessionTokens::from(tokens.clone()));
        let json = json.map_err(|error| SkeinError::Internal { reason: error.to_string() })?;
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(SkeinError::shut_down());
        }
        if state.is_taken_over() {
            return Err(SkeinError::SignedOut { reason: "another user has signed in".into() });
        }
        state.tokens = Some(tokens.clone());
        state.storage.as_ref().map_or(Ok(()), |storage| storage.save(json))
    }

    /// The client's newest tokens, unless they have been erased or come from a provider.
    pub(crate) fn current(&self) -> Result<Option<Tokens>, SkeinError> {
        Ok(self.state.lock().tokens.clone())
    }

    /// Deletes the tokens. Once that has succeeded, this does nothing, because the storage may hold a later sign-in.
    pub(crate) fn erase(&self) -> Result<(), SkeinError> {
        let mut state = self.state.lock();
        state.is_closed = true;
        if let Some(storage) = state.storage.as_ref().filter(|_| !state.is_taken_over()) {
            storage.clear()?;
        }
        state.storage = None;
        state.tokens = None;
        Ok(())
    }

    /// Lets go of the storage, and leaves the tokens in it.
    pub(crate) fn release(&self) -> Result<(), SkeinError> {
        *self.state.lock() = VaultState { storage: None, tokens: None, is_closed: true };
        Ok(())
    }
}

/// Asks a provider for a token only when the last one will not do.
pub(crate) struct ProvidedTokens {
    provider: Arc<dyn TokenProvider>,
    current: Mutex<Option<String>>,
}

impl ProvidedTokens {
    pub(crate) fn new(provider: Arc<dyn TokenProvider>) -> ProvidedTokens {
        ProvidedTokens { provider, current: Mutex::new(None) }
    }

    async fn current_or_fetched_token(&self, is_rejected: bool) -> Result<String, Error> {
        if is_rejected {
            *self.current.lock() = None;
        }
        let current = self.current.lock().clone();
        if let Some(token) = current {
            return Ok(token);
        }
        let fetched = timeout(PROVIDER_TIMEOUT, self.provider.fetch_token()).await;
        let fetched = fetched.map_err(|_| Error::Timeout { after: PROVIDER_TIMEOUT })?;
        let token = fetched.and_then(access_token_in).map_err(to_session_error)?;
        *self.current.lock() = Some(token.clone());
        Ok(token)
    }
}

impl TokenSource for ProvidedTokens {
    fn token(&self, rejected: bool) -> Pin<Box<dyn Future<Output = Result<String, Error>> + Send + '_>> {
        Box::pin(self.current_or_fetched_token(rejected))
    }
}

/// Returns the access token that a provider's answer is, or holds as JSON.
fn access_token_in(answer: String) -> Result<String, SkeinError> {
    if answer.trim_start().starts_with('{') {
        parse_tokens(answer).map(|tokens| tokens.access_token)
    } else {
        Ok(answer)
    }
}

/// Translates a provider's error into one after which the session ends, or tries again.
fn to_session_error(error: SkeinError) -> Error {
    match error {
        SkeinError::SignedOut { reason } => {
            Refusal { number: Code::Unauthenticated.number(), message: reason, retry_after: Duration::ZERO }.into()
        }
        other => Error::Unreachable { server: "the token provider".into(), reason: other.to_string() },
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use skein_client::UserId;

    use super::*;

    /// The stored form, which later releases must still read.
    const SAVED: &str = r#"{"user":"7","name":"ada","access_token":"a","refresh_token":"r","access_expires_ms":9}"#;

    struct Memory(Mutex<Option<String>>);

    impl TokenStorage for Memory {
        fn load(&self) -> Result<Option<String>, SkeinError> {
            Ok(self.0.lock().clone())
        }

        fn save(&self, tokens: String) -> Result<(), SkeinError> {
            *self.0.lock() = Some(tokens);
            Ok(())
        }

        fn clear(&self) -> Result<(), SkeinError> {
            *self.0.lock() = None;
            Ok(())
        }
    }

    struct Counter(AtomicU32);

    #[async_trait::async_trait]
    impl TokenProvider for Counter {
        async fn fetch_token(&self) -> Result<String, SkeinError> {
            match self.0.fetch_add(1, Ordering::Relaxed) {
                1 => Err(SkeinError::CallbackFailed { reason: "no route".into() }),
                3 => Err(SkeinError::SignedOut { reason: "gone".into() }),
                number => Ok(number.to_string()),
            }
        }
    }

    #[test]
    fn a_client_that_has_signed_out_leaves_the_storage_to_the_next_one() {
        let memory: Arc<dyn TokenStorage> = Arc::new(Memory(Mutex::new(Some(SAVED.into()))));
        let [first, second] = [(); 2].map(|()| TokenVault::new(Some(memory.clone())));
        let tokens = first.load().unwrap();
        first.erase().unwrap();
        assert!(first.save(&tokens).is_err());
        assert!(matches!(second.load(), Err(SkeinError::SignedOut { .. })));

        second.save(&tokens).unwrap();
        first.erase().unwrap();
        assert_eq!(memory.load().unwrap().as_deref(), Some(SAVED));
        memory.save("{".into()).unwrap();
        assert!(matches!(second.load(), Err(SkeinError::SignedOut { .. })));
    }

    #[test]
    fn a_client_that_is_still_open_leaves_the_next_users_tokens_alone() {
        let memory: Arc<dyn TokenStorage> = Arc::new(Memory(Mutex::new(Some(SAVED.into()))));
        let [first, second] = [(); 2].map(|()| TokenVault::new(Some(memory.clone())));
        let (tokens, mut others) = (first.load().unwrap(), parse_saved(SAVED).unwrap());
        first.save(&tokens).unwrap();
        others.user.id = UserId(8);
        second.save(&others).unwrap();
        assert!(matches!(first.save(&tokens), Err(SkeinError::SignedOut { .. })));
        first.erase().unwrap();
        assert_eq!(second.load().unwrap().user.id, UserId(8));
        second.erase().unwrap();
        assert_eq!(memory.load(), Ok(None));
    }

    struct Stuck(std::sync::Barrier);

    impl TokenStorage for Stuck {
        fn load(&self) -> Result<Option<String>, SkeinError> {
            self.0.wait();
            Ok(None)
        }

        fn save(&self, _: String) -> Result<(), SkeinError> {
            Ok(())
        }

        fn clear(&self) -> Result<(), SkeinError> {
            Ok(())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_storage_that_does_not_return_fails_its_call() {
        let stuck = Arc::new(Stuck(std::sync::Barrier::new(2)));
        let vault = Arc::new(TokenVault::new(Some(stuck.clone())));
        let (loaded, ()) =
            tokio::join!(biased; vault.call(TokenVault::load), tokio::time::advance(STORAGE_TIMEOUT * 2));
        stuck.0.wait();
        assert!(matches!(loaded, Err(SkeinError::CallbackFailed { reason }) if reason.contains("20 s")));
    }

    #[tokio::test]
    async fn a_provided_token_serves_until_it_is_rejected() {
        let tokens = ProvidedTokens::new(Arc::new(Counter(AtomicU32::new(0))));
        assert_eq!([tokens.token(false).await.unwrap(), tokens.token(false).await.unwrap()], ["0", "0"]);
        assert!(tokens.token(true).await.unwrap_err().is_connection_lost());
        assert_eq!(tokens.token(false).await.unwrap(), "2");
        assert_eq!(tokens.token(true).await.unwrap_err().code(), Some(Code::Unauthenticated));
    }
}
