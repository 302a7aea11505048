//! The process-wide metrics recorder, and the series registered at startup.

use std::sync::OnceLock;
use std::time::Duration;

use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};

use crate::edge::session::register_admin_refusals;

mod descriptions;
mod sampled;

pub(crate) use sampled::sample_gauges;

/// The histogram buckets for every metric that is measured in seconds. They cover 50 µs to 10 s, which is the range of
/// ack and fsync latencies.
const SECONDS_BUCKETS: [f64; 16] =
    [0.00005, 0.0001, 0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 10.0];
/// How often recorded metric samples are aggregated into their histograms.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Installs the Prometheus metrics recorder on the first call, and returns its handle. All nodes in a process share the
/// recorder.
pub(crate) fn install_recorder() -> PrometheusHandle {
    static RECORDER: OnceLock<PrometheusHandle> = OnceLock::new();
    RECORDER.get_or_init(build).clone()
}

fn build() -> PrometheusHandle {
    let seconds = Matcher::Suffix("_seconds".into());
    let builder = PrometheusBuilder::new().set_buckets_for_metric(seconds, &SECONDS_BUCKETS);
    let recorder = builder.expect("the list of histogram buckets must not be empty").build_recorder();
    let handle = recorder.handle();
    // If the process already has another metrics recorder, that recorder stays installed and `/metrics` is empty.
    if metrics::set_global_recorder(recorder).is_err() {
        tracing::warn!("another metrics recorder is installed: /metrics stays empty");
    }
    descriptions::register_descriptions();
    register_initial_series();
    handle
}

/// Registers metric series at startup, so that alerts can be defined on them before any event has been counted.
fn register_initial_series() {
    metrics::counter!("skein_messages_stored_total").increment(0);
    metrics::counter!("skein_sealed_raw_bytes_total").increment(0);
    for limit in ["connections", "requests", "transfers", "body_bytes"] {
        metrics::counter!("skein_http_refused_total", "limit" => limit).increment(0);
    }
    metrics::counter!("skein_login_failures_total").increment(0);
    metrics::gauge!("skein_build_info", "version" => env!("CARGO_PKG_VERSION")).set(1.0);
    metrics::counter!("skein_seal_failures_total").increment(0);
    metrics::counter!("skein_log_lines_dropped_total").increment(0);
    metrics::counter!("skein_reloads_total", "result" => "failed").increment(0);
    metrics::counter!("skein_audit_entries_total", "result" => "dropped").increment(0);
    register_admin_refusals();
}

/// Renders all metrics in the Prometheus text format.
pub(crate) fn render(handle: &PrometheusHandle) -> String {
    let page = handle.render();
    let stage_cpu = stage_cpu_in_seconds(&page);
    page + &stage_cpu
}

/// Takes a rendered metrics page, and returns its counter `skein_stage_cpu_nanoseconds_total` converted to seconds, the
/// base unit that Prometheus recommends. The counter cannot be recorded in seconds, because the recorder's counters are
/// integers.
fn stage_cpu_in_seconds(page: &str) -> String {
    const NAME: &str = "skein_stage_cpu_seconds_total";
    let convert = |line: &str| {
        let (labels, nanoseconds) = line.strip_prefix("skein_stage_cpu_nanoseconds_total")?.rsplit_once(' ')?;
        Some(format!("{NAME}{labels} {}\n", nanoseconds.parse::<f64>().ok()? / 1e9))
    };
    let series: String = page.lines().filter_map(convert).collect();
    format!("# HELP {NAME} CPU time on all threads, by stage\n# TYPE {NAME} counter\n{series}")
}

/// Periodically aggregates metric samples into histograms, until the future is dropped. Otherwise the samples would
/// accumulate in memory.
pub(crate) async fn run_histogram_upkeep(handle: PrometheusHandle) {
    let mut turns = tokio::time::interval(UPKEEP_INTERVAL);
    loop {
        turns.tick().await;
        handle.run_upkeep();
    }
}
