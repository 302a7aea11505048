//! Runs openraft's storage test suite against Skein's log store and state machine.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use bytes::Bytes;
use logstore::id::{ReplicaId, ShardId};
use logstore::{Journal, JournalOptions};
use openraft::StorageError;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::testing::log::{StoreBuilder, Suite};

use crate::raft::group::Group;
use crate::raft::log_store::LogStore;
use crate::raft::state_machine::StateMachine;
use crate::raft::types::{
    AppendEntriesRequest, Payload, RaftEntry, RaftLeader, RaftLogId, RaftPayload, RaftVote, TypeConfig,
};
use crate::shard::core::ShardCore;
use crate::store::NothingSealed;

/// The log id and members of the newest membership that a replica knows to be committed. Its log may hold a later one.
pub(crate) fn committed_members(group: &Group) -> (Option<RaftLogId>, BTreeSet<ReplicaId>) {
    let stored = group.server_metrics().borrow_watched().committed_membership_config.clone();
    (*stored.log_id(), stored.membership().nodes().map(|(id, _)| ReplicaId(*id)).collect())
}

/// Gives each test of openraft's storage suite a separate shard in one shared journal.
struct TestStoreBuilder {
    journal: Journal,
    next: AtomicU16,
}

impl StoreBuilder<TypeConfig, LogStore, StateMachine, ()> for TestStoreBuilder {
    async fn build(&self) -> Result<((), LogStore, StateMachine), StorageError<TypeConfig>> {
        let shard = ShardId(self.next.fetch_add(1, Ordering::Relaxed));
        let core = Arc::new(ShardCore::new(shard, Arc::new(NothingSealed), 1 << 20, 1 << 20));
        Ok(((), LogStore::new(self.journal.clone(), core.clone()), StateMachine::new(core, None)))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openrafts_own_suite_passes_on_our_log_store() {
    let dir = tempfile::tempdir().unwrap();
    let options = JournalOptions { file_bytes: 4 << 20, ..JournalOptions::default() };
    let journal = Journal::open(logstore::io::real(dir.path()), options, Box::new(|error| panic!("{error}"))).unwrap();
    let shards = TestStoreBuilder { journal: journal.clone(), next: AtomicU16::new(0) };
    Suite::test_all(shards).await.unwrap();
    journal.close();
}

/// Builds an append request that commits everything before `index`. With a payload, it contains the entry at `index`.
pub(crate) fn append_at(index: u64, payload: Option<&'static [u8]>) -> AppendEntriesRequest<TypeConfig> {
    let id = |index| RaftLogId { leader_id: RaftLeader::from(1), index };
    let entry =
        |bytes| RaftEntry { log_id: id(index), payload: RaftPayload::Normal(Payload(Bytes::from_static(bytes))) };
    AppendEntriesRequest {
        vote: RaftVote::new_committed(1, 1),
        prev_log_id: Some(id(index - 1)),
        entries: payload.map(entry).into_iter().collect(),
        leader_commit: Some(id(index - 1)),
    }
}
