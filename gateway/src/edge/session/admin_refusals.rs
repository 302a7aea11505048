//! Counts the administrative requests that are refused for lack of a key or a scope.
//!
//! These requests are counted rather than audited, because anyone could fill the audit log with them.

use fanout::{Code, RequestError};
use metrics::Counter;

use crate::auth::Purpose;

/// The error codes that refuse a request because of its credential.
const CREDENTIAL_ERRORS: [Code; 3] = [Code::Unauthenticated, Code::Forbidden, Code::ScopeMissing];

/// Registers the counters of refused admin requests with the value zero, so that Prometheus's `rate()` also counts the
/// first refusals.
pub(crate) fn register_admin_refusals() {
    CREDENTIAL_ERRORS.into_iter().for_each(|code| counter_for(code).increment(0));
}

/// Counts a refused administrative request in the metrics, if it was refused because of its credential.
pub(crate) fn count_admin_refusal(fault: &RequestError) {
    if CREDENTIAL_ERRORS.contains(&fault.code) {
        counter_for(fault.code).increment(1);
    }
}

fn counter_for(code: Code) -> Counter {
    metrics::counter!("skein_admin_requests_refused_total", "reason" => code.name())
}

/// Whether a token claims to be an administrator's. A token of any other type is never verified with the admin key.
pub(crate) fn is_admin_token(token: &str) -> bool {
    jsonwebtoken::decode_header(token).is_ok_and(|header| header.typ.as_deref() == Some(Purpose::Admin.typ()))
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;

    #[test]
    fn the_counters_start_at_zero_and_count_only_refused_credentials() {
        let recorder = PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&recorder, || {
            register_admin_refusals();
            count_admin_refusal(&RequestError::new(Code::Forbidden, "refused"));
            count_admin_refusal(&RequestError::new(Code::Busy, "refused"));
        });
        let page = recorder.handle().render();
        let series = page.lines().filter_map(|line| line.strip_prefix("skein_admin_requests_refused_total"));
        let mut series: Vec<&str> = series.collect();
        series.sort_unstable();
        assert_eq!(
            series,
            [r#"{reason="forbidden"} 1"#, r#"{reason="scope_missing"} 0"#, r#"{reason="unauthenticated"} 0"#]
        );
    }
}
