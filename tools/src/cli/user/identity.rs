//! The caller's credentials: a saved profile, or a token from `SKEIN_TOKEN`.
//!
//! Order of precedence: `--profile`, `SKEIN_TOKEN`, `SKEIN_PROFILE`, the profile that signed in last.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use anyhow::anyhow;
use gateway::client::{
    Connection, Error, Greeting, Options, Progress, Session, SessionOptions, TokenSource, Transfers, Welcome,
};
use logstore::id::TimeMs;
use skein_client::SessionOver;
use skein_client::store::{Client, Store, Updates};

use crate::common::admin::{self, AdminArgs};
use crate::common::connect::{connect_options, server_of, trusted_ca_path};
use crate::common::exit::Failure;
use crate::common::output::GlobalOptions;
use crate::common::profile::{Profile, Profiles};
use crate::common::time::now_ms;

/// An access token is refreshed when it has less than this time left.
const EXPIRY_MARGIN_MS: u64 = 30_000;
/// Environment variable that holds a token.
const TOKEN_VARIABLE: &str = "SKEIN_TOKEN";

/// The caller's credentials and server.
pub struct Identity {
    /// Address of the server.
    pub server: String,
    /// Connection options.
    pub options: Options,
    /// The saved profile, or `None` if the command was given a token instead.
    pub saved: Option<SavedProfile>,
    tokens: Arc<dyn TokenSource>,
    device: String,
}

/// A saved sign-in profile, and the store in which it is saved.
#[derive(Clone)]
pub struct SavedProfile {
    /// The profile store.
    pub profiles: Profiles,
    /// The profile's name.
    pub name: String,
}

/// An authenticated connection.
pub struct Authenticated {
    /// The connection.
    pub connection: Connection,
    /// The server's response to `hello`.
    pub welcome: Welcome,
}

impl Authenticated {
    /// Returns the server's current time plus `lasts`, or 0 if `lasts` is zero.
    pub fn until(&self, lasts: Duration) -> TimeMs {
        if lasts.is_zero() {
            return TimeMs(0);
        }
        let now = self.welcome.clock.server_time(SystemTime::now());
        TimeMs(now.0.saturating_add(lasts.as_millis() as u64))
    }
}

impl Identity {
    /// Resolves the credentials from options and environment.
    pub fn of(globals: &GlobalOptions) -> Result<Identity, Failure> {
        let named = explicit_profile_name(globals);
        // A token that was read from a file may still contain the file's byte order mark and a carriage return.
        let token = std::env::var(TOKEN_VARIABLE).ok().map(|token| token.replace('\u{feff}', "").trim().to_owned());
        let token = token.filter(|token| !token.is_empty());
        let named_by_variable = named.is_some() && std::env::var("SKEIN_PROFILE").ok() == named;
        match token {
            Some(token) if named.is_none() || named_by_variable => Identity::from_token(globals, token),
            _ => Identity::from_profile(globals, named),
        }
    }

    fn from_token(globals: &GlobalOptions, token: String) -> Result<Identity, Failure> {
        let options = connect_options(globals, None)?;
        let server = server_of(globals, None);
        // The token's session may belong to a real device, whose name the server keeps if this one has none.
        Ok(Identity { server, options, saved: None, tokens: Arc::new(token), device: String::new() })
    }

    /// Uses a saved profile, ignoring any token in the environment. `None` selects the profile that signed in last.
    pub fn from_profile(globals: &GlobalOptions, named: Option<String>) -> Result<Identity, Failure> {
        let profiles = Profiles::of_this_user()?;
        let name = match named {
            Some(name) => name,
            None => profiles.current()?.ok_or_else(not_signed_in)?,
        };
        let profile = profiles.load(&name)?.ok_or_else(|| {
            anyhow!("there is no profile {name:?}; create it with `skein login NAME --profile {name}`")
        })?;
        let options = connect_options(globals, Some(&profile))?;
        let server = server_of(globals, Some(&profile));
        let device = profile.device.clone();
        let saved = SavedProfile { profiles, name };
        let tokens = Arc::new(ProfileTokenSource {
            saved: saved.clone(),
            server: server.clone(),
            options: options.clone(),
            session_over: OnceLock::new(),
        });
        Ok(Identity { server, options, saved: Some(saved), tokens, device })
    }

