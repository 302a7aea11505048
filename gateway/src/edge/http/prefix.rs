//! Serves the HTTP port under `http_path_prefix` too, by doing what a proxy that strips the prefix would do.

use axum::extract::Request;
use axum::http::{HeaderValue, Uri};
use axum::response::Redirect;

/// The header in which a proxy names the prefix that it has stripped.
pub(super) const FORWARDED_PREFIX: &str = "x-forwarded-prefix";

/// Removes `prefix` from the request's path. The bare prefix gets a redirect instead, because the page's links are
/// relative to the last slash.
pub(super) fn strip_or_redirect(prefix: &str, request: &mut Request) -> Option<Redirect> {
    let rest = request.uri().path_and_query()?.as_str().strip_prefix(prefix).filter(|_| !prefix.is_empty())?;
    if rest.is_empty() || rest.starts_with('?') {
        return Some(Redirect::temporary(&format!("{prefix}/")));
    }
    if rest.starts_with('/') {
        let mut parts = request.uri().clone().into_parts();
        parts.path_and_query = Some(rest.parse().ok()?);
        *request.uri_mut() = Uri::from_parts(parts).ok()?;
        request.headers_mut().insert(FORWARDED_PREFIX, HeaderValue::from_str(prefix).ok()?);
    }
    None
}
