//! Makes shards agree whose logs end at different moments, wherever they are.
//!
//! Invariant: a split or an erasure that any shard records is carried out on all of them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use logstore::id::{NodeId, ShardId, TimeMs, UserId};
use parking_lot::Mutex;

use super::step::{Site, Sites, Step, decode, in_parallel, malformed};
use super::survey::Source;
use crate::codec::Fields;
use crate::store::causality::{OutboxInboxMismatch, ShardEffectMailboxes, find_mismatches};
use crate::{Error, Result, ShardTable};

/// The live shards, each at the site of its source.
pub(super) struct Shards<'a> {
    pub(super) sites: Sites<'a>,
    pub(super) table: &'a ShardTable,
    /// In order of shard id.
    pub(super) sources: &'a [Source],
    /// A dry run keeps its changes in memory, so it rewrites no segment. An ancestor stands in for its descendants.
    pub(super) is_dry_run: bool,
}

impl Shards<'_> {
    /// Puts the whole log of every source into segments.
    pub(super) fn seal(&self) -> Result<()> {
        self.for_each(|site, source| site.run(Step::Seal(source.stored_as))).map(drop)
    }

    /// Brings every shard to the same table. Returns the number of effects that are skipped for that.
    pub(super) fn finish_splits(&self) -> Result<u64> {
        let skipped = self.for_each(|site, source| {
            let (Source { shard, stored_as, delivered, .. }, table) = (source.clone(), self.table.clone());
            match stored_as == shard {
                true => decode::<u64>(&site.run(Step::Reroute { shard, table, delivered })?),
                false if self.is_dry_run => Ok(0),
                false => site.run(Step::Derive { shard, ancestor: stored_as, table }).map(|_| 0),
            }
        })?;
        Ok(skipped.into_iter().sum())
    }

    /// Repeats the erasures that some shard may lack, and returns their users.
    pub(super) fn repeat_erasures(&self) -> Result<BTreeSet<UserId>> {
        let latest = Mutex::new(BTreeMap::<UserId, TimeMs>::new());
        self.for_each(|site, source| {
            for (user, asked) in decode::<Vec<(UserId, TimeMs)>>(&site.run(Step::Erasures(self.stored_id(source)))?)? {
                latest.lock().entry(user).and_modify(|latest| *latest = asked.max(*latest)).or_insert(asked);
            }
            Ok(())
        })?;
        let (erasures, is_dry_run) = (Vec::from_iter(latest.into_inner()), self.is_dry_run);
        let repeated = self.for_each(|site, source| {
            let step = Step::Erase { shard: self.stored_id(source), erasures: erasures.clone(), is_dry_run };
            decode::<Vec<UserId>>(&site.run(step)?)
        })?;
        Ok(repeated.into_iter().flatten().collect())
    }

    /// The inboxes that disagree with their senders' outboxes.
    pub(super) fn mismatches(&self) -> Result<Vec<OutboxInboxMismatch>> {
        let mailboxes = self.for_each(|site, source| {
            if self.stored_id(source) != source.shard {
                return Ok((source.shard, ShardEffectMailboxes::default()));
            }
            let answer = site.run(Step::Mailboxes(source.shard))?;
            Ok((source.shard, ShardEffectMailboxes::decode(&mut Fields::new(&answer, 0)).map_err(malformed)?))
        })?;
        Ok(find_mismatches(&mailboxes.into_iter().collect()))
    }

    /// All shards must have the same incarnation.
    pub(super) fn repair_inboxes(&self) -> Result<()> {
        let mismatches = self.mismatches()?;
        let repair = |site: &dyn Site, &Source { shard, .. }: &Source| {
            let own = mismatches.iter().filter(|one| one.target == shard);
            let inboxes: Vec<_> = own.map(|one| (one.source, one.expected.incarnation, one.expected.last)).collect();
            if inboxes.is_empty() { Ok(()) } else { site.run(Step::ResetInboxes { shard, inboxes }).map(drop) }
        };
        self.for_each(repair).map(drop)
    }

    /// Calls `work` for every shard. The sites work at the same time, each on one shard after another.
    pub(super) fn for_each<T: Send>(&self, work: impl Fn(&dyn Site, &Source) -> Result<T> + Sync) -> Result<Vec<T>> {
        let by_site = in_parallel(&self.sites, |(node, site)| {
            let own = self.sources.iter().filter(|source| source.node == *node);
            own.map(|source| work(*site, source)).collect::<Result<Vec<T>>>()
        })?;
        Ok(by_site.into_iter().flatten().collect())
    }

    /// Runs a step at the site of `shard`.
    pub(super) fn run(&self, shard: ShardId, step: Step) -> Result<Bytes> {
        self.sites[&self.node_of(shard)?].run(step)
    }

    pub(super) fn node_of(&self, shard: ShardId) -> Result<NodeId> {
        let position = self.sources.binary_search_by_key(&shard, |source| source.shard);
        position.map(|position| self.sources[position].node).map_err(|_| Error::NoSuchShard(shard))
    }

    fn stored_id(&self, source: &Source) -> ShardId {
        if self.is_dry_run { source.stored_as } else { source.shard }
    }
}
