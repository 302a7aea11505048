//! Stores and reads the entries of the audit log. It does not interpret them.
//!
//! Invariants:
//!
//! - An entry never delays its request by more than [`STORE_WAIT`]. An operator must be able to act on a cluster that
//!   cannot commit, so such an entry waits in memory, and is proposed again until it is stored or the node stops.
//! - At most [`PENDING_MAX`] entries wait. Every entry that is given up is counted.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use logstore::id::{ClientMsgId, SeqId, TimeMs};
use sequencer::state::{AuditLog, SignalBody};
use sequencer::{BackendStep, BucketOwner, Command, Level, Outcome, Record};
use tokio::sync::Semaphore;

use super::ServiceContext;
use crate::RequestError;

/// How long a request waits for its audit log entry to be stored.
const STORE_WAIT: Duration = Duration::from_secs(1);
/// The delay before an audit log entry that could not be stored is proposed to its shard again.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Maximum number of audit entries that may wait in memory to be stored.
const PENDING_MAX: usize = 4096;

/// The audit log service.
pub struct Audit {
    core: Arc<ServiceContext>,
    pending: Arc<Semaphore>,
}

/// A stored entry of the audit log.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StoredAuditEntry {
    /// The entry's position in the audit log, from 1.
    pub number: u64,
    /// When the audit entry was stored. A later entry never has an earlier time.
    pub stored: TimeMs,
    /// The encoded entry.
    pub entry: Bytes,
}

impl Audit {
    pub(super) fn new(core: Arc<ServiceContext>) -> Audit {
        Audit { core, pending: Arc::new(Semaphore::new(PENDING_MAX)) }
    }

    /// Starts storing an audit log entry under the unique id `request`. The returned future waits briefly for the entry
    /// to be durable, and may be dropped without losing the entry.
    pub fn append(&self, request: ClientMsgId, entry: Bytes) -> impl Future<Output = ()> + use<> {
        let (core, is_read_only) = (Arc::clone(&self.core), self.core.sequencer.is_read_only());
        let place = Arc::clone(&self.pending).try_acquire_owned();
        let storing = tokio::spawn(async move {
            let result = match &place {
                _ if is_read_only => "read_only",
                Ok(_) => store(&core, Command::Backend(Box::new(BackendStep::Audit { request, entry }))).await,
                Err(_) => "dropped",
            };
            metrics::counter!("skein_audit_entries_total", "result" => result).increment(1);
        });
        async move { drop(tokio::time::timeout(STORE_WAIT, storing).await) }
    }

    /// Whether the cluster's format level is too low to store audit log entries.
    pub fn needs_upgrade(&self) -> bool {
        self.shard().level() < Level::FIFTH
    }

    /// Waits briefly until this node has applied every audit log entry that has been stored. Returns `false` if it did
    /// not catch up in time.
    pub async fn catch_up(&self) -> bool {
        self.core.has_caught_up(self.shard().id()).await
    }

    /// Reads up to `count` entries whose numbers are below `before`, newest first.
    pub async fn entries_before(&self, before: u64, count: usize) -> Result<Vec<StoredAuditEntry>, RequestError> {
        let (shard, log) = (self.shard(), AuditLog::conversation());
        let kept = shard.look(|state| state.conversation(log).map(|row| (row.floor().before, row.last_seq))).await?;
        let Some((oldest, newest)) = kept else { return Ok(Vec::new()) };
        let end = before.min(newest.0 + 1);
        let first = end.saturating_sub(count as u64).max(oldest.0).max(1);
        if first >= end {
            return Ok(Vec::new());
        }
        let records = shard.history(log, SeqId(first), SeqId(end - 1), count, usize::MAX).await?;
        Ok(records.iter().rev().filter_map(decode_audit_entry).collect())
    }

    fn shard(&self) -> BucketOwner<'_> {
        self.core.shard_of(AuditLog::conversation())
    }
}

/// Proposes an audit entry, retrying until it is stored or can no longer be stored. Returns the metrics label for the
/// result.
async fn store(core: &ServiceContext, command: Command) -> &'static str {
    let shard = core.shard_of(AuditLog::conversation());
    // Check the format level first: the leader may run an older release, which must not be sent a command that it
    // cannot decode.
    if shard.level() < Level::FIFTH {
        core.has_caught_up(shard.id()).await;
    }
    if shard.level() < Level::FIFTH {
        return "needs_upgrade";
    }
    while !shard.handle().is_stopping() && !shard.handle().is_stopped() {
        match shard.execute(command.clone()).await {
            Ok(Outcome::Refused(refusal)) => {
                tracing::error!(?refusal, "the audit log refused an entry");
                break;
            }
            Ok(_) => return "stored",
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
    "dropped"
}

/// Extracts the audit log entry from the record that stores it. Returns `None` if the record was trimmed while it was
/// being read.
fn decode_audit_entry(record: &Record) -> Option<StoredAuditEntry> {
    let entry = SignalBody::decode(&record.body)?.content;
    Some(StoredAuditEntry { number: record.head.seq.0, stored: record.head.time, entry })
}
