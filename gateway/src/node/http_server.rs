//! Starts and stops a process's HTTP port.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use skein_protocol::limits::HTTP_CONNECTIONS_MAX;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use super::certificates::Certificates;
use super::error::StartError;
use super::port::BoundPort;
use crate::backend::ipconf::GatewayDirectory;
use crate::config::{Config, HttpLimits, MemoryPlan};
use crate::edge::descriptors::descriptors_for_clients;
use crate::edge::http::{
    self, AllowedOrigins, ApiState, HttpState, IpConfState, ListenerOptions, MediaTransferState, Readiness, Shutdown,
    StatusPage, StatusQuery,
};

/// The HTTP port. It starts early, so that a node replaying its journal can be distinguished from a dead one.
pub(super) struct HttpServer {
    pub(super) addr: SocketAddr,
    /// The address of the admin listener, if there is one.
    pub(super) admin_addr: Option<SocketAddr>,
    pub(super) readiness: Arc<Readiness>,
    pub(super) calls: Arc<ApiState>,
    pub(super) directory: Arc<GatewayDirectory>,
    pub(super) transfers: Arc<MediaTransferState>,
    /// The address of the metrics listener, if there is one.
    pub(super) metrics_addr: Option<SocketAddr>,
    /// The limits in force, none of which is 0.
    pub(super) limits: HttpLimits,
    drain_delay: Duration,
    drain_timeout: Duration,
    shutdown: Shutdown,
    serving: JoinHandle<()>,
    upkeep: JoinHandle<()>,
    /// The task that logs what the process is waiting for while it is not ready.
    watching: JoinHandle<()>,
}

impl HttpServer {
    /// Starts the HTTP port. `/healthz` succeeds immediately, and `/readyz` returns 503 until the shards are open.
    pub(super) fn open(
        config: &Config,
        certificates: &Certificates,
        status: Arc<dyn Fn(StatusQuery) -> StatusPage + Send + Sync>,
    ) -> Result<HttpServer, StartError> {
        let port = BoundPort::bind(config.http, "http")?;
        let (addr, listener) = (port.addr, port.listen()?);
        let (admin_addr, admin_listener) = listen_if_set(config.admin_listen, "admin_listen")?.unzip();
        let (metrics_addr, metrics_listener) = listen_if_set(config.metrics_listen, "metrics_listen")?.unzip();
        let (readiness, shutdown, metrics) =
            (Arc::new(Readiness::starting()), Shutdown::default(), http::metrics::install_recorder());
        let limits = fit_limits(config);
        let (calls, transfers) =
            (Arc::new(ApiState::new(&limits)), Arc::new(MediaTransferState::new(limits.transfers)));
        let directory = Arc::<GatewayDirectory>::default();
        let trusted_proxies = config.abuse.forwarded_for_from.as_slice().into();
        let pages = HttpState {
            readiness: readiness.clone(),
            metrics: metrics.clone(),
            status,
            calls: calls.clone(),
            ipconf: IpConfState { directory: directory.clone(), trusted_proxies },
            transfers: transfers.clone(),
            origins: AllowedOrigins::from_config(config),
            has_admin_listener: admin_addr.is_some(),
            web_client: http::web_client_routes(config),
            admin_page: http::admin_page_routes(config),
        };
        let plain = |limits| ListenerOptions { limits, shutdown: shutdown.clone(), ..ListenerOptions::default() };
        let admin = admin_listener.map(|listener| http::serve_admin(listener, plain(limits), pages.clone()));
        let few = plain(HttpLimits { connections: HTTP_CONNECTIONS_MAX as u32, ..limits });
        let monitoring = metrics_listener.map(|listener| http::serve_metrics(listener, few, pages.clone()));
        let public = http::serve(listener, public_options(config, certificates, plain(limits)), pages);
        let serving = tokio::spawn(async move {
            tokio::join!(public, OptionFuture::from(admin), OptionFuture::from(monitoring));
        });
        let watching = tokio::spawn(http::log_while_unready(readiness.clone()));
        Ok(HttpServer {
            addr,
            admin_addr,
            readiness,
            calls,
            directory,
            transfers,
            metrics_addr,
            limits,
            drain_delay: config.drain_delay.0,
            drain_timeout: config.drain_timeout.0,
            shutdown,
            serving,
            watching,
            upkeep: tokio::spawn(http::metrics::run_histogram_upkeep(metrics)),
        })
    }

    /// Runs a background task until the HTTP port is closed.
    pub(super) fn spawn_until_closed(&self, task: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.shutdown.stop.clone().run_until_cancelled_owned(task));
    }

    /// Stops being ready, serves on for `drain_delay`, and then finishes the requests in progress. `drain_clients` is
    /// given the time that is left. It runs after the API's requests, because a draining gateway would refuse them.
    pub(super) async fn drain<F: Future>(&self, drain_clients: impl FnOnce(Duration) -> F) {
        self.readiness.drain();
        self.shutdown.leaving.cancel();
        if !self.drain_delay.is_zero() {
            tokio::time::sleep(self.drain_delay).await;
        }
        let deadline = Instant::now() + self.drain_timeout;
        // A stalled request must leave some time for the clients.
        let _ = timeout_at(deadline - self.drain_timeout / 5, self.calls.finish()).await;
        drain_clients(deadline.saturating_duration_since(Instant::now())).await;
        self.shutdown.exchanges.close();
        let _ = timeout_at(deadline, self.shutdown.exchanges.wait()).await;
    }

    pub(super) async fn close(mut self) {
        self.shutdown.stop.cancel();
        // Wait at most a second, so that a metrics scraper that reads slowly cannot delay shutdown.
        if tokio::time::timeout(Duration::from_secs(1), &mut self.serving).await.is_err() {
            // Abort the server task, so that the port is free when this function returns.
            self.serving.abort();
            let _ = (&mut self.serving).await;
        }
    }
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        self.serving.abort();
        self.upkeep.abort();
        self.watching.abort();
    }
}

fn listen_if_set(addr: Option<SocketAddr>, key: &'static str) -> Result<Option<(SocketAddr, TcpListener)>, StartError> {
    let Some(addr) = addr else { return Ok(None) };
    let port = BoundPort::bind(addr, key)?;
    Ok(Some((port.addr, port.listen()?)))
}

fn fit_limits(config: &Config) -> HttpLimits {
    let limits = config.http_limits.fitted_to(MemoryPlan::of(config).budget(), descriptors_for_clients());
    let HttpLimits { connections, requests, transfers, body_bytes, .. } = limits;
    tracing::info!(connections, requests, transfers, %body_bytes, "HTTP limits");
    limits
}

/// Adds the settings that apply only to the `http` address.
fn public_options(config: &Config, certificates: &Certificates, plain: ListenerOptions) -> ListenerOptions {
    let tls = certificates.client_port_tls().filter(|_| config.tls.https);
    ListenerOptions {
        tls: tls.map(|tls| if config.tls.https_allows_tls12 { crate::edge::tls::with_tls12(&tls) } else { tls }),
        proxy_protocol_from: config.abuse.http_proxy_protocol_from.clone(),
        path_prefix: config.http_path_prefix.trim_end_matches('/').to_owned(),
        ..plain
    }
}
