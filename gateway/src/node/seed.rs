//! Seed data for a dev node: three well-known accounts and a group they share.
//!
//! Invariant: seeding is idempotent.

use fanout::service::Services;
use fanout::{Code, RequestError};
use logstore::id::{ClientMsgId, UserId};

/// Names and passwords of the demo accounts, published on purpose.
pub const DEMO_ACCOUNTS: [(&str, &str); 3] = [("alice", "alice-demo"), ("bob", "bob-demo"), ("carol", "carol-demo")];
/// The name of the group that all demo accounts belong to.
pub const DEMO_GROUP: &str = "welcome";

/// How many of a demo user's conversations are searched to see whether the demo group exists. If the group is not
/// found, the request that creates it is sent again. That is harmless, because the request is idempotent.
const DEMO_GROUP_SEARCH_LIMIT: usize = 100;
/// Maximum number of attempts to create the demo data. If a failure of this node outlasts them, it fails to start.
const DEMO_DATA_ATTEMPTS_MAX: u32 = 5;
/// The base of the fixed request ids used to create the demo data. Fixed ids make those requests idempotent.
const REQUEST_ID_BASE: u128 = 0x0000_0000_0000_7000_8000_5eed_5eed_0000;

/// Creates any demo accounts and group that are missing. Writes nothing if they all exist, so a full disk cannot stop a
/// node from serving reads.
///
/// Retries temporary failures. A cluster's node waits for an unavailable shard without limit, because the nodes that
/// hold it may start later.
pub(super) async fn seed(services: &Services, is_clustered: bool) -> Result<(), RequestError> {
    let mut attempts = 0u32;
    loop {
        let fault = match try_create_demo_data(services).await {
            Err(fault) if !fault.retry_after.is_zero() => fault,
            outcome => return outcome,
        };
        attempts = attempts.saturating_add(1);
        let awaits_peers = is_clustered && fault.code == Code::Unavailable;
        if attempts >= DEMO_DATA_ATTEMPTS_MAX && !awaits_peers {
            return Err(fault);
        }
        if attempts == DEMO_DATA_ATTEMPTS_MAX {
            tracing::warn!(%fault, "waiting for the other nodes, to create the demo accounts");
        }
        tokio::time::sleep(fault.retry_after).await;
    }
}

async fn try_create_demo_data(services: &Services) -> Result<(), RequestError> {
    let mut users = Vec::new();
    for (n, (name, password)) in (1..).zip(DEMO_ACCOUNTS) {
        users.push(find_or_register_account(services, name, password, ClientMsgId(REQUEST_ID_BASE + n)).await?);
    }
    let owner = users[0];
    let page = services.conversations.list(owner, DEMO_GROUP_SEARCH_LIMIT, &[], true).await?;
    if !page.items.iter().any(|conversation| conversation.title == DEMO_GROUP) {
        services.groups.create(owner, DEMO_GROUP, users, ClientMsgId(REQUEST_ID_BASE)).await?;
    }
    Ok(())
}

async fn find_or_register_account(
    services: &Services,
    name: &str,
    password: &str,
    request: ClientMsgId,
) -> Result<UserId, RequestError> {
    if let Some(user) = find(services, name).await? {
        return Ok(user);
    }
    match services.accounts.register(name, password, request).await {
        Ok(grant) => Ok(grant.user),
        Err(fault) if fault.code == Code::NameTaken => find(services, name).await?.ok_or(fault),
        Err(fault) => Err(fault),
    }
}

async fn find(services: &Services, name: &str) -> Result<Option<UserId>, RequestError> {
    let found = services.accounts.find_names(&[name.to_owned()]).await?;
    Ok(found.first().map(|(user, _)| *user))
}
