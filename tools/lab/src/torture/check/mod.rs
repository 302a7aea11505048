//! The history checker. Each file checks one guarantee over one conversation's events (its `ConversationHistory`); liveness spans all
//! conversations.
//!
//! A send returns its seq_id, which fixes the order, so the checker need not search for a valid ordering: each check is
//! one pass, O(n log n) in total. Every finding is a violated guarantee, provided that the recorded history is
//! accurate. A send with an unknown outcome (neither ack nor refusal) may be stored once or not at all.

mod agreement;
mod authorization;
mod durability;
mod frame_order;
mod fresh_reads;
mod liveness;
mod monotonic;
mod no_gap;
mod phantom;
mod real_time;
mod replicas;
mod sender_order;
mod silence;
#[cfg(test)]
mod tests;
mod uniqueness;
mod unread;

use super::conversation_history::{self, ConversationHistory};
use super::finding::{Finding, Findings};
use super::history::History;
use super::tally::SendCounts;
pub use liveness::{Liveness, ShardFaultRecovery};
pub use silence::{SILENCE_MAX, check_silences};

/// The result of checking the events that a torture test recorded (its history).
#[derive(Debug, Default)]
pub struct Report {
    /// Violated guarantees.
    pub findings: Findings,
    /// Recovery times by fault and shard.
    pub recoveries: Vec<ShardFaultRecovery>,
    /// For each fault, the longest time from an ack to its delivery, in nanoseconds.
    pub silences_ns: Vec<u64>,
    /// Counts of sends.
    pub tally: SendCounts,
}

/// A check that needs only one conversation's events.
type ConversationCheck = fn(&ConversationHistory<'_>, &mut Findings);

const CHECKS: [ConversationCheck; 13] = [
    agreement::check,
    uniqueness::check,
    durability::check,
    no_gap::check,
    real_time::check,
    sender_order::check,
    phantom::check,
    fresh_reads::check,
    monotonic::check,
    authorization::check,
    replicas::check,
    unread::check,
    frame_order::check,
];

/// Runs every check on a recorded history.
pub fn check(history: &History) -> Report {
    run_checks(history, &CHECKS)
}

/// Builds the report of an aborted run. The final read of all records did not happen, so the report contains only the
/// send counts, the recovery times and the reason for aborting.
pub fn aborted_run_report(history: &History, why: Finding) -> Report {
    let mut report = run_checks(history, &[]);
    report.findings.add(why);
    report
}

fn run_checks(history: &History, checks: &[ConversationCheck]) -> Report {
    let mut report = Report::default();
    let mut liveness = Liveness::of(history);
    let observers = conversation_history::collect_observers(history);
    conversation_history::for_each_conversation(history, &observers, |observed| {
        checks.iter().for_each(|check| check(observed, &mut report.findings));
        for shard in history.shards_of(observed.conversation) {
            liveness.add_conversation(shard, observed);
        }
        report.tally.add_conversation(observed);
    });
    report.recoveries = liveness.evaluate(&mut report.findings);
    report
}
