//! The core node's handlers for the subscription requests of a link that carries sources. Each request goes to the
//! link's source for its shard.
//!
//! Invariant: a request for a shard without an open source changes nothing. The gateway learns that the source has
//! closed, and repeats the request at the next one.

use std::time::Duration;

use fanout::tail::Subscription;
use fanout::{Code, RequestError};
use futures::FutureExt;
use futures::future::BoxFuture;
use logstore::id::{ConnectionId, LogIndex, ShardId, UserId};
use sequencer::state::TermId;

use super::convert;
use super::proto::{self, answer, news};
use super::served_sources::ServedSources;
use super::server::refusal_response;
use super::source_gate::SourceId;
use crate::backend::in_process::{resume_at, subscribe_where_unchanged};
use crate::backend::local::LocalCore;
use crate::backend::{Cursors, Missed, SubscribeError};

/// The retry delay that is suggested when a shard has no source on this link.
const RETRY_AFTER: Duration = Duration::from_millis(200);

impl ServedSources {
    /// Opens a source at once, so that later requests find it. The response waits for the check that the gateway asked
    /// for.
    pub(super) fn handle_open(&self, request: proto::OpenSource) -> BoxFuture<'static, answer::What> {
        let id = SourceId(request.source);
        let replica = self.open(id);
        async move {
            let Some(replica) = replica else { return refusal_response(&not_here_error(id.shard())) };
            if let Some(index) = request.up_to
                && !replica.is_up_to_date(LogIndex(index)).await
            {
                let what = format!("this node's replica of shard {} is behind, or has no leader", id.shard());
                return refusal_response(&RequestError::later(Code::Unavailable, what, RETRY_AFTER));
            }
            answer::What::SourceOpened(replica.dispatched().0)
        }
        .boxed()
    }

    pub(super) async fn subscribe(
        &self,
        core: &LocalCore,
        shard: ShardId,
        subscription: Subscription,
        term: TermId,
    ) -> Result<Missed, SubscribeError> {
        let (_, replica) = self.get(shard).ok_or_else(|| SubscribeError::Refused(not_here_error(shard)))?;
        core.subscribe_at(&replica, subscription, term).await
    }

    pub(super) fn subscribe_to_all(&self, connection: ConnectionId, user: UserId, cursors: Cursors) -> Cursors {
        let replicas: Vec<_> =
            cursors.into_iter().filter_map(|(shard, cursor)| Some((self.get(shard)?.1, cursor))).collect();
        let replicas = replicas.iter().map(|(replica, cursor)| (&**replica, *cursor));
        subscribe_where_unchanged(replicas, connection, user)
    }

    /// Starts resuming connections on each shard in `positions`. The confirmation follows the replayed entries on the
    /// live stream.
    pub(super) fn resume(&self, connections: Vec<(ConnectionId, UserId)>, positions: Cursors) {
        let open = |(shard, after)| self.get(shard).map(|(id, replica)| (id, replica, after));
        let queue = self.queue.clone();
        resume_at(positions.into_iter().filter_map(open).collect(), connections.into(), move |id, upto| {
            queue.push_from(id, news::What::Resumed(convert::encode_cursor(id.shard(), upto)));
        });
    }

    pub(super) fn detach(&self, connection: ConnectionId, user: UserId, shards: impl Iterator<Item = ShardId>) {
        shards.filter_map(|shard| self.get(shard)).for_each(|(_, replica)| replica.detach(connection, user));
    }
}

fn not_here_error(shard: ShardId) -> RequestError {
    RequestError::later(Code::Unavailable, format!("this node does not deliver shard {shard}"), RETRY_AFTER)
}
