//! The ways to start a client.
//!
//! Invariant: a client that knows its user never shows the data of another.

use std::sync::Arc;
use std::time::SystemTime;

use skein_client::store::Store;
use skein_client::{Connection, Error, Event, MessageClock, RefreshingTokens, Tokens, User};
use tokio::task::block_in_place;

use super::SkeinClient;
use crate::device::Device;
use crate::error::SkeinError;
use crate::options::{ClientOptions, Setup};
use crate::runtime::{Cancellation, run, run_blocking, unless_cancelled};
use crate::tokens::{ProvidedTokens, SessionTokens, TokenProvider, TokenStorage, TokenVault};

/// The proof with which a user gets tokens from the server.
enum Credentials {
    NewAccount { name: String, password: String, invite: String },
    Password { name: String, password: String },
    External { token: String },
}

#[uniffi::export]
impl SkeinClient {
    /// Creates an account and signs in to it, like `signIn`. Some servers require an `invite` code.
    #[uniffi::constructor(default(invite = "", token_storage = None, cancellation = None))]
    pub async fn register(
        options: ClientOptions,
        name: String,
        password: String,
        invite: String,
        token_storage: Option<Arc<dyn TokenStorage>>,
        cancellation: Option<Arc<Cancellation>>,
    ) -> Result<SkeinClient, SkeinError> {
        let credentials = Credentials::NewAccount { name, password, invite };
        run(sign_in(options, credentials, token_storage, cancellation)).await
    }

    /// Signs in with a password, and starts a client. With a `tokenStorage`, `restore` can start the next one. If the
    /// store has another user's data, it is emptied.
    #[uniffi::constructor(default(token_storage = None, cancellation = None))]
    pub async fn sign_in(
        options: ClientOptions,
        name: String,
        password: String,
        token_storage: Option<Arc<dyn TokenStorage>>,
        cancellation: Option<Arc<Cancellation>>,
    ) -> Result<SkeinClient, SkeinError> {
        run(sign_in(options, Credentials::Password { name, password }, token_storage, cancellation)).await
    }

    /// Like `signIn`, with the token of a single sign-on issuer that the server trusts.
    #[uniffi::constructor(default(token_storage = None, cancellation = None))]
    pub async fn sign_in_external(
        options: ClientOptions,
        token: String,
        token_storage: Option<Arc<dyn TokenStorage>>,
        cancellation: Option<Arc<Cancellation>>,
    ) -> Result<SkeinClient, SkeinError> {
        run(sign_in(options, Credentials::External { token }, token_storage, cancellation)).await
    }

    /// Starts a client on the stored tokens of an earlier sign-in. It needs no connection. Fails with `SignedOut` if no
    /// tokens are stored.
    #[uniffi::constructor]
    pub async fn restore(
        options: ClientOptions,
        token_storage: Arc<dyn TokenStorage>,
    ) -> Result<SkeinClient, SkeinError> {
        run(run_blocking(move || {
            let vault = TokenVault::new(Some(token_storage));
            let tokens = vault.load()?;
            start_refreshing(Setup::open(options)?, tokens, vault)
        }))
        .await
    }

    /// Starts a client on the tokens of a sign-in that was made elsewhere. It needs no connection. The client saves
    /// and renews the tokens, so use `restore` from then on.
    #[uniffi::constructor(default(token_storage = None))]
    pub async fn with_tokens(
        options: ClientOptions,
        tokens: SessionTokens,
        token_storage: Option<Arc<dyn TokenStorage>>,
    ) -> Result<SkeinClient, SkeinError> {
        let tokens = Tokens::try_from(tokens)?;
        run(run_blocking(move || save_and_start(Setup::open(options)?, tokens, token_storage))).await
    }

    /// Starts a client that gets its tokens from the application's backend. It needs no connection. The client learns
    /// its user only from the server, so give each user a store of their own, or call `signOut` in between.
    #[uniffi::constructor]
    pub async fn with_token_provider(
        options: ClientOptions,
        provider: Arc<dyn TokenProvider>,
    ) -> Result<SkeinClient, SkeinError> {
        run(run_blocking(move || {
            let setup = Setup::open(options)?;
            let (user, tokens) = (setup.store.user()?, Arc::new(ProvidedTokens::new(provider)));
            Device::start(setup, user, tokens, Arc::new(TokenVault::new(None))).map(SkeinClient::on)
        }))
        .await
    }
}

async fn sign_in(
    options: ClientOptions,
    credentials: Credentials,
    storage: Option<Arc<dyn TokenStorage>>,
    cancellation: Option<Arc<Cancellation>>,
) -> Result<SkeinClient, SkeinError> {
    let setup = run_blocking(move || Setup::open(options)).await?;
    let tokens = unless_cancelled(cancellation, request_tokens(&setup, credentials)).await?;
    run_blocking(move || save_and_start(setup, tokens, storage)).await
}

async fn request_tokens(setup: &Setup, credentials: Credentials) -> Result<Tokens, SkeinError> {
    let (connection, _) = Connection::connect(&setup.server, setup.session.connection.clone()).await?;
    let tokens: Result<Tokens, Error> = match credentials {
        Credentials::NewAccount { name, password, invite } => {
            let server_time = connection.ping().await?;
            let id = MessageClock::new(server_time, SystemTime::now()).id();
            connection.register_invited(&name, &password, &invite, id).await
        }
        Credentials::Password { name, password } => connection.login(&name, &password).await,
        Credentials::External { token } => connection.login_external(&token).await,
    };
    tokens.map_err(SkeinError::from)
}

/// Blocks.
fn save_and_start(
    setup: Setup,
    tokens: Tokens,
    storage: Option<Arc<dyn TokenStorage>>,
) -> Result<SkeinClient, SkeinError> {
    let vault = TokenVault::new(storage);
    vault.save(&tokens)?;
    start_refreshing(setup, tokens, vault)
}

/// Blocks.
fn start_refreshing(setup: Setup, tokens: Tokens, vault: TokenVault) -> Result<SkeinClient, SkeinError> {
    claim_store(&setup.store, &tokens.user)?;
    let (user, vault) = (tokens.user.clone(), Arc::new(vault));
    let saver = vault.clone();
    let source = RefreshingTokens::new(&setup.server, setup.session.connection.clone(), tokens)
        .try_on_refresh(move |tokens| block_in_place(|| saver.save(tokens)).map_err(|error| error.to_string()));
    Device::start(setup, Some(user), Arc::new(source), vault).map(SkeinClient::on)
}

/// Makes `user` the store's owner, and empties it if it had another. This cannot wait for the first connection, or the
/// next user would send the messages that were queued before it. Blocks.
pub(super) fn claim_store(store: &Store, user: &User) -> Result<(), SkeinError> {
    match store.user()? {
        Some(owner) if owner.id == user.id => return Ok(()),
        Some(_) => store.clear()?,
        None => {}
    }
    // An empty history id leaves it to the first connection to set one.
    Ok(store.apply(&[Event::Online { user: user.clone(), history: Vec::<u8>::new().into() }])?)
}
