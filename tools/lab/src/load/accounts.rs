//! Creates accounts and tokens for load generators with the admin key, so that no password is hashed.

use std::time::Duration;

use gateway::client::{Code, Connection, Error, Refusal, Tokens};
use serde::{Deserialize, Serialize};

use super::endpoint::Endpoint;
use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::Failure;
use crate::common::output::GlobalOptions;
use crate::harness::setup::retry;

/// Number of account names per admin request.
const NAMES_PER_REQUEST: usize = 256;
/// Lifetime of the access tokens; longer than any run.
const TOKEN_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// An account that a load generator signs in with.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Account {
    /// User id.
    pub user: u64,
    /// Access token for `hello`.
    pub token: String,
}

/// Creates any missing accounts and mints a token for each name. Also returns the server address.
pub async fn prepare(
    admin: &AdminArgs,
    globals: &GlobalOptions,
    names: &[String],
) -> Result<(Endpoint, Vec<Account>), Failure> {
    let (connection, server) = connect(admin, globals).await?;
    let mut accounts = Vec::with_capacity(names.len());
    for some in names.chunks(NAMES_PER_REQUEST) {
        let imports: Vec<(String, String)> = some.iter().map(|name| (name.clone(), String::new())).collect();
        let refusals = retry(|| import(&connection, &imports)).await?;
        if let Some((at, refusal)) = refusals.into_iter().next() {
            let name = some.get(at).map_or("", String::as_str);
            return Err(Failure::Refused(
                anyhow::Error::new(refusal).context(format!("cannot prepare account {name:?}")),
            ));
        }
        let tokens = retry(|| mint(&connection, some)).await?;
        accounts.extend(tokens.into_iter().map(|t| Account { user: t.user.id.0, token: t.access_token }));
    }
    Ok((Endpoint::resolve(server, globals)?, accounts))
}

/// Returns the refused accounts, by position. Fails if a refusal is temporary.
async fn import(connection: &Connection, accounts: &[(String, String)]) -> Result<Vec<(usize, Refusal)>, Error> {
    let (_, refusals) = connection.import_users(accounts).await?;
    match refusals.iter().find(|(_, refusal)| refusal.is_of_the_moment()) {
        Some((_, refusal)) => Err(Error::Refused(refusal.clone())),
        None => Ok(refusals),
    }
}

/// Minting needs an account's own spelling of its name, which may not be that of a data set.
async fn mint(connection: &Connection, names: &[String]) -> Result<Vec<Tokens>, Error> {
    match connection.mint_tokens(names, TOKEN_LIFETIME).await {
        Err(error) if error.code() == Some(Code::NoSuchUser) => {}
        minted => return minted,
    }
    let mut stored = Vec::with_capacity(names.len());
    for name in names {
        let found = connection.find_users(std::slice::from_ref(name), &[]).await?.pop();
        stored.push(found.map_or_else(|| name.clone(), |user| user.name));
    }
    connection.mint_tokens(&stored, TOKEN_LIFETIME).await
}

/// The client name that the load generators send in the `hello` request.
pub fn client_name() -> String {
    concat!("skein ", env!("CARGO_PKG_VERSION")).into()
}
