//! Check 11, liveness: after a fault, every shard that the affected node led accepts writes again.
//!
//! Recovery time runs from the injected fault to the first ack of a message sent after it. If no ack arrives, it runs
//! to the end of the load. The check fails if no ack arrives within [`AFTER_HEAL_MAX_NS`] of the fault's end.

use crate::torture::conversation_history::ConversationHistory;
use crate::torture::finding::{Finding, Findings};
use crate::torture::history::{Fault, History};

/// Maximum time for a shard to accept writes again after a fault ends. A killed single node restarts, replays its
/// journal and has its clients reconnected within 5 s; the limit is twice that, to allow for a busy machine.
pub const AFTER_HEAL_MAX_NS: u64 = 10_000_000_000;

/// One shard's recovery from one fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardFaultRecovery {
    /// The index of the injected fault in the run history's list of faults.
    pub fault: usize,
    /// The shard.
    pub shard: u16,
    /// Nanoseconds from the fault to the first acknowledged send or, if no send was acknowledged, to the end of the
    /// test's load.
    pub took_ns: u64,
    /// Whether the shard acknowledged any write after the fault.
    pub came: bool,
}

/// The liveness check. For each fault and affected shard, it finds the first write acknowledged after the fault.
pub struct Liveness<'a> {
    faults: &'a [Fault],
    end_ns: u64,
    /// For each fault, and each shard that it affected: whether anything was sent to the shard after the fault, and the
    /// time of the first ack.
    firsts: Vec<Vec<(bool, Option<u64>)>>,
}

impl<'a> Liveness<'a> {
    /// Creates the liveness check, which measures recovery from each fault in `history`.
    pub fn of(history: &'a History) -> Liveness<'a> {
        let firsts = history.faults.iter().map(|fault| vec![(false, None); fault.shards.len()]).collect();
        Liveness { faults: &history.faults, end_ns: history.end_ns, firsts }
    }

    /// Adds the message sends that were observed in one conversation to the liveness check. `shard` is the
    /// conversation's shard.
    pub fn add_conversation(&mut self, shard: u16, observed: &ConversationHistory<'_>) {
        for (fault, firsts) in self.faults.iter().zip(&mut self.firsts) {
            let Some(place) = fault.shards.iter().position(|&led| led == shard) else { continue };
            let (tried, first) = &mut firsts[place];
            for sent in observed.sent.iter().filter(|sent| sent.invoked_ns > fault.from_ns && !sent.is_refused) {
                *tried = true;
                let acked = sent.acked.map(|(acked_ns, _)| acked_ns);
                *first = first.iter().copied().chain(acked).min();
            }
        }
    }

    /// Returns how long each shard took to recover from each fault, if it was sent a message afterwards. A shard that
    /// recovered late or never is reported in `findings`.
    pub fn evaluate(&self, findings: &mut Findings) -> Vec<ShardFaultRecovery> {
        let mut recoveries = Vec::new();
        for (at, (fault, firsts)) in self.faults.iter().zip(&self.firsts).enumerate() {
            let tried = fault.shards.iter().zip(firsts).filter(|(_, (tried, _))| *tried);
            for (&shard, &(_, first)) in tried {
                let took_ns = first.unwrap_or(self.end_ns).saturating_sub(fault.from_ns);
                recoveries.push(ShardFaultRecovery { fault: at, shard, took_ns, came: first.is_some() });
                let limit_ns = self.overlapping_faults_end_ns(at) + AFTER_HEAL_MAX_NS;
                if first.unwrap_or(self.end_ns.max(fault.from_ns)) > limit_ns
                    || (first.is_none() && fault.healed_ns.is_none())
                {
                    let (fault, at_ns) = (fault.kind.name(), fault.from_ns);
                    findings.add(Finding::Silent { shard, fault, at_ns, limit_ns: AFTER_HEAL_MAX_NS });
                }
            }
        }
        recoveries
    }

    /// Returns the time by which this fault, and all later faults that overlap it directly or transitively, had ended.
    /// Until then the cluster may lack a quorum.
    fn overlapping_faults_end_ns(&self, at: usize) -> u64 {
        let end = |fault: &Fault| fault.healed_ns.unwrap_or(fault.from_ns);
        let extend = |healed: u64, other: &Fault| if other.from_ns < healed { healed.max(end(other)) } else { healed };
        self.faults.iter().fold(end(&self.faults[at]), extend)
    }
}
