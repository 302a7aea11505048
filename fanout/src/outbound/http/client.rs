//! A bounded HTTPS client for calling external servers.
//!
//! Invariants: a request's duration, the number of concurrent requests and the bytes read of a response are bounded,
//! whatever the server does. Redirects are not followed, because they would carry secrets to an unconfigured
//! destination.

use std::error::Error as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use logstore::id::TimeMs;
use reqwest::{Client, ClientBuilder, Request, Response};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use rustls_platform_verifier::BuilderVerifierExt;
use sequencer::Clock;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::outcome::Pushed;
use super::public_address::PublicAddressResolver;
use super::response::{HttpResponse, retry_after};
use crate::Limits;

/// Retry delay after a request got no response. A server restart or a lost network route typically lasts seconds.
const NO_RESPONSE_RETRY_AFTER: Duration = Duration::from_secs(10);
/// Keepalive interval for an idle connection, so that a connection dropped by the network delays at most one
/// notification.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// The HTTP version to use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Http {
    /// Use whichever HTTP version the server prefers.
    Any,
    /// HTTP/2 only.
    Two,
}

/// Limits on the outbound HTTP client's requests and on their responses.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Maximum number of requests in flight. Further requests wait.
    pub requests: usize,
    /// Request timeout, including the time spent waiting for the concurrency limit.
    pub within: Duration,
    /// Maximum size of a request body.
    pub request_bytes: usize,
    /// The maximum number of bytes that are read from a response body.
    pub answer_bytes: usize,
}

impl From<&Limits> for Bounds {
    fn from(limits: &Limits) -> Bounds {
        let size = |value: u64| usize::try_from(value).unwrap_or(usize::MAX);
        Bounds {
            requests: size(limits.push_requests).min(Semaphore::MAX_PERMITS),
            within: Duration::from_secs(limits.push_seconds),
            request_bytes: size(limits.push_request_bytes),
            answer_bytes: size(limits.push_answer_bytes),
        }
    }
}

/// An HTTP client for one server.
pub struct Caller {
    /// The name that identifies this HTTP client in logs and metrics.
    name: Arc<str>,
    client: Client,
    clock: Arc<dyn Clock>,
    bounds: Bounds,
    turns: Semaphore,
    /// Whether the last request got no response. The failure is logged once, not for every notification.
    is_silent: AtomicBool,
}

impl Caller {
    /// Creates a client that trusts the certificates in the PEM file `roots`, or the system's root certificates if the
    /// path is empty.
    pub fn open(name: &str, roots: &Path, http: Http, bounds: Bounds, clock: Arc<dyn Clock>) -> Result<Caller, String> {
        let client = client_builder(roots, http, bounds.within)?.build().map_err(describe_error)?;
        Ok(Caller::from_client(name, client, bounds, clock))
    }

    /// Like `open`, for user-supplied URLs. It connects only to public addresses.
    pub fn open_to_public(name: &str, roots: &Path, bounds: Bounds, clock: Arc<dyn Clock>) -> Result<Caller, String> {
        let client = client_builder(roots, Http::Any, bounds.within)?
            .dns_resolver(PublicAddressResolver)
            .build()
            .map_err(describe_error)?;
        Ok(Caller::from_client(name, client, bounds, clock))
    }

    /// Creates a client for another server. It shares the underlying HTTP client but has a separate concurrency limit,
    /// so that a slow server does not delay requests to other servers.
    pub fn another(&self, name: &str) -> Caller {
        Caller::from_client(name, self.client.clone(), self.bounds, self.clock.clone())
    }

    fn from_client(name: &str, client: Client, bounds: Bounds, clock: Arc<dyn Clock>) -> Caller {
        let turns = Semaphore::new(bounds.requests);
        Caller { name: name.into(), client, clock, bounds, turns, is_silent: AtomicBool::new(false) }
    }

    /// Returns the current time, for use in tokens and signatures.
    pub(crate) fn now(&self) -> TimeMs {
        self.clock.now()
    }

    /// Sends a request. If there is no response, the error gives the retry delay.
    pub(in crate::outbound) async fn ask(&self, request: Request) -> Result<HttpResponse, Pushed> {
        let bytes = request.body().and_then(|body| body.as_bytes()).map_or(0, <[u8]>::len);
        if bytes > self.bounds.request_bytes {
            let reason =
                format!("the request is {bytes} bytes, more than push_request_bytes ({})", self.bounds.request_bytes);
            return Err(Pushed::Refused { reason });
        }
        let until = Instant::now() + self.bounds.within;
        let Ok(asked) = timeout_at(until, self.start_request(request)).await else {
            return Err(self.record_no_response("the request timed out"));
        };
        // Keep the permit (`_turn`) until the response has been read, so that the request counts against the
        // concurrency limit until then.
        let (_turn, response) = asked.map_err(|why| self.record_no_response(&why))?;
        Ok(self.read_response(response, until).await)
    }

