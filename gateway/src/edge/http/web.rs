//! The static files of the web client, at `/` and `/NAME`, and of the admin page, at `/admin` and `/admin/NAME`.
//!
//! Invariants:
//!
//! - Every response carries the Content-Security-Policy. A page runs only this origin's scripts, and connects only to
//!   this origin and to the media store.
//! - File names do not change between releases, so a browser must revalidate a cached file by its entity tag.
//! - A text is compressed once, when a client first accepts gzip for it. The compressed form has its own entity tag.

use std::io::Read;
use std::sync::Arc;

use axum::Router;
use axum::http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, VARY,
    X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::GzEncoder;
use tokio::sync::OnceCell;
use xxhash_rust::xxh3::xxh3_128;

use super::conditional::{ConditionalResponse, evaluate_request};
use crate::config::{Config, RoleName, WebFile};
use crate::media;

/// The prefix that marks an embedded web file as part of the admin page.
const ADMIN_PREFIX: &str = "admin/";
/// The admin page's Content Security Policy. It requires Trusted Types but allows no Trusted Types policy, so the
/// browser refuses to parse any string as HTML.
const ADMIN_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

/// Builds a route for each file of the web client. There are no routes if this process does not serve the web client.
pub(crate) fn web_client_routes(config: &Config) -> Router {
    if !config.serves_web_client() {
        return Router::new();
    }
    let policy = content_security_policy(media::configured_origin(&config.media).as_deref());
    let files = config.web_files.iter().filter(|file| !file.name.starts_with(ADMIN_PREFIX));
    file_routes(files, &policy)
}

/// Builds a route for each file of the admin page. The page needs the HTTP API, which only the gateway role serves.
pub(crate) fn admin_page_routes(config: &Config) -> Router {
    if !config.has_role(RoleName::Gateway) {
        return Router::new();
    }
    file_routes(config.web_files.iter().filter(|file| file.name.starts_with(ADMIN_PREFIX)), ADMIN_POLICY)
}

fn file_routes<'a>(files: impl Iterator<Item = &'a WebFile>, policy: &str) -> Router {
    let mut routes = Router::new();
    for file in files {
        let handler_of = |content: Bytes| {
            let served = ServedFile::new(file.content_type, content, policy);
            move |method: Method, headers: HeaderMap| async move { served.respond(&method, &headers).await }
        };
        let handler = handler_of(file.content.into());
        if file.name == "index.html" {
            routes = routes.route("/", get(handler.clone()));
        } else if file.name == "admin/index.html" {
            // Links are relative, so that they work under any path prefix. Without the slash they start one level up.
            let from_parent = String::from_utf8_lossy(file.content).replace("=\"./", "=\"./admin/");
            routes = routes.route("/admin", get(handler_of(from_parent.into())));
            routes = routes.route("/admin/", get(handler.clone()));
        }
        routes = routes.route(&format!("/{}", file.name), get(handler));
    }
    routes
}

/// A file with the header values that are computed for it at startup.
#[derive(Clone)]
struct ServedFile {
    content_type: &'static str,
    content: Bytes,
    gzipped: Arc<OnceCell<Option<Bytes>>>,
    hash: u128,
    policy: String,
}

impl ServedFile {
    fn new(content_type: &'static str, content: Bytes, policy: &str) -> ServedFile {
        ServedFile {
            content_type,
            gzipped: Arc::default(),
            hash: xxh3_128(&content),
            content,
            policy: policy.to_owned(),
        }
    }

    async fn respond(&self, method: &Method, request: &HeaderMap) -> Response {
        let is_compressible = self.content_type.starts_with("text/");
        let gzipped = if is_compressible && accepts_gzip(request) { self.gzipped().await } else { None };
        let encoding = gzipped.is_some().then_some([(CONTENT_ENCODING, "gzip")]);
        let etag = format!("\"{:032x}{}\"", self.hash, if gzipped.is_some() { "-gzip" } else { "" });
        let content = gzipped.unwrap_or_else(|| self.content.clone());
        let headers = [
            (CONTENT_SECURITY_POLICY, self.policy.as_str()),
            (X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (CACHE_CONTROL, "no-cache"),
            (ETAG, etag.as_str()),
            (VARY, "accept-encoding"),
        ];
        match evaluate_request(method, request, &etag, content.len() as u64) {
            ConditionalResponse::NotModified => (StatusCode::NOT_MODIFIED, headers).into_response(),
            ConditionalResponse::PreconditionFailed => (StatusCode::PRECONDITION_FAILED, headers).into_response(),
            // The web client's files are small, so ignore the `Range` header and send the whole file, as RFC 9110
            // allows.
            ConditionalResponse::All | ConditionalResponse::Part(_) | ConditionalResponse::Unsatisfiable => {
                (headers, [(CONTENT_TYPE, self.content_type)], encoding, content).into_response()
            }
        }
    }

    /// Returns `None` if the compression failed, so that the file is served as it is.
    async fn gzipped(&self) -> Option<Bytes> {
        let content = self.content.clone();
        let compress = move || {
            let mut gzipped = Vec::new();
            GzEncoder::new(&content[..], Compression::default()).read_to_end(&mut gzipped).ok()?;
            Some(Bytes::from(gzipped))
        };
        self.gzipped
            .get_or_init(|| async move { tokio::task::spawn_blocking(compress).await.ok().flatten() })
            .await
            .clone()
    }
}

/// Whether `Accept-Encoding` names gzip with a weight above zero.
fn accepts_gzip(request: &HeaderMap) -> bool {
    let lines = request.get_all(ACCEPT_ENCODING).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).any(|entry| {
        let (coding, weight) = entry.split_once(';').unwrap_or((entry, "q=1"));
        let weight = weight.split_once('=').and_then(|(_, number)| number.trim().parse::<f32>().ok());
        coding.trim().eq_ignore_ascii_case("gzip") && weight.is_some_and(|weight| weight > 0.0)
    })
}

/// Builds the web client's Content-Security-Policy. The client fetches media with scripts and displays it from `blob:`
/// URLs, so only `connect-src` names the media store.
fn content_security_policy(media_origin: Option<&str>) -> String {
    let media_source = media_origin.map(|origin| format!(" {origin}")).unwrap_or_default();
    format!(
        "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; style-src 'self'; img-src 'self' blob:; \
         media-src 'self' blob:; connect-src 'self'{media_source}; worker-src 'self'; manifest-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    )
}
