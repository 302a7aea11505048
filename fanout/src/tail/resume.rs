//! Resumes live delivery for a gateway that has switched to this core node from another. The gateway's connections
//! continue where they left off, without resubscribing.
//!
//! ```text
//!   log        ────────┬────────────────────────┬──────────────────────▶
//!                    after                  dispatched           applied
//!   gateway     has it │ catches up separately  │ receives it with all others
//! ```
//!
//! Invariants:
//!
//! - The gateway's subscriber lists are rebuilt as they were at the last log index that the gateway received (`after`).
//!   This is done by undoing, on the applied state, every membership record since that index. So a user who left in the
//!   meantime gets the leave record, and a user who joined is subscribed when their join record is dispatched.
//! - The resuming gateway's subscribers are added to the shard's subscribers in one step, between dispatching one log
//!   entry and the next. Every connection therefore gets its records once and in order.
//! - Missed receipts that need a block list from another node are queued in that step, for this gateway only. So no
//!   record waits for such a list. A receipt that is still queued for the other gateways may arrive twice.
//! - If this replica no longer has the missed log entries in memory, or has not caught up with the gateway, the gateway
//!   gets a reset and its connections resubscribe.
//! - A user with no conversation on the shard has missed nothing there. Their connections are only registered as idle
//!   subscribers, which the shard need not track. The exception is the shard that lists the user's shards in the place
//!   index, because it must tell the connections about new ones.

use std::sync::Arc;
use std::time::Duration;

use logstore::id::{ConnectionId, ConversationId, LogIndex, SeqId, ShardId, UserId};
use sequencer::state::{LogPosition, StateView};
use sequencer::{CursorMoved, TailBatch, TailStep};
use tokio::sync::oneshot;

use super::attach::{current_group_membership, is_group};
use super::dispatcher::{GatewayDeliverySinks, send_to_gateways};
use super::privacy::RecipientRestrictions;
use super::remote_receipts::RemoteReceipts;
use super::{GatewayId, Hub, Listener, ShardMask, ShardTail, Tails};

/// The number of users looked up per read of the shard's state. The state machine is blocked during each read.
const USERS_PER_READ: usize = 64;
/// How many of a resuming gateway's connections are subscribed before the task yields. That is about 0.1 ms of work.
const CONNECTIONS_PER_YIELD: usize = 256;
/// How long a gateway that has switched to this node waits for this replica to catch up before its connections are
/// resumed. The wait is needed because, after a leader fails, replicas learn the commit index only from the next
/// leader. Making the connections resubscribe would not be faster, because they would also have to wait for the
/// replica.
const RESUME_WAIT: Duration = Duration::from_secs(3);

/// A gateway's connections that were subscribed on another node and are resuming on this one.
#[derive(Clone, Debug)]
pub struct Resume {
    gateway: GatewayId,
    /// The connections to resume, each with its user and the set of shards on which that user has no conversation.
    connections: Arc<[(ConnectionId, UserId, ShardMask)]>,
}

impl Resume {
    /// Maximum number of connections that a gateway moves to this node in one request. A gateway with more connections
    /// uses several requests.
    pub const TOGETHER: usize = 1 << 16;

    /// Prepares connections for resuming. `park` parks one on the shards where its user has no conversation, and
    /// returns them.
    pub(super) async fn prepare(
        gateway: GatewayId,
        connections: &[(ConnectionId, UserId)],
        park: impl Fn(ConnectionId, UserId) -> ShardMask,
    ) -> Resume {
        let mut prepared = Vec::with_capacity(connections.len());
        for some in connections.chunks(CONNECTIONS_PER_YIELD) {
            prepared.extend(some.iter().map(|&(connection, user)| (connection, user, park(connection, user))));
            tokio::task::yield_now().await;
        }
        Resume { gateway, connections: prepared.into() }
    }

    /// The same connections, for the source with this id.
    pub(super) fn at(&self, gateway: GatewayId) -> Resume {
        Resume { gateway, connections: Arc::clone(&self.connections) }
    }
}

