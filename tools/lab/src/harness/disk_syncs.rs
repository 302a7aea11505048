//! Histogram of fsync durations. Occasional long syncs come from the disk, and explain tail latency.

use serde::Serialize;

use super::metrics_page::MetricsPage;

/// The upper bounds of the fsync duration histogram's buckets. They are the same as in the server's metrics.
const BUCKET_BOUNDS_MS: [f64; 16] =
    [0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 50.0, 100.0, 200.0, 500.0, 1000.0, 2000.0, 10_000.0];

/// One histogram bucket: the fsyncs that took longer than the previous bucket's upper bound, and at most this bucket's.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct SyncBucket {
    /// The upper bound of this histogram bucket in milliseconds, or `None` for the last bucket.
    pub ms: Option<f64>,
    /// Number of syncs.
    pub count: f64,
}

/// Builds the histogram of journal syncs between two metrics scrapes.
pub fn of_journals(before: &MetricsPage, after: &MetricsPage) -> Vec<SyncBucket> {
    let rows = after.histogram_since(before, "skein_journal_sync_seconds").into_iter();
    rows.map(|(seconds, count)| SyncBucket { ms: seconds.is_finite().then_some(seconds * 1e3), count }).collect()
}

/// Builds a histogram from (nanoseconds, count) pairs.
pub fn from_sync_times(times: &[(u64, u64)]) -> Vec<SyncBucket> {
    let bounds = BUCKET_BOUNDS_MS.into_iter().map(Some).chain([None]);
    let mut rows: Vec<SyncBucket> = bounds.map(|ms| SyncBucket { ms, count: 0.0 }).collect();
    for &(ns, count) in times {
        let row = BUCKET_BOUNDS_MS.partition_point(|bound| *bound < ns as f64 / 1e6);
        rows[row].count += count as f64;
    }
    rows
}

/// Formats a histogram of fsync durations as one line of text, omitting empty buckets.
pub fn to_text(rows: &[SyncBucket]) -> String {
    let words = |row: &SyncBucket| match row.ms {
        Some(ms) => format!("{:.0} syncs up to {ms} ms", row.count),
        None => format!("{:.0} longer", row.count),
    };
    rows.iter().filter(|row| row.count > 0.0).map(words).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_is_counted_in_the_first_bucket_that_fits_it() {
        let rows = from_sync_times(&[(1_000, 2), (50_000, 1), (50_001, 4), (16_000_000, 3), (11_000_000_000, 1)]);
        assert_eq!(to_text(&rows), "3 syncs up to 0.05 ms, 4 syncs up to 0.1 ms, 3 syncs up to 20 ms, 1 longer");
        assert_eq!(rows.len(), BUCKET_BOUNDS_MS.len() + 1);
    }
}
