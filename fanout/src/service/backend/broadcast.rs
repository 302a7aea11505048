//! Broadcasts: system messages to every user, sent by a background job.
//!
//! Invariants:
//!
//! - The job keeps nothing in memory. Each shard's leader reads the shard's replicated position and proposes the next
//!   batch, so the job continues after a crash or a leader change. After a split, both children continue from it.
//! - The state machine skips users whom the broadcast has already reached, so repeating a batch is harmless.
//! - A node has one batch in flight at a time, which leaves room in the logs for other traffic.

use std::sync::Weak;
use std::time::Duration;

use logstore::id::{ClientMsgId, UserId};
use sequencer::state::{Broadcast, BroadcastPosition, StateView};
use sequencer::{BackendStep, Command, Shard, SplitError};

use super::{Backend, check_text};
use crate::all_shards::on_all_shards;
use crate::outcome::accepted;
use crate::service::{ServiceContext, check_request_id, timeout};
use crate::{Code, RequestError};

/// How long the job waits after finding nothing to send, or failing to send.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The number of users to whom one log entry delivers a broadcast. With the longest allowed text, such an entry appends
/// about 140 KiB of records.
const USERS_PER_BATCH: usize = 128;

/// A broadcast and its progress.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BroadcastStatus {
    /// The broadcast.
    pub broadcast: Broadcast,
    /// Number of shards in the cluster.
    pub shards: usize,
    /// Number of shards that have sent the message to all of their users.
    pub shards_done: usize,
}

impl BroadcastStatus {
    /// Whether the broadcast message has been sent to every user.
    pub fn is_done(&self) -> bool {
        self.shards_done == self.shards
    }
}

impl Backend {
    /// Starts a broadcast, and returns as soon as it is durable. A retry with the same `request` id returns the same
    /// broadcast.
    pub async fn begin_broadcast(&self, text: String, request: ClientMsgId) -> Result<BroadcastStatus, RequestError> {
        check_request_id(request)?;
        check_text(&text, Broadcast::TEXT_BYTES_MAX)?;
        let finished = self.list_broadcasts().await?.into_iter().filter(BroadcastStatus::is_done);
        let finished_upto = finished.map(|status| status.broadcast.id).max().unwrap_or(0);
        let step = BackendStep::BeginBroadcast { request, finished_upto, text };
        self.change_metadata(step).await.map_err(|fault| match fault.code {
            Code::LimitReached => {
                RequestError::new(fault.code, format!("too many unfinished broadcasts: at most {}", Broadcast::MAX))
            }
            _ => fault,
        })?;
        let begun = self.list_broadcasts().await?.into_iter().find(|status| status.broadcast.request == request);
        begun.ok_or_else(|| timeout("starting the broadcast"))
    }

    /// Lists the newest broadcasts, oldest first.
    pub async fn list_broadcasts(&self) -> Result<Vec<BroadcastStatus>, RequestError> {
        let metadata = self.core.sequencer.current_facts().await?;
        self.core.catch_up(self.core.all_shards()).await;
        let position = |state: &StateView<'_>| state.facts().broadcast_position();
        let positions = on_all_shards(&self.core.sequencer, |shard| shard.look(position)).await?;
        let status = |broadcast: Broadcast| {
            let shards_done = positions.iter().filter(|position| **position >= broadcast.end()).count();
            BroadcastStatus { broadcast, shards: positions.len(), shards_done }
        };
        Ok(metadata.broadcasts().map(status).collect())
    }
}

/// Sends the unfinished broadcasts of the shards that this node leads, until the services are dropped.
pub(super) async fn send_broadcasts(core: Weak<ServiceContext>) {
    while let Some(core) = core.upgrade() {
        let has_sent = send_one_batch_per_shard(&core).await;
        drop(core);
        if !has_sent {
            tokio::time::sleep(IDLE_INTERVAL).await;
        }
    }
}

/// Proposes the next batch of the broadcast on each shard that this node leads. Returns whether any batch was sent.
async fn send_one_batch_per_shard(core: &ServiceContext) -> bool {
    let broadcasts: Vec<Broadcast> = core.sequencer.facts().broadcasts().collect();
    if broadcasts.is_empty() || core.sequencer.is_read_only() {
        return false;
    }
    let mut has_sent = false;
    for shard in core.sequencer.local_replicas() {
        let position = broadcast_position_of(&shard);
        let unfinished = broadcasts.iter().find(|broadcast| position < broadcast.end());
        let Some(broadcast) = unfinished.filter(|_| shard.leads()) else { continue };
        let after = if position.broadcast == broadcast.id { position.user } else { UserId(0) };
        match send_batch(&shard, broadcast, after).await {
            Ok(()) => has_sent = true,
            Err(fault) if fault.is_retired() => {}
            Err(fault) => tracing::warn!(shard = shard.id().0, %fault, "cannot continue a broadcast; will retry"),
        }
    }
    has_sent
}

async fn send_batch(shard: &Shard, broadcast: &Broadcast, after: UserId) -> Result<(), RequestError> {
    // Wait until this replica has applied all committed entries, because a new leader may not have applied the entries
    // that created the newest accounts yet.
    shard.read_barrier().await?;
    let page = shard.accounts_after(after, USERS_PER_BATCH).await?;
    let (text, is_last) = (broadcast.text.clone(), page.next_after.is_none());
    let step = BackendStep::ContinueBroadcast { broadcast: broadcast.id, text, users: page.users, is_last };
    accepted(shard.execute(Command::Backend(Box::new(step))).await).map(drop)
}

fn broadcast_position_of(shard: &Shard) -> BroadcastPosition {
    shard.read(|state, _| state.facts().broadcast_position())
}
