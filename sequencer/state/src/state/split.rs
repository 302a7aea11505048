//! Applies the commands that split a shard.
//!
//! Invariants:
//!
//! - A retired shard refuses every command, so its children together equal its final state.
//! - A shard retires only while all its outboxes are empty, including the one to itself. Children start without any.
//! - The parent's log decides between `Retire` and `Cancel`. The cluster map follows.
//! - Another shard switches its table and redirects its waiting effects in one step, so no effect overtakes another.
//!   It keeps its inbox for the parent, and so still ignores a late repetition of a delivery.

use logstore::id::{NodeId, ShardId};

use crate::row::{InboxRow, ShardTable};
use crate::state::{ShardState, SharedWindow};
use crate::{Applied, Outcome, Refusal, SplitStep};

impl ShardState {
    /// This shard's copy of the shard table.
    #[doc(hidden)]
    pub fn shard_table(&self) -> ShardTable {
        self.own.shard_table()
    }

    /// Shares the dedup window of a retired shard with a child. All its generations must be condensed.
    #[doc(hidden)]
    pub fn share_window(&self) -> SharedWindow {
        assert!(self.own.is_retired(), "only the window of a retired shard is final");
        self.dedup.share()
    }

    /// Gives a child that has applied no entry its parent's dedup window, in place of [`ShardState::restore_window`].
    #[doc(hidden)]
    pub fn inherit_window(&mut self, window: SharedWindow) {
        self.dedup.inherit(window);
    }

    pub(in crate::state) fn apply_split_command(
        &mut self,
        step: SplitStep,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        match step {
            SplitStep::Retire { number, epoch, nodes } => self.retire(number, epoch, nodes, out),
            SplitStep::Cancel { number } => {
                self.own.splits.cancelled_upto = self.own.splits.cancelled_upto.max(number);
                Ok(Outcome::Done)
            }
            SplitStep::SetTable { epoch, .. } if epoch <= self.own.table_epoch => Ok(Outcome::Done),
            SplitStep::SetTable { epoch, parent, delivered } => self.follow_split(epoch, parent, delivered, out),
        }
    }

    fn retire(&mut self, number: u64, epoch: u64, nodes: Vec<NodeId>, out: &mut Applied) -> Result<Outcome, Refusal> {
        if number <= self.own.splits.cancelled_upto || nodes.is_empty() {
            return Err(Refusal::NotAllowed);
        }
        if !self.outbox_targets().is_empty() {
            return Err(Refusal::Retry);
        }
        self.switch_table(epoch, self.shard(), out)?;
        self.own.splits.child_nodes = nodes;
        Ok(self.schedule_seal(out))
    }

    fn follow_split(
        &mut self,
        epoch: u64,
        parent: ShardId,
        delivered: InboxRow,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        if parent == self.shard() {
            return Err(Refusal::WrongShard);
        }
        self.switch_table(epoch, parent, out)?;
        self.redirect_effects(parent, delivered, out);
        Ok(Outcome::Done)
    }

    fn switch_table(&mut self, epoch: u64, parent: ShardId, out: &mut Applied) -> Result<(), Refusal> {
        let next = self.shard_table().after_split(parent).filter(|next| next.epoch() == epoch);
        self.own.set_shard_table(&next.ok_or(Refusal::NotAllowed)?);
        // The task that delivers effects passes the table on to its node.
        out.outbox_changed = true;
        Ok(())
    }
}
