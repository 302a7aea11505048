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

/// Returns the layer that exports spans. `service` is the name that the collector shows.
pub fn layer<S: Subscriber + for<'a> LookupSpan<'a>>(service: Option<String>) -> anyhow::Result<impl Layer<S>> {
    let exporter = SpanExporter::builder().with_http().build().context("cannot start the OTLP trace exporter")?;
    let service = service.unwrap_or_else(|| "skein".into());
    let resource = Resource::builder().with_service_name(service).build();
    let provider = SdkTracerProvider::builder().with_resource(resource).with_batch_exporter(exporter).build();
    Ok(tracing_opentelemetry::layer().with_tracer(provider.tracer("skein")))
}
