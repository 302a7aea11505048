//! The local node or gateway that a configuration describes: its data directory and, if it is running, its HTTP pages.
//!
//! Invariant: requests go only to this machine, and the admin token is sent only to a process whose `/status` matches
//! the configuration.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::time::Duration;

use anyhow::{Context, bail};
use gateway::auth::AdminKey;
use gateway::config::{Config, RoleName};
use gateway::data_dir::{DataDirError, HeldDataDir, Identity};
use logstore::id::TimeMs;
use reqwest::{Client, RequestBuilder};
use serde_json::Value;

use crate::common::time::now_ms;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a page fetched from the local process. Even the metrics page of a node with 4,096 shards is far
/// smaller.
const PAGE_BYTES_MAX: usize = 64 << 20;

/// What is known about the local server process that a given configuration belongs to.
pub(super) struct LocalNode {
    pub(super) config: Config,
    /// The state of the data directory. `None` for a standalone gateway, which has none.
    pub(super) directory: Option<Result<Identity, DataDirError>>,
    /// The body of `/status`, if the process is running and answers.
    pub(super) status: Option<Value>,
    /// The reply to `admin.look_at_cluster`, or why there is none.
    pub(super) cluster: Result<Value, String>,
    http: Client,
}

impl LocalNode {
    pub(super) async fn inspect_local_node(config: Config) -> anyhow::Result<LocalNode> {
        // Skip certificate verification: the certificate is for the node's public name, but these requests go to a
        // local address.
        let http = Client::builder().tls_danger_accept_invalid_certs(true).redirect(reqwest::redirect::Policy::none());
        let http = http.no_proxy().timeout(REQUEST_TIMEOUT).build()?;
        let read_identity = || HeldDataDir::hold(&config.data_dir).map(|held| held.identity().clone());
        let directory = config.has_role(RoleName::Core).then(read_identity);
        let cluster = Err("the node is not running, or does not answer".to_owned());
        let mut node = LocalNode { config, directory, status: None, cluster, http };
        if (node.directory.is_none() || node.is_directory_in_use()) && is_in_use_here(node.monitoring_address()) {
            node.status = node.fetch_status().await;
        }
        if node.status.is_some() {
            node.cluster = node.fetch_cluster().await.map_err(|error| format!("{error:#}"));
        }
        Ok(node)
    }

    /// Whether a process holds the data directory.
    pub(super) fn is_directory_in_use(&self) -> bool {
        matches!(self.directory, Some(Err(DataDirError::InUse { .. })))
    }

    /// Returns the body of one of the running process's pages, whatever its HTTP status.
    pub(super) async fn page(&self, path: &str) -> anyhow::Result<Vec<u8>> {
        read_body(self.http.get(self.url(path))).await
    }

    async fn fetch_status(&self) -> Option<Value> {
        let status: Value = serde_json::from_slice(&self.page("/status").await.ok()?).ok()?;
        let has_same_roles = status["roles"] == serde_json::to_value(&self.config.roles).ok()?;
        has_same_roles.then_some(status)
    }

    async fn fetch_cluster(&self) -> anyhow::Result<Value> {
        let key = AdminKey::load(&self.config.admin_key_file()).ok().context("the admin key cannot be read here")?;
        let request = self.http.post(self.url("/v1/admin.look_at_cluster")).bearer_auth(key.token(TimeMs(now_ms())));
        let reply: Value = serde_json::from_slice(&read_body(request).await?)?;
        match reply["error"]["message"].as_str() {
            Some(refusal) => bail!("{refusal}"),
            None => Ok(reply),
        }
    }

    fn monitoring_address(&self) -> SocketAddr {
        self.config.admin_listen.unwrap_or(self.config.http)
    }

    fn url(&self, path: &str) -> String {
        let scheme = if self.config.admin_listen.is_some() { "http" } else { self.config.http_scheme() };
        let mut address = self.monitoring_address();
        if address.ip().is_unspecified() {
            address.set_ip(if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
        }
        format!("{scheme}://{address}{path}")
    }
}

/// Whether a process on this machine listens on `address`, tested by trying to bind it. A permission error (for a low
/// port) also counts as in use, because it too occurs only for an address of this machine.
fn is_in_use_here(address: SocketAddr) -> bool {
    TcpListener::bind(address)
        .is_err_and(|error| matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::PermissionDenied))
}

async fn read_body(request: RequestBuilder) -> anyhow::Result<Vec<u8>> {
    let (mut response, mut body) = (request.send().await?, Vec::new());
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > PAGE_BYTES_MAX {
            bail!("the response is larger than {PAGE_BYTES_MAX} bytes");
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}