    /// Connects and authenticates, without subscribing to live message delivery.
    pub async fn connect(&self) -> Result<Authenticated, Failure> {
        let mut rejected = false;
        loop {
            let token = self.tokens.token(rejected).await?;
            let (connection, _) = Connection::connect(&self.server, self.options.clone()).await?;
            let greeting = Greeting { token, device: self.device.clone(), ..Greeting::default() };
            match connection.hello(greeting).await {
                Ok(welcome) => return Ok(Authenticated { connection, welcome }),
                Err(error) if error.code() == Some(fanout::Code::Unauthenticated) && !rejected => rejected = true,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Returns a client for uploads and downloads. Over TLS it also trusts the connection's CA.
    pub fn transfers(&self, globals: &GlobalOptions) -> Result<Transfers, Failure> {
        let profile = match &self.saved {
            Some(saved) => saved.profiles.load(&saved.name)?,
            None => None,
        };
        let transfers = match trusted_ca_path(globals, profile.as_ref()) {
            Some(file) => crate::common::connect::with_roots_in(&file, Transfers::with_pem_roots),
            None => Transfers::new(None),
        };
        Ok(transfers.map_err(|why| anyhow!(why))?)
    }

    /// Starts a client session, using the device id of these credentials.
    pub async fn session(&self, options: SessionOptions) -> Result<Session, Failure> {
        let options = SessionOptions { connection: self.options.clone(), device: self.device.clone(), ..options };
        Ok(Session::start(&self.server, options, self.tokens.clone()).await?)
    }

    /// Starts a client that keeps `store` in sync, using the device id of these credentials. It works offline.
    pub fn start_client(&self, store: Store) -> (Client, Updates) {
        let (connection, device) = (self.options.clone(), self.device.clone());
        let options = SessionOptions { connection, device, ..SessionOptions::default() };
        Client::start(&self.server, options, self.tokens.clone(), store)
    }

    /// Loads this device's saved sync progress.
    pub fn progress(&self) -> Result<Progress, Failure> {
        match &self.saved {
            Some(saved) => Ok(saved.profiles.progress(&saved.name)?),
            None => Ok(Progress::default()),
        }
    }

    /// Saves sync progress. Does nothing without a saved profile.
    pub fn save_progress(&self, progress: &Progress) -> Result<(), Failure> {
        match &self.saved {
            Some(saved) => Ok(saved.profiles.save_progress(&saved.name, progress)?),
            None => Ok(()),
        }
    }
}

/// Connects as the administrator if an admin key was given, otherwise as the signed-in user. Also returns the server
/// address.
pub async fn connect_as(admin: &AdminArgs, globals: &GlobalOptions) -> Result<(Connection, String), Failure> {
    if admin.is_given() {
        return admin::connect(admin, globals).await;
    }
    let identity = Identity::of(globals)?;
    Ok((identity.connect().await?.connection, identity.server))
}

/// Returns the explicitly chosen profile, if any.
pub fn explicit_profile_name(globals: &GlobalOptions) -> Option<String> {
    globals.profile.clone().filter(|name| !name.is_empty())
}

fn not_signed_in() -> anyhow::Error {
    anyhow!("nobody is signed in; run `skein register NAME` or `skein login NAME`, or set {TOKEN_VARIABLE}")
}

/// Token source for a saved profile. Refreshes tokens as they expire.
struct ProfileTokenSource {
    saved: SavedProfile,
    server: String,
    options: Options,
    session_over: OnceLock<SessionOver>,
}

impl TokenSource for ProfileTokenSource {
    fn token(&self, rejected: bool) -> Pin<Box<dyn Future<Output = Result<String, Error>> + Send + '_>> {
        Box::pin(async move { self.load_or_refresh_access_token(rejected).await.map_err(into_client_error) })
    }

    fn session_over(&self) -> Option<SessionOver> {
        self.session_over.get().cloned()
    }
}

impl ProfileTokenSource {
    async fn load_or_refresh_access_token(&self, rejected: bool) -> anyhow::Result<String> {
        let profile = self.load()?;
        if !rejected && has_fresh_access_token(&profile) {
            return Ok(profile.access_token);
        }
        let seen = profile.access_token;
        let (profiles, name) = (self.saved.profiles.clone(), self.saved.name.clone());
        // Lock the profile, because another command of the same user may be refreshing the tokens concurrently.
        let lock = tokio::task::spawn_blocking(move || profiles.lock(&name)).await??;
        let mut profile = self.load()?;
        if profile.access_token == seen || !has_fresh_access_token(&profile) {
            let (connection, _) = Connection::connect(&self.server, self.options.clone()).await?;
            let refreshed = connection.refresh(&profile.refresh_token).await;
            if let Some(details) = connection.session_over() {
                self.session_over.get_or_init(|| details);
            }
            profile.set_tokens(&refreshed?);
            self.saved.profiles.save(&self.saved.name, &profile)?;
        }
        drop(lock);
        Ok(profile.access_token)
    }

    fn load(&self) -> anyhow::Result<Profile> {
        let profile = self.saved.profiles.load(&self.saved.name)?;
        profile.ok_or_else(|| anyhow!("profile {:?} was removed", self.saved.name))
    }
}

fn has_fresh_access_token(profile: &Profile) -> bool {
    profile.access_expires_ms > now_ms() + EXPIRY_MARGIN_MS
}

fn into_client_error(error: anyhow::Error) -> Error {
    match error.downcast_ref::<Error>() {
        Some(error) => error.clone(),
        None => Error::Protocol(format!("{error:#}")),
    }
}
