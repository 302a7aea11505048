//! A shard's delivery watermark: the log index up to which a gateway has delivered to its connections. After a change
//! of source, delivery resumes from there.
//!
//! Invariant: a connection that has caught up on a shard has received all its records up to the watermark. Connections
//! that are still being resumed lag behind the others, so the shard has no watermark until they are done.

use std::sync::Arc;

use logstore::id::LogIndex;
use sequencer::state::LogPosition;

/// The state that a request to resume connections keeps alive until all its shards have confirmed it.
pub(crate) type ResumeGuard = Arc<dyn Send + Sync>;

#[derive(Default)]
pub(crate) struct Watermark {
    /// It has its term if the source has told that, so that the next source can notice that it has lost the position.
    delivered: Option<LogPosition>,
    /// The number of resume requests that the source has yet to confirm.
    unconfirmed: usize,
    /// Confirmations do not name their request, so all guards are kept until the last one.
    guards: Vec<ResumeGuard>,
}

impl Watermark {
    pub(crate) fn at(delivered: Option<LogIndex>) -> Watermark {
        Watermark { delivered: delivered.map(LogPosition::at), ..Watermark::default() }
    }

    /// The log index up to which the shard's entries have been delivered, if that is known.
    pub(crate) fn delivered(&self) -> Option<LogIndex> {
        self.position().map(|position| position.index)
    }

    /// Like [`Watermark::delivered`], with the term.
    pub(crate) fn position(&self) -> Option<LogPosition> {
        self.delivered.filter(|_| self.unconfirmed == 0)
    }

    pub(crate) fn advance(&mut self, index: LogIndex) {
        self.advance_to(LogPosition::at(index));
    }

    pub(crate) fn advance_to(&mut self, position: LogPosition) {
        self.delivered = Some(position);
    }

    /// Records a request to resume connections.
    pub(crate) fn begin_resume(&mut self, guard: ResumeGuard) {
        self.unconfirmed += 1;
        self.guards.push(guard);
    }

    /// Records that the connections of one such request have everything up to `position`.
    pub(crate) fn confirm_resume(&mut self, position: LogPosition) {
        self.unconfirmed = self.unconfirmed.saturating_sub(1);
        if self.unconfirmed == 0 {
            *self = Watermark { delivered: Some(position), ..Watermark::default() };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_has_no_watermark_while_connections_are_resuming() {
        let (mut watermark, guard) = (Watermark::at(Some(LogIndex(5))), Arc::new(()));
        watermark.begin_resume(guard.clone());
        watermark.begin_resume(guard.clone());
        watermark.advance(LogIndex(9));
        watermark.confirm_resume(LogPosition::at(LogIndex(7)));
        assert_eq!((watermark.delivered(), Arc::strong_count(&guard)), (None, 3));
        watermark.confirm_resume(LogPosition::at(LogIndex(8)));
        assert_eq!((watermark.delivered(), Arc::strong_count(&guard)), (Some(LogIndex(8)), 1));
    }
}
