//! Starts and stops a process's HTTP port.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::certificates::Certificates;
use super::error::StartError;
use super::port::BoundPort;
use crate::backend::ipconf::GatewayDirectory;
use crate::config::Config;
use crate::edge::http::{
    self, AllowedOrigins, ApiState, HttpState, IpConfState, MediaTransferState, Readiness, StatusPage, StatusQuery,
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
    stop: CancellationToken,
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
        let admin_port = config.admin_listen.map(|addr| BoundPort::bind(addr, "admin_listen")).transpose()?;
        let (addr, admin_addr) = (port.addr, admin_port.as_ref().map(|port| port.addr));
        let (listener, admin_listener) = (port.listen()?, admin_port.map(BoundPort::listen).transpose()?);
        let tls = certificates.client_port_tls().filter(|_| config.tls.https);
        let (readiness, stop, metrics) =
            (Arc::new(Readiness::starting()), CancellationToken::new(), http::metrics::install_recorder());
        let (calls, transfers) = (Arc::<ApiState>::default(), Arc::<MediaTransferState>::default());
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
        let admin = admin_listener.map(|listener| http::serve_admin(listener, pages.clone(), stop.clone()));
        let public = http::serve(listener, tls, pages, stop.clone());
        let serving = tokio::spawn(async move {
            tokio::join!(public, OptionFuture::from(admin));
        });
        let watching = tokio::spawn(http::log_while_unready(readiness.clone()));
        Ok(HttpServer {
            addr,
            admin_addr,
            readiness,
            calls,
            directory,
            transfers,
            stop,
            serving,
            watching,
            upkeep: tokio::spawn(http::metrics::run_histogram_upkeep(metrics)),
        })
    }

    /// Runs a background task until the HTTP port is closed.
    pub(super) fn spawn_until_closed(&self, task: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(task));
    }

    pub(super) async fn close(mut self) {
        self.stop.cancel();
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
