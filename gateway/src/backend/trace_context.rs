//! Carries an OpenTelemetry trace from a gateway to a remote core node, as a W3C `traceparent` value. Without the
//! feature `otlp` there is no trace, and the value is empty.

#[cfg(feature = "otlp")]
pub(crate) use enabled::{current_traceparent, set_parent};

#[cfg(feature = "otlp")]
mod enabled {
    use std::collections::HashMap;

    use opentelemetry::propagation::TextMapPropagator;
    use opentelemetry_sdk::propagation::TraceContextPropagator;
    use tracing::Span;
    use tracing_opentelemetry::OpenTelemetrySpanExt;

    const HEADER: &str = "traceparent";

    /// Returns the `traceparent` header value for the current span, or an empty string if that span is not traced.
    pub(crate) fn current_traceparent() -> String {
        let mut headers: HashMap<String, String> = HashMap::new();
        TraceContextPropagator::new().inject_context(&Span::current().context(), &mut headers);
        headers.remove(HEADER).unwrap_or_default()
    }

    /// Makes a new span the child of the span that `traceparent` names. An empty or invalid value starts a new trace.
    pub(crate) fn set_parent(span: &Span, traceparent: &str) {
        let headers = HashMap::from([(HEADER.to_owned(), traceparent.to_owned())]);
        // Ignore the error: setting the parent span fails only if the process exports no traces.
        let _ = span.set_parent(TraceContextPropagator::new().extract(&headers));
    }
}

#[cfg(not(feature = "otlp"))]
pub(crate) fn current_traceparent() -> String {
    String::new()
}

#[cfg(not(feature = "otlp"))]
pub(crate) fn set_parent(_: &tracing::Span, _: &str) {}
