//! The gateway's metrics.
//!
//! Invariant: label values come from the tables of operations and error codes, never from a client.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fanout::Code;
use fanout::service::SendOutcome;
use hashbrown::HashMap;
use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};

use crate::wire::operation::Operation;

/// For the availability metric, a message counts as a success if it is durable within this time.
const AVAILABILITY_DEADLINE: Duration = Duration::from_secs(2);

/// Cached handles of the gateway's metrics, so that updating a counter is a single addition.
pub(crate) struct GatewayMetrics {
    pub(crate) connections: Gauge,
    pub(crate) connections_refused: Counter,
    messages_sent: Counter,
    deliveries: Counter,
    pub(crate) frames_rejected: Counter,
    requests_refused: Counter,
    /// The counters of refusals, by error code. All are created at startup, so that the Prometheus `rate()` function
    /// sees a code's first occurrence.
    refusals: HashMap<Code, RefusalCounters>,
    /// By operation number. Each is registered when it is first used, because most operations are rare.
    request_latencies: HashMap<u16, OnceLock<Histogram>>,
    send_latency: Histogram,
    sends_in_time: Counter,
    sends_late: Counter,
    sends_failed: Counter,
    /// Total of messages sent and messages delivered. Kept separately because the metrics recorder's counters cannot be
    /// read back.
    messages: AtomicU64,
}

/// The counters of one error code.
struct RefusalCounters {
    requests: Counter,
    messages: Counter,
}

impl GatewayMetrics {
    /// Registers the metrics with the currently installed recorder.
    pub(crate) fn new() -> GatewayMetrics {
        GatewayMetrics {
            connections: gauge!("skein_connections"),
            connections_refused: counter!("skein_connections_refused_total"),
            messages_sent: counter!("skein_messages_sent_total"),
            deliveries: counter!("skein_deliveries_total"),
            frames_rejected: counter!("skein_frames_rejected_total"),
            requests_refused: counter!("skein_requests_refused_total"),
            refusals: Code::ALL.iter().map(|code| (*code, RefusalCounters::new(*code))).collect(),
            request_latencies: Operation::ALL.iter().map(|operation| (operation.number(), OnceLock::new())).collect(),
            send_latency: histogram!("skein_send_to_durable_seconds"),
            sends_in_time: counter!("skein_send_availability_total", "outcome" => "in_time"),
            sends_late: counter!("skein_send_availability_total", "outcome" => "late"),
            sends_failed: counter!("skein_send_availability_total", "outcome" => "failed"),
            messages: AtomicU64::new(0),
        }
    }

    /// Records how long a request other than a send took.
    pub(crate) fn record_request(&self, operation: Operation, took: Duration) {
        let register = || histogram!("skein_request_duration_seconds", "operation" => operation.name());
        self.request_latencies[&operation.number()].get_or_init(register).record(took);
    }

    /// Counts a request that was answered with an error.
    pub(crate) fn count_refusal(&self, code: Code) {
        self.requests_refused.increment(1);
        self.refusals[&code].requests.increment(1);
    }

    /// Records the outcomes of a batch: one request, or several requests of one message each.
    pub(crate) fn record_send(&self, requests: usize, outcomes: &[SendOutcome], took: Duration) {
        let code_of = |outcome: &SendOutcome| outcome.as_ref().err().map(|error| error.code);
        let mut durable = 0;
        for run in outcomes.chunk_by(|a, b| code_of(a) == code_of(b)) {
            match code_of(&run[0]) {
                None => durable += run.len() as u64,
                Some(code) => self.count_refused_messages(code, run.len() as u64),
            }
        }
        if durable > 0 {
            self.count_durable_messages(durable, took);
            self.send_latency.record_many(took, requests.min(durable as usize));
        }
    }

    fn count_refused_messages(&self, code: Code, messages: u64) {
        self.refusals[&code].messages.increment(messages);
        if is_server_failure(code) {
            self.sends_failed.increment(messages);
        }
    }

    fn count_durable_messages(&self, messages: u64, took: Duration) {
        let outcome = if took <= AVAILABILITY_DEADLINE { &self.sends_in_time } else { &self.sends_late };
        outcome.increment(messages);
        self.messages_sent.increment(messages);
        self.messages.fetch_add(messages, Ordering::Relaxed);
    }

    /// Counts records delivered to connections.
    pub(crate) fn count_delivered(&self, records: u64) {
        self.deliveries.increment(records);
        self.messages.fetch_add(records, Ordering::Relaxed);
    }

    /// The number of messages sent so far plus the number delivered.
    pub(crate) fn messages(&self) -> u64 {
        self.messages.load(Ordering::Relaxed)
    }
}

impl RefusalCounters {
    fn new(code: Code) -> RefusalCounters {
        RefusalCounters {
            requests: counter!("skein_request_errors_total", "reason" => code.name()),
            messages: counter!("skein_message_errors_total", "reason" => code.name()),
        }
    }
}

/// Whether a message that is refused with `code` lowers the availability. Errors that the sender caused do not. Nor
/// does `draining`, which sends the client to another gateway.
fn is_server_failure(code: Code) -> bool {
    use Code::{Busy, Damaged, Internal, NoSpace, PredecessorFailed, ReadOnly, Timeout, Unavailable, Unchecked};
    matches!(
        code,
        Busy | PredecessorFailed | NoSpace | Timeout | ReadOnly | Unavailable | Unchecked | Internal | Damaged
    )
}

#[cfg(test)]
mod tests {
    use fanout::RequestError;
    use logstore::id::{SeqId, ServerMsgId, TimeMs};
    use metrics_exporter_prometheus::PrometheusBuilder;
    use sequencer::Stored;

    use super::*;

    #[test]
    fn availability_counts_late_messages_and_server_failures_but_not_the_senders_errors() {
        let recorder = PrometheusBuilder::new().build_recorder();
        let gateway = metrics::with_local_recorder(&recorder, GatewayMetrics::new);
        let durable = || Ok(Stored { seq: SeqId(1), server_msg_id: ServerMsgId(1), time: TimeMs(1), duplicate: false });
        let refused = |code| Err(RequestError::new(code, "refused"));
        gateway.record_send(1, &[durable(), refused(Code::NotMember), durable()], AVAILABILITY_DEADLINE);
        gateway.record_send(1, &[durable()], Duration::from_millis(2_001));
        gateway.record_send(1, &[refused(Code::Busy), refused(Code::Busy), refused(Code::Timeout)], Duration::ZERO);
        let page = recorder.handle().render();
        for line in [
            r#"skein_send_availability_total{outcome="in_time"} 2"#,
            r#"skein_send_availability_total{outcome="late"} 1"#,
            r#"skein_send_availability_total{outcome="failed"} 3"#,
            r#"skein_message_errors_total{reason="busy"} 2"#,
            r#"skein_message_errors_total{reason="not_member"} 1"#,
            r#"skein_request_errors_total{reason="busy"} 0"#,
            "skein_send_to_durable_seconds_count 2",
            "skein_messages_sent_total 3",
        ] {
            assert!(page.lines().any(|found| found == line), "{line} is not in {page}");
        }
    }
}
