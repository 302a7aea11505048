//! Tells the server of the sign-outs that found no network. Their tokens wait in a file beside the store.
//!
//! Invariants:
//!
//! - The tokens stay until the server has answered. They start no client, and go only to the server that issued them.
//! - A client connects only after the earlier sign-outs of its store. A late one would also end a new session of minted
//!   tokens, which the server knows by the device's name.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use skein_client::{
    Error, RefreshingTokens, SessionOptions, SessionOver, TimeMs, TokenSource, Tokens, User, end_session,
};
use tokio::sync::OnceCell;
use tokio_util::task::AbortOnDropHandle;

use crate::error::SkeinError;
use crate::runtime::{run_blocking, spawn};
use crate::tokens::SessionTokens;

/// Beyond this many, the oldest makes room.
const SIGN_OUTS_MAX: usize = 8;
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

/// Held while a file is read and replaced.
static FILE_LOCK: Mutex<()> = Mutex::new(());
/// For each file, the lock that is held while its sign-outs are delivered.
static DELIVERIES: Mutex<BTreeMap<PathBuf, Arc<tokio::sync::Mutex<()>>>> = Mutex::new(BTreeMap::new());
/// The one task for each file that repeats its sign-outs.
static RETRIES: Mutex<BTreeMap<PathBuf, AbortOnDropHandle<()>>> = Mutex::new(BTreeMap::new());

/// The unfinished sign-outs of one store, and the way to their server.
#[derive(Clone)]
pub(crate) struct SignOuts {
    path: PathBuf,
    server: String,
    session: SessionOptions,
}

/// An element of the JSON list in the file.
#[derive(Serialize, Deserialize)]
struct SignOut {
    server: String,
    device: String,
    tokens: SessionTokens,
}

impl SignOuts {
    pub(crate) fn new(store_path: &str, server: &str, session: SessionOptions) -> SignOuts {
        SignOuts { path: format!("{store_path}-sign-outs.json").into(), server: server.to_owned(), session }
    }

    /// Keeps the tokens of a sign-out that is about to begin.
    pub(crate) async fn add(&self, tokens: Tokens) -> Result<(), SkeinError> {
        let added = SignOut { server: self.server.clone(), device: self.session.device.clone(), tokens: tokens.into() };
        self.update(move |list| {
            list.push(added);
            list.drain(..list.len().saturating_sub(SIGN_OUTS_MAX));
        })
        .await
    }

    /// Deletes the tokens of a sign-out that the server has answered.
    pub(crate) async fn remove(&self, access_token: String) -> Result<(), SkeinError> {
        self.update(move |list| list.retain(|sign_out| sign_out.tokens.access_token != access_token)).await
    }

    /// Tells the server of its sign-outs, and stops at the first that must be repeated.
    pub(crate) async fn finish(&self) -> Result<(), SkeinError> {
        if self.waiting().await?.is_empty() {
            return Ok(());
        }
        let delivery = DELIVERIES.lock().entry(self.path.clone()).or_default().clone();
        let _held = delivery.lock().await;
        for SignOut { device, tokens, .. } in self.waiting().await? {
            let access_token = tokens.access_token.clone();
            if let Ok(tokens) = Tokens::try_from(tokens) {
                self.deliver(device, tokens).await?;
            }
            self.remove(access_token).await?;
        }
        Ok(())
    }

    /// Repeats [`SignOuts::finish`] in the background until it succeeds, or the process ends.
    pub(crate) fn finish_later(&self) -> Result<(), SkeinError> {
        let sign_outs = self.clone();
        let task = spawn(async move {
            let mut delay = RETRY_DELAY_MIN;
            while sign_outs.finish().await.is_err() {
                tokio::time::sleep(delay).await;
                delay = RETRY_DELAY_MAX.min(delay * 2);
            }
        })?;
        RETRIES.lock().insert(self.path.clone(), AbortOnDropHandle::new(task));
        Ok(())
    }

    async fn waiting(&self) -> Result<Vec<SignOut>, SkeinError> {
        let file = self.clone();
        let mut list = run_blocking(move || file.read().map_err(|error| file.storage_error(&error))).await?;
        list.retain(|sign_out| sign_out.server == self.server);
        Ok(list)
    }

    async fn deliver(&self, device: String, tokens: Tokens) -> Result<(), Error> {
        // New tokens need not be saved, because the old refresh token works until the new one has been exchanged.
        let tokens = RefreshingTokens::new(&self.server, self.session.connection.clone(), tokens);
        let session = SessionOptions { device, ..self.session.clone() };
        match Box::pin(end_session(&self.server, &session, &tokens, None)).await {
            // The tokens have expired, or the account is gone. No later attempt can do better.
            Err(Error::Refused(refusal)) if !refusal.is_of_the_moment() => Ok(()),
            outcome => outcome,
        }
    }

