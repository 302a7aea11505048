//! A shard of the snapshot that is being divided anew.

use std::ops::RangeInclusive;
use std::sync::Arc;

use logstore::SegmentSet;
use logstore::id::{Bucket, LogIndex, SegmentOrdinal, ShardId};

use crate::restore::new_history::visit_table;
use crate::state::{ClusterMetadata, Followers, Key, OutboxHead, ShardRow};
use crate::store::{Row, delta};
use crate::{Effect, Error, Result};

/// An old shard's segments, and the rows that describe it as a whole.
pub(super) struct Source {
    pub set: Arc<SegmentSet>,
    pub buckets: RangeInclusive<Bucket>,
    pub row: ShardRow,
    pub metadata: ClusterMetadata,
    pub followers: Followers,
    /// False for the oldest segments and those of an import, whose `Place` rows are created when the shard opens.
    pub has_member_index: bool,
}

impl Source {
    pub fn read(set: &Arc<SegmentSet>) -> Result<Source> {
        let shard = set.manifest().shard();
        let missing = |what: &str| Error::Rows { shard, what: format!("the shard has no {what}") };
        let Some(Row::Shard(row)) = read_row(set, &Key::Shard)? else { return Err(missing("metadata row")) };
        let owned = row.own.table.iter().find(|(.., owner)| *owner == shard);
        Ok(Source {
            set: set.clone(),
            buckets: owned.map(|(first, last, _)| *first..=*last).ok_or_else(|| missing("buckets"))?,
            row: *row,
            metadata: match read_row(set, &Key::Facts)? {
                Some(Row::Facts(items)) => items,
                _ => ClusterMetadata::default(),
            },
            followers: match read_row(set, &Key::Followers)? {
                Some(Row::Followers(followers)) => followers,
                _ => Followers::default(),
            },
            has_member_index: read_row(set, &Key::Figures)?.is_some(),
        })
    }

    pub fn shard(&self) -> ShardId {
        self.row.own.shard
    }

    /// Moves a position in the log up to just before the next record in `buckets`, or to the end. Positions that have
    /// the same records ahead of them are then equal.
    pub fn skip_to_next_record(&self, position: LogIndex, buckets: &RangeInclusive<Bucket>) -> Result<LogIndex> {
        for segment in self.set.segments().iter().filter(|segment| segment.span().upto > position) {
            let mut next: Option<LogIndex> = None;
            for item in segment.items_in(buckets)? {
                let index = item?.index();
                if index > position && next.is_none_or(|next| index < next) {
                    next = Some(index);
                }
            }
            if let Some(next) = next {
                return Ok(LogIndex(next.0 - 1));
            }
        }
        Ok(self.row.applied)
    }

    /// The effects in this shard's outbox for `target` that `target` has not applied.
    fn effects_for(&self, target: &Source, outbox: OutboxHead) -> Result<Vec<Effect>> {
        let applied = match read_row(&target.set, &Key::Inbox(self.shard()))? {
            Some(Row::Inbox(inbox)) if inbox.incarnation >= self.row.own.incarnation => inbox.last,
            _ => 0,
        };
        let mut waiting = Vec::new();
        for page in outbox.pages() {
            let Some(Row::OutboxPage(effects)) = read_row(&self.set, &Key::OutboxPage(target.shard(), page))? else {
                return Err(self.outbox_error(target.shard(), "lacks a page"));
            };
            let numbered = outbox.numbers_of(page).zip(effects);
            waiting.extend(numbered.filter(|(number, _)| *number > applied).map(|(_, effect)| effect));
        }
        Ok(waiting)
    }

    fn outbox_error(&self, target: ShardId, what: &str) -> Error {
        Error::Rows { shard: self.shard(), what: format!("the outbox for shard {target} {what}") }
    }
}

/// The effects that have not reached their targets, except those of the place index.
pub(super) fn waiting_effects(sources: &[Source]) -> Result<Vec<Effect>> {
    let mut waiting = Vec::new();
    for source in sources {
        visit_table(source.set.clone(), &Key::Outbox(ShardId(0)), |found| {
            if let (Key::Outbox(to), Row::Outbox(outbox)) = found
                && outbox.count > 0
            {
                let target = sources.iter().find(|target| target.shard() == to);
                let target = target.ok_or_else(|| source.outbox_error(to, "has no target"))?;
                let effects = source.effects_for(target, outbox)?.into_iter();
                waiting.extend(effects.filter(|effect| !matches!(effect, Effect::Placed { .. })));
            }
            Ok(())
        })?;
    }
    Ok(waiting)
}

fn read_row(set: &SegmentSet, key: &Key) -> Result<Option<Row>> {
    let value = set.delta_get(&key.encode(), SegmentOrdinal(0))?.flatten();
    value.map(|value| delta::decode_value(set.manifest().shard(), key, &value)).transpose()
}
