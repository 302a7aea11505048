//! A token source for a signed-in user, which exchanges the refresh token for new tokens as they are needed.
//!
//! Invariants:
//!
//! - A refresh that fails or is cancelled changes nothing. It is repeated with the same refresh token, which the server
//!   accepts until its successor has been used.
//! - New tokens are used only after the application has saved them.
//! - One save runs at a time, even if it is overdue, so it cannot overwrite later tokens.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::Mutex;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

use crate::connection::Dialer;
use crate::{Connection, Error, MessageClock, Options, SessionOver, TokenSource, Tokens};

/// An access token that expires sooner than this is refreshed before it is used.
const EXPIRY_MARGIN_MS: u64 = 2000;
/// How long a session waits for the application to save tokens, before it goes offline and tries again.
const SAVE_TIMEOUT: Duration = Duration::from_secs(20);

type RefreshCallback = Arc<dyn Fn(&Tokens) -> Result<(), String> + Send + Sync>;

/// A [`TokenSource`] that renews the tokens of one sign-in session as needed.
pub struct RefreshingTokens {
    server: String,
    /// Takes a retry to another node than the one that has failed.
    dialer: Mutex<Dialer>,
    options: Options,
    /// The current tokens. The lock is held during a refresh, because a refresh token can be exchanged only once.
    current: Mutex<CurrentTokens>,
    on_refresh: RefreshCallback,
    session_over: parking_lot::Mutex<Option<SessionOver>>,
}

struct CurrentTokens {
    tokens: Tokens,
    is_saved: bool,
    /// The call that saves the tokens, until its result has been taken.
    saving: Option<JoinHandle<Result<(), String>>>,
}

impl RefreshingTokens {
    /// Creates a token source that initially holds `tokens`, and gets new ones from `server` when they need refreshing.
    pub fn new(server: &str, options: Options, tokens: Tokens) -> RefreshingTokens {
        RefreshingTokens {
            server: server.into(),
            options,
            dialer: Mutex::default(),
            current: Mutex::new(CurrentTokens { tokens, is_saved: true, saving: None }),
            on_refresh: Arc::new(|_| Ok(())),
            session_over: parking_lot::Mutex::default(),
        }
    }

    /// Passes each new pair of tokens to `save` before it is used. An application that stays signed in across restarts
    /// must store them: reusing an old refresh token signs the device out.
    pub fn on_refresh(self, save: impl Fn(&Tokens) + Send + Sync + 'static) -> RefreshingTokens {
        self.try_on_refresh(move |tokens| {
            save(tokens);
            Ok(())
        })
    }

    /// Like [`RefreshingTokens::on_refresh`], for storage that can fail, such as a locked keychain. If `save` fails,
    /// the tokens are not used, and a session passes them to `save` again at its next attempt. `save` runs on
    /// a thread that may block. The session is offline while it takes longer than 20 s.
    pub fn try_on_refresh(
        self,
        save: impl Fn(&Tokens) -> Result<(), String> + Send + Sync + 'static,
    ) -> RefreshingTokens {
        RefreshingTokens { on_refresh: Arc::new(save), ..self }
    }

    async fn current_or_refreshed_access_token(&self, rejected: bool) -> Result<String, Error> {
        let mut current = self.current.lock().await;
        self.save(&mut current).await?;
        let now = MessageClock::default().server_time(SystemTime::now());
        let needs_refresh = rejected || current.tokens.access_expires.0 < now.0 + EXPIRY_MARGIN_MS;
        if needs_refresh && !current.tokens.refresh_token.is_empty() {
            let (connection, _) =
                Connection::connect_with(&self.server, self.options.clone(), &mut *self.dialer.lock().await).await?;
            let refreshed = connection.refresh(&current.tokens.refresh_token).await;
            *self.session_over.lock() = connection.session_over();
            *current = CurrentTokens { tokens: refreshed?, is_saved: false, saving: None };
            self.save(&mut current).await?;
        }
        Ok(current.tokens.access_token.clone())
    }

    async fn save(&self, current: &mut CurrentTokens) -> Result<(), Error> {
        if current.is_saved {
            return Ok(());
        }
        let (save, tokens) = (self.on_refresh.clone(), current.tokens.clone());
        let saving = current.saving.get_or_insert_with(|| spawn_blocking(move || save(&tokens)));
        let not_saved = |reason: String| Error::TokensNotSaved { reason };
        let ended = timeout(SAVE_TIMEOUT, saving).await;
        let ended = ended.map_err(|_| not_saved(format!("no result within {} s", SAVE_TIMEOUT.as_secs())))?;
        current.saving = None;
        ended.map_err(|panic| not_saved(panic.to_string()))?.map_err(not_saved)?;
        current.is_saved = true;
        Ok(())
    }
}

impl TokenSource for RefreshingTokens {
    fn token(&self, rejected: bool) -> Pin<Box<dyn Future<Output = Result<String, Error>> + Send + '_>> {
        Box::pin(self.current_or_refreshed_access_token(rejected))
    }

    fn session_over(&self) -> Option<SessionOver> {
        self.session_over.lock().clone()
    }
}
