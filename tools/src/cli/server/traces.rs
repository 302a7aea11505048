//! Exports the spans of requests to an OpenTelemetry collector, over OTLP/HTTP. The standard `OTEL_*` environment
//! variables configure it.
//!
//! Invariant: a request never waits for the collector. Spans wait in a bounded queue, and are dropped if it is full.

use anyhow::Context;
use opentelemetry::trace::TracerProvider;
use opentelemetry_otlp::SpanExporter;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing::Subscriber;
use tracing_subscriber::Layer;
use tracing_subscriber::registry::LookupSpan;

const ENDPOINT_VARIABLES: [&str; 2] = ["OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"];

/// Returns the layer that exports spans, or `None` if no collector is configured.
pub fn layer<S: Subscriber + for<'a> LookupSpan<'a>>() -> anyhow::Result<Option<impl Layer<S>>> {
    if ENDPOINT_VARIABLES.iter().all(|name| std::env::var_os(name).is_none()) {
        return Ok(None);
    }
    let exporter = SpanExporter::builder().with_http().build().context("cannot start the OTLP trace exporter")?;
    let service = std::env::var("OTEL_SERVICE_NAME").unwrap_or_else(|_| "skein".into());
    let resource = Resource::builder().with_service_name(service).build();
    let provider = SdkTracerProvider::builder().with_resource(resource).with_batch_exporter(exporter).build();
    Ok(Some(tracing_opentelemetry::layer().with_tracer(provider.tracer("skein"))))
}
