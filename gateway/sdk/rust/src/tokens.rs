//! A token source for a signed-in user, which exchanges the refresh token for new tokens as they are needed.
//!
//! Invariants:
//!
//! - A refresh that fails or is cancelled changes nothing. It is repeated with the same refresh token, which the server
//!   accepts until its successor has been used.
//! - New tokens are used only after the application has saved them.

use std::future::Future;
use std::pin::Pin;
use std::time::SystemTime;

use tokio::sync::Mutex;

use crate::connection::Dialer;
use crate::{Connection, Error, MessageClock, Options, TokenSource, Tokens};

/// An access token that expires sooner than this is refreshed before it is used.
const EXPIRY_MARGIN_MS: u64 = 2000;

type RefreshCallback = Box<dyn Fn(&Tokens) -> Result<(), String> + Send + Sync>;

/// A [`TokenSource`] that renews the tokens of one sign-in session as needed.
pub struct RefreshingTokens {
    server: String,
    /// Takes a retry to another node than the one that has failed.
    dialer: Mutex<Dialer>,
    options: Options,
    /// The current tokens. The lock is held during a refresh, because a refresh token can be exchanged only once.
    current: Mutex<CurrentTokens>,
    on_refresh: RefreshCallback,
}

struct CurrentTokens {
    tokens: Tokens,
    is_saved: bool,
}

impl RefreshingTokens {
    /// Creates a token source that initially holds `tokens`, and gets new ones from `server` when they need refreshing.
    pub fn new(server: &str, options: Options, tokens: Tokens) -> RefreshingTokens {
        RefreshingTokens {
            server: server.into(),
            options,
            dialer: Mutex::default(),
            current: Mutex::new(CurrentTokens { tokens, is_saved: true }),
            on_refresh: Box::new(|_| Ok(())),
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
    /// the tokens are not used, and a session passes them to `save` again at its next attempt.
    pub fn try_on_refresh(
        self,
        save: impl Fn(&Tokens) -> Result<(), String> + Send + Sync + 'static,
    ) -> RefreshingTokens {
        RefreshingTokens { on_refresh: Box::new(save), ..self }
    }

    async fn current_or_refreshed_access_token(&self, rejected: bool) -> Result<String, Error> {
        let mut current = self.current.lock().await;
        self.save(&mut current)?;
        let now = MessageClock::default().server_time(SystemTime::now());
        let needs_refresh = rejected || current.tokens.access_expires.0 < now.0 + EXPIRY_MARGIN_MS;
        if needs_refresh && !current.tokens.refresh_token.is_empty() {
            let (connection, _) =
                Connection::connect_with(&self.server, self.options.clone(), &mut *self.dialer.lock().await).await?;
            let tokens = connection.refresh(&current.tokens.refresh_token).await?;
            *current = CurrentTokens { tokens, is_saved: false };
            self.save(&mut current)?;
        }
        Ok(current.tokens.access_token.clone())
    }

    fn save(&self, current: &mut CurrentTokens) -> Result<(), Error> {
        if !current.is_saved {
            (self.on_refresh)(&current.tokens).map_err(|reason| Error::TokensNotSaved { reason })?;
            current.is_saved = true;
        }
        Ok(())
    }
}

impl TokenSource for RefreshingTokens {
    fn token(&self, rejected: bool) -> Pin<Box<dyn Future<Output = Result<String, Error>> + Send + '_>> {
        Box::pin(self.current_or_refreshed_access_token(rejected))
    }
}
