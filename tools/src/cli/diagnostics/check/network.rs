//! Checks of what a node needs to accept connections: file descriptors, ports and advertised addresses.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener};

use gateway::config::{Config, RoleName};

use super::{Finding, Verdict};
use crate::cli::diagnostics::local_node::LocalNode;
use crate::common::open_files::{connections_max, open_files_max};

/// Compares this process's hard limit on open files with `limits.connections`. A node raises its soft limit by itself.
pub(super) fn check_open_files(config: &Config) -> Finding {
    let (limit, possible) = (open_files_max(), connections_max() as u64);
    let wanted = if config.has_role(RoleName::Gateway) { config.limits.connections } else { 1 };
    let remedy = "raise it with `ulimit -Hn` or systemd's LimitNOFILE";
    let (verdict, detail) = match possible {
        0 => (Verdict::Failed, format!("the limit of {limit} is too low for a node; {remedy}")),
        _ if possible < wanted => (
            Verdict::Warning,
            format!("the limit of {limit} allows {possible} clients, but limits.connections is {wanted}; {remedy}"),
        ),
        _ => (Verdict::Ok, format!("the limit is {limit}")),
    };
    Finding::new("open files", verdict, detail)
}

/// Binds every address that the node listens on. All the sockets stay open at once, so that a port that is configured
/// twice is also detected.
pub(super) fn check_ports(node: &LocalNode) -> Vec<Finding> {
    let is_running = node.status.is_some() || node.is_directory_in_use();
    let (mut held, mut findings) = (Vec::new(), Vec::new());
    for (key, address) in listen_addresses(&node.config) {
        let (verdict, state) = match TcpListener::bind(address) {
            Ok(listener) => {
                held.push(listener);
                match is_running && address.port() != 0 {
                    true => (Verdict::Warning, "is free, although the node is running".into()),
                    false => (Verdict::Ok, "is free".into()),
                }
            }
            Err(error) => judge_bind_error(&error, is_running),
        };
        findings.push(Finding::new("ports", verdict, format!("{key} {address} {state}")));
    }
    findings
}

fn judge_bind_error(error: &io::Error, is_running: bool) -> (Verdict, String) {
    match error.kind() {
        ErrorKind::AddrInUse if is_running => (Verdict::Ok, "is in use, and the node is running".into()),
        ErrorKind::AddrInUse => {
            (Verdict::Failed, "is in use by another process, or by another address in this configuration".into())
        }
        // Binding the port needs `CAP_NET_BIND_SERVICE`. The node may have that capability although this command does
        // not, so skip the check.
        ErrorKind::PermissionDenied => {
            (Verdict::Skipped, "needs CAP_NET_BIND_SERVICE, which the packaged systemd unit gives the node".into())
        }
        _ => (Verdict::Failed, format!("cannot be used: {error}")),
    }
}

fn listen_addresses(config: &Config) -> Vec<(&'static str, SocketAddr)> {
    let addresses = [
        ("listen", config.has_role(RoleName::Gateway).then_some(config.listen)),
        ("http", Some(config.http)),
        ("admin_listen", config.admin_listen),
        ("metrics_listen", config.metrics_listen),
        ("core.listen", config.core.listen),
        ("cluster.listen", is_cluster_node(config).then_some(config.cluster.listen)),
    ];
    addresses.into_iter().filter_map(|(key, address)| Some((key, address?))).collect()
}

fn is_cluster_node(config: &Config) -> bool {
    let is_member = config.data_dir.join("cluster.toml").exists();
    config.has_role(RoleName::Core) && (is_member || !config.cluster.join.is_empty())
}

/// Warns if other processes would have no usable address for this gateway to give to clients.
pub(super) fn check_advertised_addresses(config: &Config) -> Vec<Finding> {
    let is_one_of_several = is_cluster_node(config) || !config.has_role(RoleName::Core) || config.core.listen.is_some();
    if !config.has_role(RoleName::Gateway) || !is_one_of_several || config.ipconf.weight == 0 {
        return Vec::new();
    }
    let mut findings = Vec::new();
    for (key, advertised, address) in
        [("ipconf.tcp", &config.ipconf.tcp, config.listen), ("ipconf.websocket", &config.ipconf.websocket, config.http)]
    {
        if advertised.is_empty() && address.ip().is_unspecified() {
            let detail =
                format!("{address} is a wildcard address, so other nodes leave it out of /v1/ipconf; set {key}");
            findings.push(Finding::new("ports", Verdict::Warning, detail));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_that_needs_a_privilege_is_skipped_and_not_failed() {
        let verdict = |kind: ErrorKind| judge_bind_error(&kind.into(), false).0;
        assert_eq!(verdict(ErrorKind::PermissionDenied), Verdict::Skipped);
        assert_eq!(verdict(ErrorKind::AddrNotAvailable), Verdict::Failed);
    }
}
