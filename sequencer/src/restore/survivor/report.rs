//! The dry run of a recovery, which tells the operator what may be lost.

use std::collections::{BTreeMap, BTreeSet};

use logstore::id::{LogId, NodeId, ShardId, TimeMs, UserId};

use super::shards::Shards;
use super::step::{Sites, Step, decode, in_parallel};
use super::survey::{Remains, Source, Survey};
use crate::Result;
use crate::restore::causality::OutboxInboxMismatch;

/// The data of the surviving nodes, and what a recovery from them would change.
#[derive(Debug)]
#[non_exhaustive]
pub struct SurvivorReport {
    /// The end of each shard's log.
    pub logs: Vec<LogEnd>,
    /// The inboxes that disagree with their senders' outboxes. A recovery skips the cross-shard messages (effects) that
    /// lie between the inbox's position and the outbox's.
    pub mismatches: Vec<OutboxInboxMismatch>,
    /// The erased users whose erasure the recovery will repeat, because some shard may not have applied it.
    pub erasures: BTreeSet<UserId>,
    /// Descriptions of the corruption found in the journal. The logs end before it.
    pub damage: Vec<String>,
    /// Descriptions of the corrupt replicas that are passed over for another node's, which may be older.
    pub unreadable: Vec<String>,
    /// The number of effects that are skipped because they wait for a split shard whose final state is lost.
    #[doc(hidden)]
    pub skipped_at_splits: u64,
    /// Descriptions of the corrupt blocks in replicas that are used for want of an intact one.
    #[doc(hidden)]
    pub corrupt_sources: Vec<String>,
}

/// The end of one shard's log on a surviving node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LogEnd {
    /// The shard.
    pub shard: ShardId,
    /// The id of the log's last entry. Of two logs, the newer is the one whose last entry has the higher term or, if
    /// the terms are equal, the higher index.
    pub last: LogId,
    /// The shard's log time (the latest timestamp in its log) as of the last entry.
    pub time: TimeMs,
    /// The nodes that vote in the shard's last Raft membership; during a change, the old and the new ones.
    pub voters: BTreeSet<NodeId>,
    /// The other surviving node that has this log. `None` if the node that is being recovered has it.
    pub taken_from: Option<NodeId>,
    /// Whether a majority of the shard's voters is among the survivors, so that nothing acknowledged is lost.
    #[doc(hidden)]
    pub has_majority: bool,
    /// The split shard whose log this is, if the shard has no replica of its own.
    #[doc(hidden)]
    pub ancestor: Option<ShardId>,
}

pub(super) fn survey(sites: &Sites<'_>) -> Result<BTreeMap<NodeId, Survey>> {
    in_parallel(sites, |(node, site)| Ok((*node, decode(&site.run(Step::Survey)?)?))).map(BTreeMap::from_iter)
}

/// Rehearses the recovery on `sites`, which must keep their changes in memory. The report does not name the node `own`.
pub(super) fn rehearse(sites: Sites<'_>, remains: &Remains<'_>, own: Option<NodeId>) -> Result<SurvivorReport> {
    let sources = remains.sources()?;
    let shards = Shards { sites, table: &remains.table, sources: &sources, is_dry_run: true };
    shards.seal()?;
    let skipped_at_splits = shards.finish_splits()?;
    let (mut damage, mut unreadable, mut corrupt_sources) = (Vec::new(), Vec::new(), Vec::new());
    for (node, survey) in remains.surveys {
        let place = if Some(*node) == own { String::new() } else { format!("node {node}: ") };
        damage.extend(survey.damage.iter().map(|what| format!("{place}{what}")));
        unreadable.extend(survey.unreadable.iter().map(|(shard, what)| format!("{place}shard {shard}: {what}")));
        for (shard, what) in survey.replicas.iter().filter_map(|one| Some((one.shard, one.corruption.as_ref()?))) {
            let is_used = sources.iter().any(|source| (source.node, source.stored_as) == (*node, shard));
            let list = if is_used { &mut corrupt_sources } else { &mut unreadable };
            list.push(format!("{place}shard {shard}: {what}"));
        }
    }
    Ok(SurvivorReport {
        logs: sources.iter().map(|source| log_end(remains, source, own)).collect(),
        mismatches: shards.mismatches()?,
        erasures: shards.repeat_erasures()?,
        damage,
        unreadable,
        skipped_at_splits,
        corrupt_sources,
    })
}

fn log_end(remains: &Remains<'_>, source: &Source, own: Option<NodeId>) -> LogEnd {
    let replica = remains.replica(source);
    LogEnd {
        shard: source.shard,
        last: replica.last_entry(),
        time: replica.time,
        voters: replica.voting_nodes(),
        taken_from: (Some(source.node) != own).then_some(source.node),
        has_majority: remains.has_majority(source.shard),
        ancestor: (source.stored_as != source.shard).then_some(source.stored_as),
    }
}