/// Connections of one gateway whose live delivery is moving here from another replica. They are waiting to be added to
/// the shard's subscribers.
pub(super) struct ResumingConnections {
    gateway: GatewayId,
    /// Temporary subscriber lists that hold only the connections whose live delivery is being resumed.
    hub: Hub,
    /// The log index up to which these connections have received every entry.
    upto: LogIndex,
    /// The receipts of the missed entries that still need a block list from another node.
    missed_receipts: Vec<CursorMoved>,
    done: oneshot::Sender<Result<LogIndex, MissedEntries>>,
}

/// The error returned when some of the log entries up to this index can no longer be delivered to connections.
struct MissedEntries(LogIndex);

impl Tails {
    /// Takes over a gateway's connections that were subscribed on another node. Call [`Tails::resume`] for each shard
    /// afterwards.
    pub async fn take_over(&self, gateway: GatewayId, connections: &[(ConnectionId, UserId)]) -> Resume {
        let park = |connection, user| self.idle.park_connection(Listener { gateway, connection }, user);
        let resume = Resume::prepare(gateway, connections, park).await;
        if !self.sinks.has(gateway) {
            // The gateway was unregistered while its connections were being added. Unregister it again, because
            // otherwise those connections would never be removed.
            self.unregister(gateway).await;
        }
        resume
    }

    /// Resumes the connections' subscriptions to a shard. They have already received its log entries up to the index
    /// `after`. Returns the log index after which entries are delivered normally. Up to that index, the connections
    /// have either received everything or been told to resubscribe.
    pub async fn resume(&self, resume: &Resume, shard: ShardId, after: LogIndex) -> LogIndex {
        let Some(tail) = self.shard_tail(shard) else { return LogIndex(0) };
        tail.resume_or_reset(resume, LogPosition::at(after), &self.sinks).await
    }
}

impl ShardTail {
    pub(super) async fn resume_or_reset(
        &self,
        resume: &Resume,
        after: LogPosition,
        sinks: &GatewayDeliverySinks,
    ) -> LogIndex {
        self.resume(resume, after, sinks).await.unwrap_or_else(|MissedEntries(floor)| {
            sinks.with(resume.gateway, |sink| sink.reset(self.id, floor));
            floor
        })
    }

    async fn resume(
        &self,
        resume: &Resume,
        position: LogPosition,
        sinks: &GatewayDeliverySinks,
    ) -> Result<LogIndex, MissedEntries> {
        let (after, missed) = (position.index, || MissedEntries(self.shard.applied()));
        self.wait_for_replica(after, RESUME_WAIT).await.map_err(|_| missed())?;
        // After a start from an old disk, the log may have other entries up to that index.
        if !self.shard.read(|state, _| state.own_row().terms.contains(position, state.applied())) {
            return Err(missed());
        }
        let hub = self.rebuild_subscriptions_at_index(resume, after).await.ok_or_else(missed)?;
        let (done, joined) = oneshot::channel();
        let mut joining =
            ResumingConnections { gateway: resume.gateway, hub, upto: after, missed_receipts: Vec::new(), done };
        // Do most of the catching up in this task. The dispatcher delivers whatever entries remain, and all other
        // subscribers must wait while it does so.
        joining.catch_up(self, self.last_dispatched(), sinks).await?;
        self.joining.send(joining).await.map_err(|_| missed())?;
        joined.await.unwrap_or_else(|_| Err(missed()))
    }

