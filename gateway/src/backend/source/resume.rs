//! Continues delivery at new sources, for the connections that were caught up at the old ones.
//!
//! Invariants:
//!
//! - A connection that resumes on all the shards is sent to each node once, not once for each shard.
//! - A connection that closes meanwhile may be detached before it is resumed, so it is detached again afterwards.

use std::sync::{Arc, Weak};

use fanout::tail::Resume;
use logstore::id::{ConnectionId, ShardId, UserId};
use sequencer::state::LogPosition;

use super::replica::{Replica, Source};
use super::{Sources, by_link};
use crate::backend::GatewayHandle;
use crate::backend::in_process::resume_at;
use crate::backend::link::ResumeGuard;

/// When dropped, detaches those of the connections that have closed.
struct DetachClosed<G: GatewayHandle> {
    sources: Weak<Sources<G>>,
    connections: Arc<[(ConnectionId, UserId)]>,
    shards: Vec<ShardId>,
}

impl<G: GatewayHandle> Sources<G> {
    /// Resumes `connections` at each source, after the position up to which they have everything.
    pub(super) fn resume(
        self: &Arc<Self>,
        gateway: &G,
        at: &[(&Source, LogPosition)],
        connections: &[(ConnectionId, UserId)],
    ) {
        for part in connections.chunks(Resume::TOGETHER).map(Arc::<[_]>::from) {
            let shards = at.iter().map(|(source, _)| source.shard()).collect();
            let guard: ResumeGuard =
                Arc::new(DetachClosed { sources: Arc::downgrade(self), connections: part.clone(), shards });
            for (source, _) in at {
                self.gate.pass(source.id, |watermark| watermark.begin_resume(guard.clone()));
            }
            for (link, positions) in by_link(at.iter().map(|&(source, after)| (source, (source.shard(), after)))) {
                link.resume(gateway, &part, positions);
            }
            self.resume_locally(at, part);
        }
    }

    fn resume_locally(&self, at: &[(&Source, LogPosition)], connections: Arc<[(ConnectionId, UserId)]>) {
        let local = at.iter().filter_map(|&(source, after)| match &source.replica {
            Replica::Local(_, replica) => Some((source.id, replica.clone(), after)),
            Replica::Remote(_) => None,
        });
        let (local, gate) = (local.collect::<Vec<_>>(), self.gate.clone());
        if !local.is_empty() {
            resume_at(local, connections, move |id, upto| {
                gate.pass(id, |watermark| watermark.confirm_resume(upto));
            });
        }
    }
}

impl<G: GatewayHandle> Drop for DetachClosed<G> {
    fn drop(&mut self) {
        let (Some(sources), Ok(runtime)) = (self.sources.upgrade(), tokio::runtime::Handle::try_current()) else {
            return;
        };
        let (connections, shards) = (self.connections.clone(), std::mem::take(&mut self.shards));
        // The shard's gate is locked now, which holds up its deliveries.
        runtime.spawn(async move {
            let Some(gateway) = sources.gateway() else { return };
            let closed = connections.iter().filter(|(connection, _)| !gateway.has_connection(*connection));
            closed.for_each(|&(connection, user)| sources.detach(connection, user, &shards));
        });
    }
}
