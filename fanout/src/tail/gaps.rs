//! Shards with entries that no dispatcher has seen, as after a start or a lost tail, and the surveys that make up for them.
//!
//! What always holds: a gap is closed only by a survey that began after it opened, and has marked everybody; one survey runs at a time. A
//! shard that cannot be surveyed, or has more rows than marks can tell apart, keeps its gap: everybody is announced to it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use logstore::id::ShardId;
use parking_lot::Mutex;
use sequencer::{Sequencer, Shard};
use tokio::sync::Notify;

use super::marks::{Lanes, Marks};
use super::whereabouts::Whereabouts;
use crate::give_way;

/// Those of a node.
#[derive(Default)]
pub(super) struct Gaps {
    open: Mutex<Open>,
    /// Of the shards that have one.
    lanes: AtomicU64,
    opened: Notify,
}

#[derive(Default)]
struct Open {
    /// Of each shard the newest.
    gaps: BTreeMap<ShardId, Gap>,
    newest: Gap,
}

/// They are counted as they open, from 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Gap(u64);

impl Gaps {
    /// Entries of a shard were not seen.
    pub fn open(&self, shard: ShardId) -> Gap {
        let open = &mut *self.open.lock();
        open.newest.0 += 1;
        open.gaps.insert(shard, open.newest);
        self.tell(open);
        self.opened.notify_one();
        open.newest
    }

    /// Everybody is marked who had a row on the shard when this gap opened.
    pub fn close(&self, shard: ShardId, gap: Gap) {
        let open = &mut *self.open.lock();
        if open.gaps.get(&shard) == Some(&gap) {
            open.gaps.remove(&shard);
            self.tell(open);
        }
    }

    /// The shards that have one.
    pub fn lanes(&self) -> Lanes {
        Lanes(self.lanes.load(Ordering::Acquire))
    }

    fn tell(&self, open: &Open) {
        let lanes = open.gaps.keys().fold(Lanes::default(), |lanes, shard| lanes | Lanes::of(*shard));
        self.lanes.store(lanes.0, Ordering::Release);
    }

    async fn next(&self, after: Gap) -> (Gap, ShardId) {
        loop {
            let next = self.open.lock().gaps.iter().map(|(shard, gap)| (*gap, *shard)).filter(|of| of.0 > after).min();
            match next {
                Some(next) => return next,
                None => self.opened.notified().await,
            }
        }
    }
}

/// Tries once to close each gap, for ever.
pub(super) async fn survey_all(sequencer: Arc<Sequencer>, whereabouts: Arc<Whereabouts>) {
    let mut tried = Gap::default();
    loop {
        let (gap, id) = whereabouts.gaps.next(tried).await;
        tried = gap;
        let Some(shard) = sequencer.shard(id) else { continue };
        match survey(shard, &whereabouts.marks).await {
            Ok(true) => whereabouts.gaps.close(id, gap),
            Ok(false) => tracing::info!(shard = %id, "so many have conversations here that everybody is announced"),
            Err(error) => tracing::warn!(shard = %id, %error, "who has conversations here is not known"),
        }
    }
}

/// Whether everybody is marked.
async fn survey(shard: &Shard, marks: &Marks) -> sequencer::Result<bool> {
    let (mut survey, mut found) = (shard.survey(), 0);
    while let Some(users) = survey.next().await? {
        found += users.len();
        if found > Marks::USERS_MAX {
            return Ok(false);
        }
        users.into_iter().for_each(|user| marks.set(user, shard.id()));
        give_way().await;
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_survey_closes_no_gap_that_has_opened_since_nor_that_of_a_shard_in_the_same_lane() {
        let (gaps, one, other) = (Gaps::default(), ShardId(1), ShardId(65));
        let (first, second, beside) = (gaps.open(one), gaps.open(one), gaps.open(other));
        gaps.close(one, first);
        gaps.close(other, beside);
        assert!(gaps.lanes().has(one));
        let beside = gaps.open(other);
        gaps.close(one, second);
        assert!(gaps.lanes().has(one));
        gaps.close(other, beside);
        assert_eq!(gaps.lanes(), Lanes::default());
    }
}
