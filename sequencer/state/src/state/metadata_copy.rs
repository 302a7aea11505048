//! The meta shard's copy of the cluster metadata, for the nodes that have no replica of the first shard.
//!
//! Invariant: the copy only moves forward in the first shard's log, so a deposed leader cannot bring back an old value.
//! The position is stored as the meta shard's inbox for the first shard, which sends it no effects.

use logstore::id::{LogIndex, ShardId};

use crate::row::{ClusterMetadata, InboxRow};
use crate::state::ShardState;
use crate::{Outcome, Refusal};

/// The shard whose metadata is the cluster's.
#[doc(hidden)]
pub const METADATA_SHARD: ShardId = ShardId(0);

/// The cluster metadata at one point in the first shard's log.
#[derive(Clone, Default)]
#[doc(hidden)]
pub struct VersionedMetadata {
    pub items: ClusterMetadata,
    pub index: LogIndex,
}

impl ShardState {
    /// The cluster metadata: the original in the first shard, or the copy in the meta shard.
    #[doc(hidden)]
    pub fn versioned_metadata(&self) -> VersionedMetadata {
        let index = if self.shard() == ShardId::META { self.metadata_copied_upto() } else { self.applied() };
        VersionedMetadata { items: self.facts.clone(), index }
    }

    /// In the meta shard, the index in the first shard's log at which the cluster metadata was last copied.
    fn metadata_copied_upto(&self) -> LogIndex {
        LogIndex(self.inbox(METADATA_SHARD).map_or(0, |inbox| inbox.last))
    }

    pub(in crate::state) fn copy_metadata(
        &mut self,
        after: LogIndex,
        upto: LogIndex,
        removed: Vec<String>,
        changed: Vec<(String, String)>,
    ) -> Result<Outcome, Refusal> {
        if self.shard() != ShardId::META {
            return Err(Refusal::WrongShard);
        }
        if after != self.metadata_copied_upto() || upto < after {
            return Err(Refusal::NotAllowed);
        }
        let mut copy = self.facts.clone();
        removed.into_iter().try_for_each(|name| copy.set(name, None))?;
        changed.into_iter().try_for_each(|(name, value)| copy.set(name, Some(value)))?;
        self.facts = copy;
        self.overwrite_effect_inbox(METADATA_SHARD, InboxRow { incarnation: 0, last: upto.0 });
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use logstore::id::{HistoryId, TimeMs};

    use super::*;
    use crate::{Batch, Command, Level};

    fn execute(state: &mut ShardState, command: Command) -> Outcome {
        let entry = Batch { time: TimeMs(1), commands: vec![command] }.encode();
        state.apply(state.applied().next(), &entry).outcomes.remove(0)
    }

    fn shard_at(shard: ShardId, level: Level) -> ShardState {
        let mut state = ShardState::new(shard);
        execute(&mut state, Command::Init { history: HistoryId(7), incarnation: 1, table_epoch: 1, table: Vec::new() });
        Level::FIRST
            .steps_to(level)
            .for_each(|step| assert_eq!(execute(&mut state, Command::Level(step)), Outcome::Done));
        state
    }

    fn copy(after: u64, upto: u64, value: &str) -> Command {
        let (removed, changed) = (vec!["old".to_owned()], vec![("name".to_owned(), value.to_owned())]);
        Command::CopyMetadata { after: LogIndex(after), upto: LogIndex(upto), removed, changed }
    }

    #[test]
    fn a_late_copy_cannot_bring_back_an_old_value() {
        let mut meta = shard_at(ShardId::META, Level::SIXTH);
        execute(&mut meta, Command::Tell { name: "old".to_owned(), value: Some("value".to_owned()) });
        assert_eq!(execute(&mut meta, copy(0, 9, "new")), Outcome::Done);
        for late in [copy(0, 5, "earlier"), copy(9, 5, "earlier")] {
            assert_eq!(execute(&mut meta, late), Outcome::Refused(Refusal::NotAllowed));
        }
        assert_eq!(meta.facts().iter().collect::<Vec<_>>(), [("name", "new")]);
        assert_eq!(meta.metadata_copied_upto(), LogIndex(9));
    }

    #[test]
    fn only_the_meta_shard_at_level_6_accepts_a_copy() {
        let refusal = |shard, level| execute(&mut shard_at(shard, level), copy(0, 9, "new"));
        assert_eq!(refusal(ShardId::META, Level::FIFTH), Outcome::Refused(Refusal::NeedsUpgrade));
        assert_eq!(refusal(ShardId(1), Level::SIXTH), Outcome::Refused(Refusal::WrongShard));
    }
}