    /// Fetches the body at a URL.
    pub(crate) async fn get(&self, url: reqwest::Url) -> Result<Vec<u8>, String> {
        match self.ask(Request::new(reqwest::Method::GET, url)).await {
            Ok(answer) if answer.status.is_success() => Ok(answer.body),
            Ok(answer) => Err(format!("the server responded with status {}", answer.status.as_u16())),
            Err(_) => Err("no response".into()),
        }
    }

    async fn start_request(&self, request: Request) -> Result<(tokio::sync::SemaphorePermit<'_>, Response), String> {
        let turn = self.turns.acquire().await.map_err(|closed| closed.to_string())?;
        let response = self.client.execute(request).await.map_err(describe_error)?;
        Ok((turn, response))
    }

    /// Reads a response. A body that is too long, too slow or cut off is truncated, and the caller then relies on the
    /// status code.
    async fn read_response(&self, mut response: Response, until: Instant) -> HttpResponse {
        let now: SystemTime = UNIX_EPOCH + Duration::from_millis(self.now().0);
        let (status, after) = (response.status(), retry_after(response.headers(), now));
        let mut body = Vec::new();
        while let Ok(Ok(Some(piece))) = timeout_at(until, response.chunk()).await {
            if body.len() + piece.len() > self.bounds.answer_bytes {
                break;
            }
            body.extend_from_slice(&piece);
        }
        let answer = HttpResponse { status, after, body };
        self.record_response(&answer);
        answer
    }

    fn record_response(&self, answer: &HttpResponse) {
        let class = format!("{}xx", answer.status.as_u16() / 100);
        metrics::counter!("skein_push_answers_total", "provider" => self.name.to_string(), "status" => class)
            .increment(1);
        if !answer.status.is_success() {
            tracing::debug!(provider = %self.name, status = answer.status.as_u16(), "answers");
        }
        if self.is_silent.swap(false, Ordering::Relaxed) {
            tracing::info!(provider = %self.name, "the endpoint is responding again");
        }
    }

    fn record_no_response(&self, why: &str) -> Pushed {
        metrics::counter!("skein_push_answers_total", "provider" => self.name.to_string(), "status" => "none")
            .increment(1);
        if self.is_silent.swap(true, Ordering::Relaxed) {
            tracing::debug!(provider = %self.name, why, "the endpoint is still not responding");
        } else {
            tracing::warn!(provider = %self.name, why, "the endpoint is not responding; will retry");
        }
        Pushed::Later { after: NO_RESPONSE_RETRY_AFTER }
    }
}

pub(super) fn client_builder(roots: &Path, http: Http, within: Duration) -> Result<ClientBuilder, String> {
    let provider = Arc::new(sequencer::crypto_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    let builder = match roots.as_os_str().is_empty() {
        true => builder
            .with_platform_verifier()
            .map_err(|error| format!("cannot load the system's trusted certificates: {error}"))?,
        false => builder.with_root_certificates(read_root_certificates(roots)?),
    };
    let mut tls = builder.with_no_client_auth();
    tls.alpn_protocols = match http {
        Http::Any => vec![b"h2".to_vec(), b"http/1.1".to_vec()],
        Http::Two => vec![b"h2".to_vec()],
    };
    let client = Client::builder()
        .tls_backend_preconfigured(tls)
        .redirect(reqwest::redirect::Policy::none())
        // Ignore proxy environment variables, so that only the configuration determines where requests go.
        .no_proxy()
        .user_agent(concat!("skein/", env!("CARGO_PKG_VERSION")))
        .connect_timeout(within)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .http2_keep_alive_timeout(within);
    Ok(if http == Http::Two { client.http2_prior_knowledge() } else { client })
}

fn read_root_certificates(file: &Path) -> Result<RootCertStore, String> {
    let say = |error: &dyn std::fmt::Display| format!("cannot read certificates from {}: {error}", file.display());
    let mut roots = RootCertStore::empty();
    let pem = skein_input::pem::read_file(file).map_err(|error| say(&error))?;
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        roots.add(certificate.map_err(|error| say(&error))?).map_err(|error| say(&error))?;
    }
    if roots.is_empty() { Err(format!("{} contains no certificate", file.display())) } else { Ok(roots) }
}

/// Formats an error with its causes. Omits the URL, which may contain a secret.
pub(super) fn describe_error(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut words = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        words = format!("{words}: {cause}");
        source = cause.source();
    }
    words
}

#[cfg(test)]
mod tests;
