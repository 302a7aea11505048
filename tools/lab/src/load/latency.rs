//! Latency histograms: HDR, in nanoseconds, with three significant digits.

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

/// The longest duration that a histogram can record. Longer durations are clamped to it.
const DURATION_MAX_NS: u64 = 600_000_000_000;

/// A histogram of durations.
pub struct Latency(Histogram<u64>);

impl Default for Latency {
    fn default() -> Latency {
        Latency::new()
    }
}

impl Latency {
    /// Creates an empty histogram.
    pub fn new() -> Latency {
        Latency(
            Histogram::new_with_bounds(1_000, DURATION_MAX_NS, 3).expect(
                "the histogram's lower bound is below its upper bound, and it has fewer than 6 significant digits",
            ),
        )
    }

    /// Rebuilds a histogram from another process's [`Latency::counts`].
    pub fn of(counts: &[(u64, u64)]) -> Latency {
        let mut latency = Latency::new();
        counts.iter().for_each(|&(ns, count)| latency.record_many(ns, count));
        latency
    }

    /// Records one duration.
    pub fn record(&mut self, ns: u64) {
        self.0.saturating_record(ns);
    }

    /// Records `count` latency samples of `ns` nanoseconds each.
    pub fn record_many(&mut self, ns: u64, count: u64) {
        self.0.saturating_record_n(ns, count);
    }

    /// Merges in another histogram.
    pub fn add(&mut self, other: &Latency) {
        self.0.add(&other.0).expect("latency histograms can be added, because they all have the same bounds");
    }

    /// Exports the latency histogram as (duration, count) pairs, so that another process can merge it into its own.
    pub fn counts(&self) -> Vec<(u64, u64)> {
        self.0.iter_recorded().map(|value| (value.value_iterated_to(), value.count_at_value())).collect()
    }

    /// Computes the reported percentiles.
    pub fn percentiles(&self) -> Percentiles {
        let ms = |quantile: f64| if self.0.is_empty() { 0.0 } else { self.0.value_at_quantile(quantile) as f64 / 1e6 };
        Percentiles { p50: ms(0.5), p99: ms(0.99), p999: ms(0.999), max: ms(1.0) }
    }
}

/// Latency percentiles, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Percentiles {
    /// The median.
    pub p50: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// The 99.9th percentile.
    pub p999: f64,
    /// The maximum.
    pub max: f64,
}

impl Percentiles {
    /// Formats the percentiles as text.
    pub fn to_text(self) -> String {
        format!("p50 {:.2} ms, p99 {:.2} ms, p99.9 {:.2} ms, max {:.2} ms", self.p50, self.p99, self.p999, self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_of_recorded_durations_are_reported_in_milliseconds() {
        let mut latency = Latency::new();
        assert_eq!(latency.percentiles(), Percentiles::default());
        latency.record_many(2_000_000, 990);
        (0..10).for_each(|_| latency.record(50_000_000));
        let p = latency.percentiles();
        assert!((p.p50 - 2.0).abs() < 0.01 && (p.p99 - 2.0).abs() < 0.01, "{p:?}");
        assert!((p.p999 - 50.0).abs() < 0.1 && (p.max - 50.0).abs() < 0.1, "{p:?}");
        assert_eq!(Latency::of(&latency.counts()).percentiles(), p);
        latency.record(u64::MAX);
        assert!(latency.percentiles().max >= 600_000.0);
    }
}
