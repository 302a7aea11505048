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

use axum::extract::State;
use axum::http::StatusCode;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use metrics_exporter_prometheus::PrometheusHandle;
use tokio::net::TcpListener;

mod admin;
mod api;
mod bodies;
mod body_budget;
mod conditional;
mod deadline;
mod forwarded;
mod hosts;
mod ipconf;
mod listener;
mod media;
pub(crate) mod metrics;
mod monitoring;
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
pub(crate) use monitoring::StatusQuery;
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

/// Serves the `http` address until it is stopped.
pub(crate) async fn serve(listener: TcpListener, options: ListenerOptions, state: HttpState) {
    let for_pages = api_routes(state.has_admin_listener).route("/v1/ws", get(upgrade::open_websocket));
    let mut routes = health_routes()
        .merge(for_pages.route_layer(from_fn_with_state(state.origins.clone(), origin::check_origin)))
        .route("/media/{id}", get(media::transfer).put(media::transfer).options(media::transfer));
    if !state.has_admin_listener {
        routes = routes.merge(monitoring_routes(&state).route_layer(from_fn(monitoring::refuse_the_public)));
    }
    let admin_page = if state.has_admin_listener { Router::new() } else { state.admin_page.clone() };
    let routes = state.web_client.clone().merge(admin_page).merge(routes.with_state::<()>(state));
    server::serve_routes(listener, options, routes).await;
}

/// Serves the `admin_listen` address until it is stopped.
pub(crate) async fn serve_admin(listener: TcpListener, options: ListenerOptions, state: HttpState) {
    let api = api_routes(false).route_layer(from_fn_with_state(state.origins.clone(), origin::check_origin));
    let routes = health_routes().merge(monitoring_routes(&state)).merge(api);
    let routes = state.admin_page.clone().merge(routes.with_state::<()>(state));
    server::serve_routes(listener, options, routes).await;
}

/// Serves the `metrics_listen` address until it is stopped.
pub(crate) async fn serve_metrics(listener: TcpListener, options: ListenerOptions, state: HttpState) {
    let metrics = Router::new().route("/metrics", get(monitoring::metrics_page));
    let routes = health_routes().merge(for_known_hosts(metrics, &state));
    server::serve_routes(listener, options, routes.with_state(state)).await;
}

fn health_routes() -> Router<HttpState> {
    Router::new().route("/healthz", get(|| async { "ok\n" })).route("/readyz", get(readyz))
}

fn monitoring_routes(state: &HttpState) -> Router<HttpState> {
    let routes = Router::new().route("/metrics", get(monitoring::metrics_page));
    for_known_hosts(routes.route("/status", get(monitoring::status_page)), state)
}

/// Guards routes that a page can read without naming its origin.
fn for_known_hosts(routes: Router<HttpState>, state: &HttpState) -> Router<HttpState> {
    routes.route_layer(from_fn_with_state(state.origins.hosts.clone(), monitoring::refuse_foreign_hosts))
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

#[cfg(test)]
mod tests;
