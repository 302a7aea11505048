//! Counters from a node's `/metrics` page.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::child::get;

/// The counters and gauges of a `/metrics` page. Each is stored under `name{label="value"}`, and its sum over all
/// labels under `name`.
#[derive(Clone, Debug, Default)]
pub struct MetricsPage(BTreeMap<String, f64>);

impl MetricsPage {
    /// Fetches the metrics page of the node at the HTTP address `http`. Returns an empty page on failure.
    pub fn of(http: SocketAddr) -> MetricsPage {
        MetricsPage::scrape(http).unwrap_or_default()
    }

    /// Fetches the metrics page from the node whose HTTP address is `http`.
    pub fn scrape(http: SocketAddr) -> anyhow::Result<MetricsPage> {
        Ok(MetricsPage::parse(&get(http, "/metrics")?.body))
    }

    /// Scrapes several nodes and sums their metrics.
    pub fn of_all(https: &[SocketAddr]) -> MetricsPage {
        let mut all = BTreeMap::new();
        for (name, value) in https.iter().flat_map(|http| MetricsPage::of(*http).0) {
            *all.entry(name).or_insert(0.0) += value;
        }
        MetricsPage(all)
    }

    /// Reads a page in the Prometheus text format.
    pub fn parse(text: &str) -> MetricsPage {
        let mut values = BTreeMap::new();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let Some((name, value)) = line.rsplit_once(' ') else { continue };
            let Ok(value) = value.parse::<f64>() else { continue };
            // Skip the quantiles of summaries, because they cannot be summed.
            if name.contains("quantile=") {
                continue;
            }
            if let Some((bare, _)) = name.split_once('{') {
                *values.entry(bare.to_owned()).or_insert(0.0) += value;
            }
            *values.entry(name.to_owned()).or_insert(0.0) += value;
        }
        MetricsPage(values)
    }

    /// Returns the value of the metric `name`, if the page has it.
    pub fn get(&self, name: &str) -> Option<f64> {
        self.0.get(name).copied()
    }

    /// Returns the sum of those series of the metric `name` in which `label` has this value.
    pub fn sum_with_label(&self, name: &str, label: &str, value: &str) -> f64 {
        let (prefix, pair) = (format!("{name}{{"), format!("{label}=\"{value}\""));
        let has_pair = |labels: &str| labels.split([',', '}']).any(|one| one == pair);
        let series = self.0.iter().filter(|(series, _)| series.strip_prefix(&prefix).is_some_and(has_pair));
        series.map(|(_, value)| value).sum()
    }

    /// Adds each metric's increase between the scrapes `before` and `after` to this page.
    pub fn add_growth(&mut self, before: &MetricsPage, after: &MetricsPage) {
        for (name, value) in &after.0 {
            *self.0.entry(name.clone()).or_insert(0.0) += value - before.get(name).unwrap_or(0.0);
        }
    }

    /// How much the counter `name` has grown since the earlier scrape `before`.
    pub fn since(&self, before: &MetricsPage, name: &str) -> Option<f64> {
        Some(self.get(name)? - before.get(name).unwrap_or(0.0))
    }

    /// Returns a histogram's growth since `before`, as non-cumulative (upper bound, count) pairs.
    pub fn histogram_since(&self, before: &MetricsPage, name: &str) -> Vec<(f64, f64)> {
        let prefix = format!("{name}_bucket{{le=\"");
        let bound = |key: &str| key.strip_prefix(&prefix)?.strip_suffix("\"}")?.parse::<f64>().ok();
        let buckets = self.0.keys().filter_map(|key| Some((bound(key)?, self.since(before, key)?)));
        let mut buckets: Vec<(f64, f64)> = buckets.collect();
        buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
        let mut below = 0.0;
        for (_, count) in &mut buckets {
            let upto = *count;
            *count -= below;
            below = upto;
        }
        buckets
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_summed_over_labels_and_quantiles_are_skipped() {
        let before = MetricsPage::parse("# TYPE a counter\na{shard=\"1\"} 2\na{shard=\"2\"} 3\n");
        let after =
            MetricsPage::parse("a{shard=\"1\"} 4\na{shard=\"2\"} 3.5\nb{quantile=\"0.5\"} 9\nb_sum 1e3\nnonsense\n");
        assert_eq!(after.since(&before, "a"), Some(2.5));
        assert_eq!(after.since(&before, "a{shard=\"1\"}"), Some(2.0));
        assert_eq!((after.get("b"), after.get("b_sum")), (None, Some(1000.0)));
    }

    #[test]
    fn series_are_selected_by_one_label() {
        let page =
            MetricsPage::parse("a{x=\"1\",y=\"1\"} 1\na{x=\"2\",y=\"1\"} 2\na{x=\"1\",y=\"2\"} 4\nab{y=\"1\"} 8\n");
        assert_eq!((page.sum_with_label("a", "y", "1"), page.sum_with_label("a", "x", "1")), (3.0, 5.0));
    }

    #[test]
    fn counter_growth_adds_up_across_server_restarts() {
        let [none, one, two, anew] = ["", "a 2\n", "a 5\nb 1\n", "a 4\n"].map(MetricsPage::parse);
        let mut grown = MetricsPage::default();
        for (before, after) in [(&none, &one), (&one, &two), (&none, &anew)] {
            grown.add_growth(before, after);
        }
        assert_eq!((grown.get("a"), grown.get("b")), (Some(9.0), Some(1.0)));
    }

    #[test]
    fn a_histogram_gives_the_growth_of_each_bucket() {
        let before = MetricsPage::parse("s_bucket{le=\"0.1\"} 1\ns_bucket{le=\"2\"} 1\ns_bucket{le=\"+Inf\"} 1\n");
        let after = MetricsPage::parse(
            "s_bucket{le=\"+Inf\"} 9\ns_bucket{le=\"2\"} 8\ns_bucket{le=\"0.1\"} 3\nt_bucket{le=\"1\"} 7\n",
        );
        assert_eq!(after.histogram_since(&before, "s"), [(0.1, 2.0), (2.0, 5.0), (f64::INFINITY, 1.0)]);
    }
}
