//! `/metrics` and `/status`, which need no token, and who may read them.

use std::net::IpAddr;

use axum::Json;
use axum::extract::{ConnectInfo, Query, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use fanout::{Code, RequestError};
use serde::Deserialize;

use super::deadline::Deadline;
use super::hosts::KnownHosts;
use super::ipconf::requested_authority;
use super::media::json_error_response;
use super::server::TlsRequestMarker;
use super::{HttpState, metrics};

/// The headers that proxies add. They count from any peer, because they only take access away.
const PROXY_HEADERS: [&str; 6] =
    ["forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip"];

/// The query parameters of `/status`.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StatusQuery {
    /// Whether to compute a digest of every shard's state, which requires a full scan.
    #[serde(default)]
    pub digest: bool,
}

pub(super) async fn metrics_page(State(pages): State<HttpState>) -> Response {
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

pub(super) async fn status_page(State(pages): State<HttpState>, Query(query): Query<StatusQuery>) -> Response {
    // Computing a state digest takes seconds on a large node, so it must not run on the async workers that serve
    // connections.
    match tokio::task::spawn_blocking(move || (pages.status)(query)).await {
        Ok(status) => Json(status).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

/// Refuses a request that comes from a public address, or through a proxy.
pub(super) async fn refuse_the_public(
    ConnectInfo(connection): ConnectInfo<Deadline>,
    request: Request,
    next: Next,
) -> Response {
    if is_private(connection.peer()) && !PROXY_HEADERS.iter().any(|name| request.headers().contains_key(*name)) {
        return next.run(request).await;
    }
    let message = "this page is served only to loopback and private addresses, and not through a proxy; use \
                   admin_listen or metrics_listen";
    json_error_response(&RequestError::new(Code::Forbidden, message))
}

/// Refuses a request from this machine to an unknown host, which is what a foreign page in a local browser sends.
pub(super) async fn refuse_foreign_hosts(
    State(hosts): State<KnownHosts>,
    ConnectInfo(connection): ConnectInfo<Deadline>,
    request: Request,
    next: Next,
) -> Response {
    let is_exposed =
        connection.peer().to_canonical().is_loopback() && request.extensions().get::<TlsRequestMarker>().is_none();
    match requested_authority(&request).map(|authority| authority.host().to_ascii_lowercase()) {
        Some(host) if is_exposed && !hosts.contains(&host) => {
            let message = format!("the host {host:?} is unknown here: use localhost, or add it to http_origins");
            json_error_response(&RequestError::new(Code::Forbidden, message))
        }
        _ => next.run(request).await,
    }
}

fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        // Clusters and overlay networks also use the range of carrier-grade NAT.
        IpAddr::V4(v4) => {
            v4.is_loopback() || v4.is_private() || v4.is_link_local() || matches!(v4.octets(), [100, 64..=127, ..])
        }
        IpAddr::V6(v6) => v6.is_loopback() || v6.is_unique_local() || v6.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_that_the_internet_cannot_reach_are_private() {
        let is_private = |text: &str| is_private(text.parse().unwrap());
        assert!(["127.0.0.2", "::ffff:10.1.2.3", "100.64.0.1", "::1", "fd00::1"].into_iter().all(is_private));
        assert!(!["192.0.2.1", "::ffff:198.51.100.1", "100.128.0.1", "2001:db8::1"].into_iter().any(is_private));
    }
}
