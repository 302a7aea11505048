//! Counts the sends of a run by outcome.

use super::conversation_history::ConversationHistory;

/// The latency within which a send counts towards the availability target.
const ACK_LATENCY_TARGET_NS: u64 = 2_000_000_000;

/// Counts of messages and membership changes. Retries are not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SendCounts {
    /// Number of sends, whatever their outcome.
    pub sends: u64,
    /// Number of sends that were acknowledged.
    pub acked: u64,
    /// Number of sends that were refused permanently.
    pub refused: u64,
    /// Sends that were neither acknowledged nor refused, because their client restarted.
    pub gone: u64,
    /// Number of sends that were acknowledged within 2 s of the first attempt.
    pub in_time: u64,
}

impl SendCounts {
    /// Adds the message sends in one conversation's history to the totals.
    pub fn add_conversation(&mut self, history: &ConversationHistory<'_>) {
        for sent in &history.sent {
            self.sends += 1;
            self.refused += u64::from(sent.is_refused);
            self.gone += u64::from(sent.is_gone && sent.acked.is_none() && !sent.is_refused);
            if let Some((acked_ns, _)) = sent.acked {
                self.acked += 1;
                self.in_time += u64::from(acked_ns.saturating_sub(sent.invoked_ns) <= ACK_LATENCY_TARGET_NS);
            }
        }
    }

    /// Returns the number of sends that were neither acknowledged nor refused.
    pub fn unknown(&self) -> u64 {
        self.sends.saturating_sub(self.acked + self.refused)
    }

    /// Returns the share of sends that were durable within 2 s, excluding refused and abandoned ones. Returns 1 if
    /// there are none.
    pub fn share_in_time(&self) -> f64 {
        match self.sends.saturating_sub(self.refused + self.gone) {
            0 => 1.0,
            of => self.in_time as f64 / of as f64,
        }
    }
}
