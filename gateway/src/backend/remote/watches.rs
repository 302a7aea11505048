//! Re-registers presence watches when the gateway fails over to another core node.
//!
//! Invariants:
//!
//! - Each presence watch is requested as the client would request it, so the core node checks permissions again.
//! - When a presence subscription (watch) is registered again after a failover, the core node's response is pushed to
//!   the client, because presence may have changed meanwhile.
//! - Only a few renewal requests run at a time.

use std::sync::Arc;

use futures::{StreamExt, stream};
use logstore::id::UserId;
use prost::Message;

use super::RECONNECT_DELAY;
use crate::backend::link::CoreLink;
use crate::backend::{Caller, ConnectionHandle, GatewayHandle};
use crate::wire::operation::Operation;
use crate::wire::proto;

/// Number of connections whose presence watches are renewed concurrently. Each renewal request fans out to all nodes.
const RENEW_CONCURRENCY: usize = 16;
/// Maximum attempts per request to renew presence subscriptions (watches) after a core node fails. Together, the
/// attempts take much longer than that node's shards need to elect new leaders.
const RENEW_ATTEMPTS_MAX: usize = 50;

/// Registers the presence watches of all connections with the new core node. Returns when done, or when the link
/// closes.
pub(super) async fn renew_watches<G: GatewayHandle>(gateway: Arc<G>, link: Arc<CoreLink>) {
    let (gateway, link) = (&gateway, &link);
    let of_one = |(connection, watched): (Arc<G::Connection>, Vec<UserId>)| async move {
        for users in watched.chunks(gateway.limits().watched_users.max(1) as usize) {
            if let Some(presences) = watch_users(link, &*connection, users).await {
                gateway.push_hint(Operation::PresenceHint, &presences, &[connection.id()]);
            }
        }
    };
    let now = gateway.now();
    let watcher = move |connection: Arc<G::Connection>| connection.watched(now).map(|watched| (connection, watched));
    stream::iter(gateway.all_connections().into_iter().filter_map(watcher))
        .for_each_concurrent(RENEW_CONCURRENCY, of_one)
        .await;
}

/// Subscribes the connection to the presence of `users`, and returns their current presence, encoded.
async fn watch_users(link: &CoreLink, connection: &impl ConnectionHandle, users: &[UserId]) -> Option<bytes::Bytes> {
    let caller = Caller { user: connection.user()?, connection: connection.id(), ..Caller::NOBODY };
    let question = proto::AskPresence { users: users.iter().map(|user| user.0).collect() };
    for _ in 0..RENEW_ATTEMPTS_MAX {
        match link
            .call(caller, Some(connection), Operation::WatchPresence, question.encode_to_vec().into())
            .await
            .ok()?
        {
            Err(fault) if !fault.retry_after.is_zero() => tokio::time::sleep(RECONNECT_DELAY).await,
            answer => return answer.ok(),
        }
    }
    None
}
