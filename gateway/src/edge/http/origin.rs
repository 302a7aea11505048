//! Decides which web pages may call the API and open the WebSocket, and answers their CORS requests.
//!
//! Invariants:
//!
//! - A request from any other page is refused before its handler runs. Omitting the CORS headers would not be enough,
//!   because browsers send WebSocket handshakes and simple POST requests without asking first.
//! - A request without an `Origin` header is not from a page, and is always allowed.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, HOST, ORIGIN, VARY,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use fanout::{Code, RequestError};

use super::hosts::KnownHosts;
use super::media::json_error_response;
use super::server::TlsRequestMarker;
use super::upgrade::comma_separated_header_items;
use crate::config::{Config, Origin};

/// The origins that are allowed besides the listener's own.
#[derive(Clone, Debug, Default)]
pub(crate) struct AllowedOrigins {
    listed: Arc<[Origin]>,
    allows_loopback: bool,
    pub(super) hosts: KnownHosts,
}

impl AllowedOrigins {
    pub(crate) fn from_config(config: &Config) -> AllowedOrigins {
        let listed = config.http_origins.as_slice().into();
        AllowedOrigins { listed, allows_loopback: config.dev, hosts: KnownHosts::from_config(config) }
    }

    fn allows(&self, header: &HeaderValue, request: &Request) -> bool {
        // An origin that does not parse is allowed only by the wildcard. For example, a sandboxed page or a local file
        // sends the origin `null`.
        let origin = header.to_str().ok().and_then(|text| text.parse::<Origin>().ok());
        let is_allowed = |origin: Origin| {
            self.listed.contains(&origin)
                || (self.allows_loopback && origin.is_loopback())
                || self.is_own(&origin, request)
        };
        self.listed.iter().any(Origin::is_wildcard) || origin.is_some_and(is_allowed)
    }

    /// Whether `origin` is this server's own origin, as addressed by the request. `https` is accepted even on a plaintext
    /// listener, which may be behind a TLS proxy.
    fn is_own(&self, origin: &Origin, request: &Request) -> bool {
        let hosts = addressed_hosts(request);
        let has_scheme = |scheme| hosts.iter().any(|host| format!("{scheme}://{host}").parse().as_ref() == Ok(origin));
        let is_plain = request.extensions().get::<TlsRequestMarker>().is_none();
        has_scheme("https") || (is_plain && has_scheme("http") && self.hosts.contains(origin.host()))
    }
}

/// The host and port that the browser has addressed, by the request's own account and by a proxy's. A foreign page
/// cannot forge the proxy's headers: a WebSocket has no custom headers, and its preflight request would lack them.
fn addressed_hosts(request: &Request) -> Vec<String> {
    let first = |name| comma_separated_header_items(request.headers(), name).next();
    let own = request.uri().authority().map(|authority| authority.as_str()).or(first(HOST));
    let forwarded = first(HeaderName::from_static("x-forwarded-host"));
    let with_port = forwarded.or(own).zip(first(HeaderName::from_static("x-forwarded-port")));
    own.into_iter()
        .chain(forwarded)
        .map(String::from)
        .chain(with_port.map(|(host, port)| format!("{host}:{port}")))
        .collect()
}

/// Refuses a request from a web page whose origin is not allowed. For an allowed origin, adds the CORS headers to the
/// response.
pub(super) async fn check_origin(State(allowed): State<AllowedOrigins>, request: Request, next: Next) -> Response {
    let origin = request.headers().get(ORIGIN).cloned();
    let mut response = match origin {
        None => next.run(request).await,
        Some(origin) if allowed.allows(&origin, &request) => respond_with_cors_headers(origin, request, next).await,
        Some(origin) => {
            let message = format!(
                "the origin {origin:?} is not allowed at {:?}: add it to http_origins on the server, or have the proxy \
                 pass on the Host header with its port",
                addressed_hosts(&request).pop().unwrap_or_default()
            );
            json_error_response(&RequestError::new(Code::Forbidden, message))
        }
    };
    response.headers_mut().append(VARY, HeaderValue::from_static("origin"));
    response
}

async fn respond_with_cors_headers(origin: HeaderValue, request: Request, next: Next) -> Response {
    let is_preflight =
        request.method() == Method::OPTIONS && request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD);
    let mut response = if is_preflight { preflight_response(request.headers()) } else { next.run(request).await };
    let headers = response.headers_mut();
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("retry-after, www-authenticate"));
    response
}

/// Lists the `known` request headers, and any others that a preflight request asks for, such as those of tracing.
pub(super) fn allowed_headers(known: &str, request: &HeaderMap) -> String {
    let asked = comma_separated_header_items(request, ACCESS_CONTROL_REQUEST_HEADERS);
    let others = asked.filter(|name| !known.split(", ").any(|known| known.eq_ignore_ascii_case(name)));
    [known].into_iter().chain(others).collect::<Vec<_>>().join(", ")
}

fn preflight_response(request: &HeaderMap) -> Response {
    let allowed = allowed_headers("authorization, content-type, skein-act-as", request);
    let headers = [
        (ACCESS_CONTROL_ALLOW_METHODS, "GET, POST"),
        (ACCESS_CONTROL_ALLOW_HEADERS, allowed.as_str()),
        (ACCESS_CONTROL_MAX_AGE, "7200"),
    ];
    (StatusCode::NO_CONTENT, headers).into_response()
}
