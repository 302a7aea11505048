//! What the checker found wrong in a run, at both ends: what receivers saw, and what senders were told.
//!
//! Reports hold it flat, so its fields are theirs.

use serde::Serialize;

use super::check::Findings;
use super::send::sender::Counts;

/// Messages by what went wrong with them.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Verdict {
    /// Acknowledged and not received.
    pub lost: u64,
    /// Received again.
    pub duplicates: u64,
    /// Received or acknowledged out of its place.
    pub order_violations: u64,
    /// Received with another text.
    pub altered: u64,
    /// Refused by the server: no fault of its order.
    pub refused: u64,
    /// Never answered.
    pub unanswered: u64,
}

impl Verdict {
    /// Of both ends.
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

    /// Takes in that of another run.
    pub fn add(&mut self, other: Verdict) {
        self.lost += other.lost;
        self.duplicates += other.duplicates;
        self.order_violations += other.order_violations;
        self.altered += other.altered;
        self.refused += other.refused;
        self.unanswered += other.unanswered;
    }

    /// None in a run that counts. A refusal is an answer.
    pub fn faults(&self) -> u64 {
        self.lost + self.duplicates + self.order_violations + self.altered + self.unanswered
    }

    /// For people.
    pub fn words(&self) -> String {
        let Verdict { lost, duplicates, order_violations, altered, refused, unanswered } = self;
        format!(
            "{lost} lost, {duplicates} duplicates, {order_violations} out of order, {altered} altered, {unanswered} unanswered, {refused} refused"
        )
    }
}
