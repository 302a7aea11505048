//! `GET /v1/ipconf`: the gateways that a client may connect to, best first.
//!
//! Invariants: a request is answered from memory. It needs no token, so the response must not reveal any load figures.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Instant;

use axum::extract::{ConnectInfo, Query, Request, State};
use axum::http::header::{CACHE_CONTROL, HOST};
use axum::http::uri::Authority;
use axum::response::{IntoResponse, Response};
use fanout::{Code, RequestError};
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::HttpState;
use super::deadline::Deadline;
use super::forwarded::client_address;
use super::media::json_error_response;
use crate::backend::ipconf::{ClientLocation, GatewayDirectory, Health, Listing};
use crate::config::Network;

/// The route's path.
pub(super) const PATH: &str = "/v1/ipconf";

/// The handler's state.
#[derive(Clone, Default)]
pub(crate) struct IpConfState {
    pub(crate) directory: Arc<GatewayDirectory>,
    /// The proxies whose `X-Forwarded-For` header is trusted.
    pub(crate) trusted_proxies: Arc<[Network]>,
}

#[derive(Deserialize)]
struct Parameters {
    #[serde(default)]
    zone: String,
}

pub(super) async fn list_gateways(State(pages): State<HttpState>, request: Request) -> Response {
    let Query(Parameters { zone }) = match Query::try_from_uri(request.uri()) {
        Ok(parameters) => parameters,
        Err(rejection) => return json_error_response(&RequestError::new(Code::BadField, rejection.body_text())),
    };
    let connection = request.extensions().get::<ConnectInfo<Deadline>>();
    let peer = connection.map_or(Ipv4Addr::UNSPECIFIED.into(), |connection| connection.0.peer());
    let address = client_address(peer, request.headers(), &pages.ipconf.trusted_proxies);
    let authority = requested_authority(&request);
    let client = ClientLocation { address, zone: &zone, requested_host: authority.as_ref().map(Authority::host) };
    let ranked = pages.ipconf.directory.rank_gateways_for_client(client, Instant::now(), rand::random);
    let gateways: Vec<Json> = ranked.iter().map(|listing| listing_to_json(listing)).collect();
    // Forbid caching, because an HTTP cache would give all of its clients the gateways in the same order.
    ([(CACHE_CONTROL, "no-store")], axum::Json(json!({"gateways": gateways}))).into_response()
}

pub(super) fn requested_authority(request: &Request) -> Option<Authority> {
    request.uri().authority().cloned().or_else(|| request.headers().get(HOST)?.to_str().ok()?.parse().ok())
}

fn listing_to_json(listing: &Listing) -> Json {
    json!({
        "tcp": listing.tcp,
        "websocket": listing.websocket,
        "zone": listing.zone,
        "healthy": listing.health == Health::Healthy,
    })
}

/// The route's entry in the OpenAPI document. `refused` builds the response for an error code.
pub(super) fn openapi_path_item(refused: impl Fn(Code) -> Json) -> Json {
    let text = |description: &str| json!({"type": "string", "description": description});
    let gateway = json!({
        "type": "object",
        "required": ["tcp", "websocket", "zone", "healthy"],
        "properties": {
            "tcp": text("The `host:port` of the client port, or empty if there is none"),
            "websocket": text("The URL of the WebSocket, or empty if there is none"),
            "zone": text("The gateway's zone, or empty if it has none"),
            "healthy": {"type": "boolean", "description": "False if it is overloaded, full or cannot store messages"},
        },
    });
    let list = json!({
        "type": "object",
        "required": ["gateways"],
        "properties": {"gateways": {"type": "array", "items": gateway}},
    });
    json!({"get": {
        "operationId": "ipconf",
        "tags": ["ipconf"],
        "summary": "Lists the gateways to connect to, best first",
        "description": "Needs no authentication.",
        "parameters": [{"name": "zone", "in": "query", "description": "The zone to prefer", "schema": {"type": "string"}}],
        "security": [],
        "responses": {
            "200": {"description": "done", "content": {"application/json": {"schema": list}}},
            "400": refused(Code::BadField),
            "403": refused(Code::Forbidden),
        },
    }})
}
