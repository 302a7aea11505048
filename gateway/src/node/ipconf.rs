//! Advertises this process's gateway in the responses to `GET /v1/ipconf`, and keeps the process's directory of all
//! gateways up to date.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;

use super::http_server::HttpServer;
use crate::backend::ipconf::{GrowthMeter, Health, Listing, fetch_listings_from_peers};
use crate::backend::local::LocalCore;
use crate::backend::remote::{RemoteCore, UpstreamCoreNode};
use crate::config::{Config, RoleName};
use crate::edge::session::Gateway;

/// Starts IPConf (the service that tells clients which gateway to use) in a process with the core role. `listen` is the
/// address of the client port.
pub(super) fn start_ipconf_on_core_node(
    config: &Config,
    listen: SocketAddr,
    http: &HttpServer,
    gateway: &Arc<Gateway>,
    core: &Arc<LocalCore>,
) {
    if config.has_role(RoleName::Gateway) {
        let sequencer = Arc::downgrade(&core.sequencer);
        let can_store = move || sequencer.upgrade().is_some_and(|it| !it.is_read_only() && it.waiting_for().is_none());
        register_own_gateway_listing(config, listen, http, gateway, can_store);
    }
    if !core.sequencer().nodes().is_empty() {
        http.spawn_until_closed(fetch_listings_from_peers(Arc::downgrade(core)));
    }
}

/// Starts IPConf (the service that tells clients which gateway to connect to) in a standalone gateway. `listen` is the
/// address of the client port.
pub(super) fn start_ipconf_on_gateway(
    config: &Config,
    listen: SocketAddr,
    http: &HttpServer,
    gateway: &Arc<Gateway>,
    cores: &Arc<RemoteCore<Gateway>>,
) {
    let cores = Arc::downgrade(cores);
    let followed = cores.clone();
    let can_store = move || followed.upgrade().is_some_and(|it| matches!(it.followed(), UpstreamCoreNode::Core(..)));
    register_own_gateway_listing(config, listen, http, gateway, can_store);
    http.spawn_until_closed(RemoteCore::run_gateway_listing_exchange_loop(cores, http.directory.clone()));
}

fn register_own_gateway_listing(
    config: &Config,
    listen: SocketAddr,
    http: &HttpServer,
    gateway: &Arc<Gateway>,
    can_store: impl Fn() -> bool + Send + Sync + 'static,
) {
    let (section, zone, gateway) = (config.ipconf.clone(), config.cluster.zone.clone(), Arc::downgrade(gateway));
    let (http_addr, scheme) = (http.addr, if config.tls.https { "wss" } else { "ws" });
    let readiness = http.readiness.clone();
    let growth = Mutex::new(GrowthMeter::default());
    http.directory.set_own_listing_source(move |requested_host| {
        let gateway = gateway.upgrade()?;
        let connections = gateway.connections() as u64;
        let growth = growth.lock().measure(connections, Instant::now());
        let websocket = reachable_address(http_addr, requested_host).map(|it| format!("{scheme}://{it}/v1/ws"));
        Some(Listing {
            id: gateway.id(),
            tcp: configured_or_derived_address(&section.tcp, reachable_address(listen, requested_host)),
            websocket: configured_or_derived_address(&section.websocket, websocket),
            zone: zone.clone(),
            networks: section.networks.clone(),
            weight: section.weight,
            connections,
            growth,
            health: match readiness.is_draining() {
                true => Health::Draining,
                false => gateway.health_for_gateway_selection(can_store() && readiness.ailment().is_none()),
            },
        })
    });
}

fn configured_or_derived_address(configured: &str, derived: Option<String>) -> String {
    if configured.is_empty() { derived.unwrap_or_default() } else { configured.to_owned() }
}

/// The `host:port` at which clients can reach a listener. If it listens on a wildcard address, the host from the
/// client's request is used.
fn reachable_address(listener: SocketAddr, requested_host: Option<&str>) -> Option<String> {
    if listener.ip().is_unspecified() {
        requested_host.map(|host| format!("{host}:{}", listener.port()))
    } else {
        Some(listener.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_address_is_advertised_only_with_the_host_that_the_client_asked() {
        let advertised = |listener: &str, host| reachable_address(listener.parse().unwrap(), host);
        assert_eq!(advertised("192.0.2.1:7400", Some("example.org")).unwrap(), "192.0.2.1:7400");
        assert_eq!(advertised("0.0.0.0:7400", Some("example.org")).unwrap(), "example.org:7400");
        assert_eq!(advertised("[::]:7400", Some("[2001:db8::1]")).unwrap(), "[2001:db8::1]:7400");
        assert_eq!(advertised("0.0.0.0:7400", None), None);
    }
}
