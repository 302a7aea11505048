//! Effects between shards are applied exactly once and in order, whichever nodes lead them and however often or late
//! the effects are sent.

use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::id::ShardId;

use crate::node::Sequencer;
use crate::tail::TailBatch;
use crate::{Batch, Command, Effect, Outcome};

/// The effects observed for each pair of shards.
#[derive(Default)]
pub(crate) struct EffectsArriveOnce {
    pairs: BTreeMap<(ShardId, ShardId), EffectStream>,
    /// The number of `Effects` commands that only repeated cross-shard messages that had already been applied.
    pub(crate) repeated: usize,
}

/// The cross-shard effects that one shard has applied from one other shard, in order from sequence number 1.
#[derive(Default)]
struct EffectStream {
    applied: Vec<Effect>,
}

impl EffectsArriveOnce {
    pub(crate) fn observe_entry(&mut self, entry: &TailBatch) {
        let to = entry.applied.shard;
        if entry.payload.is_empty() {
            return;
        }
        let batch = Batch::decode(&entry.payload).unwrap();
        for (command, outcome) in batch.commands.into_iter().zip(&entry.applied.outcomes) {
            if let (Command::Effects { from, first, effects, .. }, Outcome::Effects { last }) = (command, outcome) {
                let is_news = self.pairs.entry((from, to)).or_default().record_delivery(first, effects, *last);
                self.repeated += usize::from(!is_news);
            }
        }
    }

    /// Checks that every effect (cross-shard message) that was sent has been applied by its target shard.
    pub(crate) fn check_node(&self, node: &Arc<Sequencer>) {
        let local = |shard: &ShardId| node.handle(*shard).unwrap().local();
        for ((from, to), stream) in &self.pairs {
            // The last effects for a retired shard went to its children.
            let sent = local(from)
                .filter(|_| node.shard_table().is_live(*to))
                .map(|shard| shard.read(|state, _| state.last_effect_for(*to)));
            let arrived =
                local(to).map(|shard| shard.read(|state, _| state.inbox(*from).map_or(0, |inbox| inbox.last)));
            let known = stream.applied.len() as u64;
            assert_eq!(
                (sent.unwrap_or(known), arrived.unwrap_or(known)),
                (known, known),
                "not all effects from shard {from} to shard {to} were applied exactly once"
            );
        }
    }
}

impl EffectStream {
    /// Records a batch of cross-shard effects, and returns whether any is new. A sequence number must always identify
    /// the same effect, and each effect must be applied right after its predecessor.
    fn record_delivery(&mut self, first: u64, effects: Vec<Effect>, last: u64) -> bool {
        let known = self.applied.len();
        for (number, effect) in (first as usize..).zip(effects) {
            assert!(number <= self.applied.len() + 1, "effect {number} was applied before its predecessor");
            match self.applied.get(number - 1) {
                Some(before) => assert_eq!(*before, effect, "effect {number} was redelivered with different content"),
                None => self.applied.push(effect),
            }
        }
        assert_eq!(
            self.applied.len() as u64,
            last,
            "the target shard reported the wrong number for its last applied effect"
        );
        self.applied.len() > known
    }
}