    /// Reconstructs which conversations the resuming connections were subscribed to just after the log entry with index
    /// `after`. Returns `None` if that is no longer possible.
    async fn rebuild_subscriptions_at_index(&self, resume: &Resume, after: LogIndex) -> Option<Hub> {
        let lists_places = self.sequencer.uses_place_index();
        let is_home = |user| self.sequencer.handle_of(ConversationId::system(user)).id() == self.id;
        let is_concerned = |user, nowhere: ShardMask| !nowhere.has(self.id) || (lists_places && is_home(user));
        let here: Vec<_> =
            resume.connections.iter().filter(|(_, user, nowhere)| is_concerned(*user, *nowhere)).collect();
        let (mut hub, mut seen) = (Hub::new(self.id), after);
        for connections in here.chunks(USERS_PER_READ) {
            let subscribers =
                |state: &StateView<'_>| connections.iter().map(|(_, user, _)| memberships_of(state, *user)).collect();
            let (subscribers, applied): (Vec<_>, _) =
                self.shard.look(|state, _| (subscribers(state), state.applied())).await.ok()?;
            seen = seen.max(applied);
            for (&&(connection, user, _), subscribers) in connections.iter().zip(subscribers) {
                hub.announce(Listener { gateway: resume.gateway, connection }, user, subscribers.into_iter());
            }
        }
        let since = self.entries_between(after, seen).await?;
        since.iter().rev().for_each(|entry| hub.take_back(entry));
        Some(hub)
    }

    /// Returns the log entries after `after`, at least up to `upto`. Returns `None` if they are no longer all in
    /// memory.
    async fn entries_between(&self, after: LogIndex, upto: LogIndex) -> Option<Vec<Arc<TailBatch>>> {
        let (mut reader, mut entries, mut reached) = (self.shard.tail(after), Vec::new(), after);
        while reached < upto {
            let Some(TailStep::Batches(next)) = reader.next().await else { return None };
            reached = next.last()?.applied.index;
            entries.extend(next);
        }
        Some(entries)
    }
}

/// Returns a user's groups, each with the seq_id of the record at which the user's membership began.
pub(super) fn memberships_of(state: &StateView<'_>, user: UserId) -> Vec<(ConversationId, SeqId)> {
    let groups = state.places_of(user).into_iter().filter(|id| is_group(*id));
    groups.filter_map(|id| current_group_membership(id, state.member(id, user)?)).collect()
}

impl ResumingConnections {
    /// Delivers the log entries that these connections have missed, up to and including `upto`. That entry has already
    /// been dispatched to the other connections.
    async fn catch_up(
        &mut self,
        tail: &ShardTail,
        upto: LogIndex,
        sinks: &GatewayDeliverySinks,
    ) -> Result<(), MissedEntries> {
        let mut reader = tail.shard.tail(self.upto);
        while self.upto < upto {
            let entries = match reader.try_next() {
                Some(TailStep::Batches(entries)) => entries,
                Some(TailStep::Reset { floor }) => return Err(MissedEntries(floor)),
                None => return Err(MissedEntries(upto)),
            };
            for entry in entries.iter().filter(|entry| entry.applied.index <= upto) {
                if entry.applied.opened {
                    return Err(MissedEntries(upto));
                }
                if !self.hub.is_empty() {
                    let members = |conversation| self.hub.audience().subscribed_members(conversation);
                    let privacy = RecipientRestrictions::of(tail, entry, &members).await.ok_or(MissedEntries(upto))?;
                    send_to_gateways(self.hub.dispatch_with_privacy(entry, &privacy), sinks);
                    self.missed_receipts.extend(privacy.remote_receipts);
                }
                self.upto = entry.applied.index;
            }
        }
        Ok(())
    }

    /// Adds the connections that are moving here from another replica to the shard's subscribers. The dispatcher calls
    /// this between two log entries.
    pub(super) async fn merge_into_shard_subscribers(
        mut self,
        tail: &ShardTail,
        sinks: &GatewayDeliverySinks,
        remote_receipts: &RemoteReceipts,
    ) {
        let dispatched = tail.last_dispatched();
        let caught_up = self.catch_up(tail, dispatched, sinks).await;
        let ResumingConnections { gateway, hub: joining, missed_receipts, done, .. } = self;
        let joined = caught_up.map(|()| {
            let mut hub = tail.hub.lock();
            // The gateway may be unregistering at the same time. That first removes it from `sinks`, and then removes
            // its connections from the hub, which holds all subscriptions. Checking `sinks` while holding the hub's
            // lock therefore ensures that no connection of an unregistered gateway stays subscribed.
            if sinks.has(gateway) {
                hub.take_in(joining);
                remote_receipts.queue(missed_receipts, Some(gateway));
            }
            dispatched
        });
        let _ = done.send(joined);
    }
}