    async fn update(&self, change: impl FnOnce(&mut Vec<SignOut>) + Send + 'static) -> Result<(), SkeinError> {
        let file = self.clone();
        run_blocking(move || {
            let _held = FILE_LOCK.lock();
            let mut list = file.read().map_err(|error| file.storage_error(&error))?;
            change(&mut list);
            file.write(&list).map_err(|error| file.storage_error(&error))
        })
        .await
    }

    /// A damaged file counts as empty, because it must not keep the next user offline.
    fn read(&self) -> io::Result<Vec<SignOut>> {
        match fs::read(&self.path) {
            Ok(json) => Ok(serde_json::from_slice(&json).unwrap_or_default()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    fn write(&self, list: &[SignOut]) -> io::Result<()> {
        if list.is_empty() {
            return if self.path.exists() { fs::remove_file(&self.path) } else { Ok(()) };
        }
        let (temporary, mut options) = (self.path.with_extension("new"), OpenOptions::new());
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let mut file = options.write(true).create(true).truncate(true).open(&temporary)?;
        file.write_all(&serde_json::to_vec(list)?)?;
        file.sync_all()?;
        fs::rename(temporary, &self.path)
    }

    fn storage_error(&self, error: &io::Error) -> SkeinError {
        SkeinError::Storage { reason: format!("{}: {error}", self.path.display()) }
    }
}

/// A client's source of tokens, which gives none before the earlier sign-outs are finished.
pub(crate) struct AfterSignOuts {
    pub sign_outs: SignOuts,
    source: Arc<dyn TokenSource>,
    finished: OnceCell<()>,
    last_token: Mutex<Option<String>>,
}

impl AfterSignOuts {
    pub(crate) fn new(sign_outs: SignOuts, source: Arc<dyn TokenSource>) -> AfterSignOuts {
        AfterSignOuts { sign_outs, source, finished: OnceCell::new(), last_token: Mutex::new(None) }
    }

    /// Takes the last access token that the client has got, unless it is another user's.
    pub(crate) fn take_token_of(&self, user: Option<User>) -> Option<Tokens> {
        let access_token = self.last_token.lock().take()?;
        let owner = User::of_token(&access_token).filter(|owner| user.is_none_or(|user| user.id == owner.id))?;
        Some(Tokens { user: owner, access_token, refresh_token: String::new(), access_expires: TimeMs(0) })
    }

    async fn next_token(&self, is_rejected: bool) -> Result<String, Error> {
        if let Err(error) = self.finished.get_or_try_init(|| self.sign_outs.finish()).await {
            let reason = format!("an earlier sign-out is unfinished: {error}");
            return Err(Error::Unreachable { server: self.sign_outs.server.clone(), reason });
        }
        let token = self.source.token(is_rejected).await?;
        *self.last_token.lock() = Some(token.clone());
        Ok(token)
    }
}

impl TokenSource for AfterSignOuts {
    fn token(&self, rejected: bool) -> Pin<Box<dyn Future<Output = Result<String, Error>> + Send + '_>> {
        Box::pin(self.next_token(rejected))
    }

    fn session_over(&self) -> Option<SessionOver> {
        self.source.session_over()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The stored form, which later releases must still read. No connection can be made to its server.
    const SAVED: &str = concat!(
        r#"[{"server":"","device":"phone","tokens":"#,
        r#"{"user":"7","name":"ada","access_token":"a","refresh_token":"r","access_expires_ms":9}}]"#
    );

    #[tokio::test]
    async fn a_sign_out_waits_for_its_own_server_and_holds_back_the_next_client() {
        let store = std::env::temp_dir().join(format!("skein-ffi-{}", std::process::id()));
        let session = SessionOptions { device: "phone".into(), ..SessionOptions::default() };
        let [own, other] = ["", "other"].map(|server| SignOuts::new(store.to_str().unwrap(), server, session.clone()));
        let mut saved: Vec<SignOut> = serde_json::from_str(SAVED).unwrap();
        own.add(saved.remove(0).tokens.try_into().unwrap()).await.unwrap();

        let next = AfterSignOuts::new(own.clone(), Arc::new("new".to_owned()));
        assert!(next.token(false).await.unwrap_err().is_connection_lost());
        assert_eq!(other.finish().await, Ok(()));
        assert_eq!(fs::read_to_string(&own.path).unwrap(), SAVED);

        own.remove("a".into()).await.unwrap();
        assert!(!own.path.exists());
        assert_eq!(next.token(false).await.unwrap(), "new");
    }
}
