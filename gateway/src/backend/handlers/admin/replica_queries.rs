//! The parts of admin operations that must run next to a replica, because they read its files or its Raft state.
//!
//! Invariants: a shard with a replica on this node is answered here, without a time limit. Any other shard is answered
//! by a node that has it. If no such node answers, the operation fails and names the shard.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use fanout::{Code, RequestError};
use futures::FutureExt;
use futures::future::{BoxFuture, join, join_all};
use logstore::id::{LogIndex, NodeId};
use logstore::{Entry, EntryKind};
use prost::Message;
use sequencer::{Sequencer, Shard, ShardHandle};

use crate::wire::body::{encode, parse};
use crate::wire::{convert, proto};

/// A replica's status.
pub(super) const STATUS: ReplicaQuery<proto::ListShards, proto::ShardInfo> =
    ReplicaQuery { kind: 128, answer: |shard, request| status(shard, request).boxed() };
/// Moves a shard's journal entries to a segment file, and summarizes its segments.
pub(super) const SEAL: ReplicaQuery<(), proto::SealedShard> =
    ReplicaQuery { kind: 129, answer: |shard, ()| seal(shard).boxed() };
/// Starts or lists a shard's compactions.
pub(super) const COMPACT: ReplicaQuery<proto::Compact, proto::CompactPlans> =
    ReplicaQuery { kind: 130, answer: |shard, request| compact(shard, request).boxed() };
/// Entries of a shard's log, if the replica's journal still has them.
pub(super) const ENTRIES: ReplicaQuery<proto::ReadEntries, proto::LogEntries> =
    ReplicaQuery { kind: 131, answer: |shard, request| entries(shard, request).boxed() };

/// A query with requests of type `Q` and answers of type `A`.
pub(super) struct ReplicaQuery<Q, A> {
    kind: u8,
    answer: fn(Arc<Shard>, Q) -> BoxFuture<'static, Result<A, RequestError>>,
}

/// Starts answering the queries of other nodes.
pub(crate) fn serve(sequencer: &Sequencer) {
    STATUS.serve(sequencer);
    SEAL.serve(sequencer);
    COMPACT.serve(sequencer);
    ENTRIES.serve(sequencer);
}

impl<Q, A> ReplicaQuery<Q, A>
where
    Q: Message + Default + Clone + 'static,
    A: Message + Default + 'static,
{
    /// Asks one replica of every live shard, and starts again if one is split meanwhile.
    pub(super) async fn ask_all(&self, sequencer: &Sequencer, request: Q) -> Result<Vec<A>, RequestError> {
        sequencer.across_splits(|| self.ask_each(sequencer, sequencer.handles(), request.clone())).await
    }

    /// Asks one replica of each shard. The answers are in order of shard id.
    pub(super) async fn ask_each(
        &self,
        sequencer: &Sequencer,
        shards: &[Arc<ShardHandle>],
        request: Q,
    ) -> Result<Vec<A>, RequestError> {
        let (mut here, mut elsewhere, encoded) = (Vec::new(), Vec::new(), encode(&request).freeze());
        for handle in shards {
            let id = handle.id();
            match handle.local() {
                Some(shard) => here.push((self.answer)(shard, request.clone()).map(move |answer| (id, answer))),
                None => elsewhere.push((id, encoded.clone())),
            }
        }
        let (mut answers, remote) = join(join_all(here), sequencer.query_shards(self.kind, elsewhere)).await;
        answers.extend(remote.into_iter().map(|(id, answer)| (id, answer.map_err(RequestError::from).and_then(parse))));
        answers.sort_by_key(|(id, _)| *id);
        answers.into_iter().map(|(_, answer)| answer).collect()
    }

    /// Asks the replica on this node.
    pub(super) async fn ask_local(self, shard: Arc<Shard>, request: Q) -> Result<A, RequestError> {
        (self.answer)(shard, request).await
    }

    /// Asks the replica on one node.
    pub(super) async fn ask_node(self, shard: &ShardHandle, node: NodeId, request: Q) -> Result<A, RequestError> {
        parse(shard.query_on(node, self.kind, encode(&request).freeze()).await?)
    }

    fn serve(self, sequencer: &Sequencer) {
        let answer = self.answer;
        sequencer.set_query_handler(self.kind, move |shard, request: Bytes| {
            async move { Ok(encode(&answer(shard, parse(request)?).await?).freeze()) }.boxed()
        });
    }
}

async fn status(shard: Arc<Shard>, request: proto::ListShards) -> Result<proto::ShardInfo, RequestError> {
    /// A digest keeps a core busy for seconds on a large shard, so a process computes one at a time.
    static DIGEST_LOCK: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    if !request.digest {
        return Ok(convert::shard_info(&shard.status()));
    }
    let _one_at_a_time = DIGEST_LOCK.lock().await;
    let status = tokio::task::spawn_blocking(move || shard.status_with_digest()).await;
    let status =
        status.map_err(|cause| RequestError::new(Code::Internal, format!("the digest was not computed: {cause}")))?;
    Ok(convert::shard_info(&status?))
}

async fn seal(shard: Arc<Shard>) -> Result<proto::SealedShard, RequestError> {
    let began = Instant::now();
    let seals = shard.seal().await.map_err(seal_error)?;
    let sealed = shard.read(|_, records| records.sealed().clone());
    Ok(convert::sealed_shard(sealed.manifest(), seals, began.elapsed()))
}

async fn compact(shard: Arc<Shard>, request: proto::Compact) -> Result<proto::CompactPlans, RequestError> {
    if request.begin {
        shard.seal_and_compact().await.map_err(seal_error)?;
    }
    Ok(proto::CompactPlans { plans: shard.compact_plans().await?.iter().map(convert::compact_plan).collect() })
}

/// Converts an error from writing a segment file into a request error. Keeps details such as the file name, since the
/// caller is an administrator.
fn seal_error(error: sequencer::Error) -> RequestError {
    match error {
        sequencer::Error::CannotSeal { .. } => RequestError::new(Code::Internal, error.to_string()),
        error => error.into(),
    }
}

async fn entries(shard: Arc<Shard>, request: proto::ReadEntries) -> Result<proto::LogEntries, RequestError> {
    let after = LogIndex(request.after_index);
    let upto = if request.upto_index == 0 { shard.applied() } else { LogIndex(request.upto_index) };
    // The caller may have the index from a snapshot of another replica.
    if upto > shard.applied() {
        shard.read_barrier().await?;
    }
    if after.0 == u64::MAX || upto > shard.applied() {
        return Err(RequestError::new(Code::BadField, format!("shard {} has no entry {upto} yet", shard.id())));
    }
    let entries = shard.entries(after, upto, request.bytes as usize).await?;
    Ok(proto::LogEntries { entries: entries.into_iter().map(log_entry_to_proto).collect() })
}

fn log_entry_to_proto(entry: Entry) -> proto::LogEntry {
    let kind = match entry.kind {
        EntryKind::Blank => 0,
        EntryKind::Normal => 1,
        EntryKind::Membership => 2,
    };
    proto::LogEntry { term: entry.id.term.0, kind, payload: entry.payload }
}
