//! The HTTP port: health checks, metrics, status, the JSON API, the WebSocket and media transfers. It listens on
//! loopback unless configured otherwise. An optional admin listener takes over metrics, status, admin operations and
//! the admin page. An optional metrics listener serves only metrics and health checks.
//!
//! Invariants:
//!
//! - A caller without a token sees no secrets, and can change only what an anonymous caller can change on the client
//!   port.
//! - Connections are bounded in number and duration. Idle or slow clients cannot lock out others, least of all health
//!   probes.

use std::sync::Arc;

use axum::extract::{Query, State};
use axum::http::{StatusCode, header};
use axum::middleware::{from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use metrics_exporter_prometheus::PrometheusHandle;
use serde::Deserialize;
use tokio::net::TcpListener;

mod admin;
mod api;
mod bodies;
mod body_budget;
mod conditional;
mod deadline;
mod forwarded;
mod ipconf;
mod listener;
mod media;
pub(crate) mod metrics;
mod openapi;
mod origin;
mod prefix;
mod ready;
mod refusal;
mod server;
mod status;
mod unready;
mod upgrade;
mod web;

pub(crate) use api::ApiState;
pub(crate) use ipconf::IpConfState;
pub(crate) use media::MediaTransferState;
pub(crate) use origin::AllowedOrigins;
pub(crate) use ready::{ProbeShardsFn, Readiness, ShardProbe};
pub(crate) use server::{ListenerOptions, Shutdown};
pub(crate) use status::{ClusterHealth, DURABILITY_GUARANTEE, GatewayStatus, MemoryStatus, Status, StatusPage};
pub(crate) use unready::log_while_unready;
pub use unready::observe_waiting;
pub(crate) use web::{admin_page_routes, web_client_routes};

/// The state shared by the HTTP handlers.
#[derive(Clone)]
pub(crate) struct HttpState {
    pub readiness: Arc<Readiness>,
    pub metrics: PrometheusHandle,
    /// Builds the response body of `/status` from the current state.
    pub status: Arc<dyn Fn(StatusQuery) -> StatusPage + Send + Sync>,
    pub calls: Arc<ApiState>,
    pub ipconf: IpConfState,
    pub transfers: Arc<MediaTransferState>,
    pub origins: AllowedOrigins,
    /// Whether metrics, status and administrators' requests are served on a separate listener.
    pub has_admin_listener: bool,
    /// The routes of the web client's files.
    pub web_client: Router,
    /// The routes of the admin page's files.
    pub admin_page: Router,
}

/// The query parameters of `/status`.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StatusQuery {
    /// Whether to compute a digest of every shard's state, which requires a full scan.
    #[serde(default)]
    pub digest: bool,
}

/// Serves the `http` address until it is stopped.
pub(crate) async fn serve(listener: TcpListener, options: ListenerOptions, state: HttpState) {
    let for_pages = api_routes(state.has_admin_listener).route("/v1/ws", get(upgrade::open_websocket));
    let mut routes = health_routes()
        .merge(for_pages.route_layer(from_fn_with_state(state.origins.clone(), origin::check_origin)))
        .route("/media/{id}", get(media::transfer).put(media::transfer).options(media::transfer));
    if !state.has_admin_listener {
        routes = routes.merge(monitoring_routes());
    }
    let admin_page = if state.has_admin_listener { Router::new() } else { state.admin_page.clone() };
    let routes = state.web_client.clone().merge(admin_page).merge(routes.with_state::<()>(state));
    server::serve_routes(listener, options, routes).await;
}

/// Serves the `admin_listen` address until it is stopped.
pub(crate) async fn serve_admin(listener: TcpListener, options: ListenerOptions, state: HttpState) {
    let api = api_routes(false).route_layer(from_fn_with_state(state.origins.clone(), origin::check_origin));
    let routes = health_routes().merge(monitoring_routes()).merge(api);
    let routes = state.admin_page.clone().merge(routes.with_state::<()>(state));
    server::serve_routes(listener, options, routes).await;
}

/// Serves the `metrics_listen` address until it is stopped.
pub(crate) async fn serve_metrics(listener: TcpListener, options: ListenerOptions, state: HttpState) {
    let routes = health_routes().route("/metrics", get(metrics_page));
    server::serve_routes(listener, options, routes.with_state(state)).await;
}

fn health_routes() -> Router<HttpState> {
    Router::new().route("/healthz", get(|| async { "ok\n" })).route("/readyz", get(readyz))
}

fn monitoring_routes() -> Router<HttpState> {
    Router::new().route("/metrics", get(metrics_page)).route("/status", get(status_page))
}

fn api_routes(refuses_administrators: bool) -> Router<HttpState> {
    Router::new()
        .route("/v1/{operation}", post(api::call))
        .route_layer(from_fn_with_state(refuses_administrators, admin::refuse_if_separate_admin_listener))
        .route("/v1/ipconf", get(ipconf::list_gateways))
        .route_layer(from_fn(server::close_unless_kept_alive))
        .route("/openapi.json", get(openapi::page))
}

async fn readyz(State(pages): State<HttpState>) -> Response {
    let report = pages.readiness.report().await;
    let code = if report.ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (code, Json(&*report)).into_response()
}

async fn metrics_page(State(pages): State<HttpState>) -> Response {
    pages.readiness.sample_gauge().await;
    let render = move || {
        metrics::sample_gauges(&(pages.status)(StatusQuery::default()));
        metrics::render(&pages.metrics)
    };
    match tokio::task::spawn_blocking(render).await {
        Ok(page) => ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], page).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

async fn status_page(State(pages): State<HttpState>, Query(query): Query<StatusQuery>) -> Response {
    // Computing a state digest takes seconds on a large node, so it must not run on the async workers that serve
    // connections.
    match tokio::task::spawn_blocking(move || (pages.status)(query)).await {
        Ok(status) => Json(status).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

#[cfg(test)]
mod tests;
