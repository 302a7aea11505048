//! Reports a process's memory budget: in the log at start, in metrics and at `/status`.

use sequencer::MemoryUsage;

use crate::config::{MemoryPlan, resident_bytes};
use crate::edge::http::{self, MemoryStatus};

/// Logs the memory budget and any warnings about it, and publishes the budget as a metric.
pub(super) fn log_and_export_memory_budget(plan: &MemoryPlan) {
    tracing::info!(budget = %plan.budget(), source = plan.source(), "memory budget");
    plan.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
    http::metrics::install_recorder();
    metrics::gauge!("skein_memory_budget_bytes").set(plan.budget().0 as f64);
    metrics::counter!("skein_memory_refused_total").increment(0);
    metrics::counter!("skein_dedup_lookups_total").increment(0);
}

impl MemoryStatus {
    /// Creates a memory status with only the budget filled in, and no measurements.
    pub(super) fn from_plan(plan: &MemoryPlan) -> MemoryStatus {
        MemoryStatus { budget_bytes: plan.budget().0, budget_source: plan.source(), ..MemoryStatus::default() }
    }

    /// Fills in the process's resident size, and the memory usage of its shards if it has any.
    pub(super) fn measure(&mut self, usage: Option<MemoryUsage>) {
        self.resident_bytes = resident_bytes();
        self.pressure = usage.map(|usage| usage.pressure.name());
        self.used_bytes = usage.iter().flat_map(MemoryUsage::parts).collect();
    }
}
