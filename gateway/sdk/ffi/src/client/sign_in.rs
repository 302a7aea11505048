//! The ways to start a client.
//!
//! Invariant: a client that knows its user never shows the data of another.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use skein_client::store::PresentUser;
use skein_client::{Connection, Error, MessageClock, RefreshingTokens, TokenSource, Tokens, User};
use tokio::time::timeout;

use super::SkeinClient;
use crate::convert::parse_user;
use crate::device::Device;
use crate::error::SkeinError;
use crate::options::{ClientOptions, Setup};
use crate::runtime::{Cancellation, run, run_blocking, unless_cancelled};
use crate::tokens::{ProvidedTokens, SessionTokens, TokenProvider, TokenStorage, TokenVault};

/// How long a start waits for a token provider to tell who the user is.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(10);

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
    /// tokens are stored, and then does what `finishSignOut` does in the background.
    #[uniffi::constructor]
    pub async fn restore(
        options: ClientOptions,
        token_storage: Arc<dyn TokenStorage>,
    ) -> Result<SkeinClient, SkeinError> {
        run(async move {
            let vault = Arc::new(TokenVault::new(Some(token_storage)));
            let loaded = vault.call(TokenVault::load).await;
            run_blocking(move || {
                if loaded.is_err()
                    && let Ok(sign_outs) = options.to_sign_outs()
                {
                    sign_outs.finish_later()?;
                }
                let tokens = loaded?;
                start_refreshing(Setup::open(options)?, tokens, vault)
            })
            .await
        })
        .await
    }

    /// Starts a client on the tokens of a sign-in that was made elsewhere. It needs no connection. The client saves
    /// and renews the tokens, so use `restore` from then on. `parseTokens` reads them from the server's JSON.
    #[uniffi::constructor(default(token_storage = None))]
    pub async fn with_tokens(
        options: ClientOptions,
        tokens: SessionTokens,
        token_storage: Option<Arc<dyn TokenStorage>>,
    ) -> Result<SkeinClient, SkeinError> {
        let tokens = Tokens::try_from(tokens)?;
        run(async move {
            let setup = run_blocking(move || Setup::open(options)).await?;
            save_and_start(setup, tokens, token_storage).await
        })
        .await
    }

    /// Starts a client that gets its tokens from the application's backend. If the store has another user's data, it is
    /// emptied.
    ///
    /// Name the app's present user by their id in `user`, or by their `accountName`. The call then returns at once,
    /// also offline. Otherwise it waits up to 10 s for a token, and takes the user from that. Only if that fails does
    /// the client begin with the store's user. A client closes if a later token is another user's.
    #[uniffi::constructor(default(user = None, account_name = None))]
    pub async fn with_token_provider(
        options: ClientOptions,
        provider: Arc<dyn TokenProvider>,
        user: Option<String>,
        account_name: Option<String>,
    ) -> Result<SkeinClient, SkeinError> {
        let named = parse_present_user(user, account_name)?;
        run(start_with_provider(options, provider, named)).await
    }
}

fn parse_present_user(id: Option<String>, name: Option<String>) -> Result<Option<PresentUser>, SkeinError> {
    Ok(match (id.as_deref().map(parse_user).transpose()?, name) {
        (_, Some(name)) if name.is_empty() => return Err(SkeinError::invalid("accountName", "must not be empty")),
        (Some(id), name) => Some(User { id, name: name.unwrap_or_default() }.into()),
        (None, name) => name.map(PresentUser::with_name),
    })
}

async fn start_with_provider(
    options: ClientOptions,
    provider: Arc<dyn TokenProvider>,
    mut present: Option<PresentUser>,
) -> Result<SkeinClient, SkeinError> {
    let (setup, tokens) = (run_blocking(move || Setup::open(options)).await?, Arc::new(ProvidedTokens::new(provider)));
    if present.is_none()
        && let Ok(Ok(token)) = timeout(IDENTIFY_TIMEOUT, tokens.token(false)).await
    {
        present = User::of_token(&token).map(PresentUser::from);
    }
    run_blocking(move || {
        if let Some(user) = present.or(setup.store.user()?.map(PresentUser::from)) {
            setup.store.claim(&user)?;
        }
        let user = setup.store.user()?;
        Device::start(setup, user, tokens, Arc::new(TokenVault::new(None))).map(SkeinClient::on)
    })
    .await
}

async fn sign_in(
    options: ClientOptions,
    credentials: Credentials,
    storage: Option<Arc<dyn TokenStorage>>,
    cancellation: Option<Arc<Cancellation>>,
) -> Result<SkeinClient, SkeinError> {
    let setup = run_blocking(move || Setup::open(options)).await?;
    let tokens = unless_cancelled(cancellation, request_tokens(&setup, credentials)).await?;
    save_and_start(setup, tokens, storage).await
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

async fn save_and_start(
    setup: Setup,
    tokens: Tokens,
    storage: Option<Arc<dyn TokenStorage>>,
) -> Result<SkeinClient, SkeinError> {
    let vault = Arc::new(TokenVault::new(storage));
    let tokens = vault.call(move |vault| vault.save(&tokens).map(|()| tokens)).await?;
    run_blocking(move || start_refreshing(setup, tokens, vault)).await
}

/// Blocks.
fn start_refreshing(setup: Setup, tokens: Tokens, vault: Arc<TokenVault>) -> Result<SkeinClient, SkeinError> {
    setup.store.claim(&tokens.user.clone().into())?;
    let (user, saver) = (tokens.user.clone(), vault.clone());
    let source = RefreshingTokens::new(&setup.server, setup.session.connection.clone(), tokens)
        .try_on_refresh(move |tokens| saver.save(tokens).map_err(|error| error.to_string()));
    Device::start(setup, Some(user), Arc::new(source), vault).map(SkeinClient::on)
}
