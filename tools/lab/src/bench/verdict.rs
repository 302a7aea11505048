//! Faults found in a run, combined from the receivers' checker and the senders' acks.
//!
//! Reports include this struct with `#[serde(flatten)]`, so its fields appear at the top level of their JSON.

use serde::Serialize;

use super::check::Findings;
use super::send::sender::Counts;

/// Message counts by kind of fault.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Verdict {
    /// Messages that were acknowledged but never received.
    pub lost: u64,
    /// Messages received more than once.
    pub duplicates: u64,
    /// Messages received or acknowledged out of order.
    pub order_violations: u64,
    /// Messages received with a different text than was sent.
    pub altered: u64,
    /// Messages that the server refused. These do not count as faults.
    pub refused: u64,
    /// Messages that got neither an ack nor a refusal.
    pub unanswered: u64,
}

impl Verdict {
    /// Combines the receivers' findings and the senders' counts.
    pub fn of(findings: &Findings, counts: &Counts) -> Verdict {
        Verdict {
            lost: findings.lost,
            duplicates: findings.duplicates,
            order_violations: findings.order_violations + counts.order_violations,
            altered: findings.altered,
            refused: counts.refused,
            unanswered: counts.unanswered,
        }
    }

    /// Adds the fault counts of another run.
    pub fn add(&mut self, other: Verdict) {
        self.lost += other.lost;
        self.duplicates += other.duplicates;
        self.order_violations += other.order_violations;
        self.altered += other.altered;
        self.refused += other.refused;
        self.unanswered += other.unanswered;
    }

    /// Counts the faults; a valid run has none. Refusals are not faults.
    pub fn faults(&self) -> u64 {
        self.lost + self.duplicates + self.order_violations + self.altered + self.unanswered
    }

    /// Formats the verdict as text.
    pub fn to_text(self) -> String {
        let Verdict { lost, duplicates, order_violations, altered, refused, unanswered } = self;
        format!(
            "{lost} lost, {duplicates} duplicates, {order_violations} out of order, {altered} altered, {unanswered} unanswered, {refused} refused"
        )
    }
}
