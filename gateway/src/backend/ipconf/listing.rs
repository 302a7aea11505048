//! What a gateway reports about itself: its advertised addresses, its location, its health and its load.

use std::time::{Duration, Instant};

use fanout::tail::GatewayId;

use crate::backend::link::proto;
use crate::config::{IpConfConfig, Network};

/// A gateway's report about itself, from which the list of gateways for clients is built.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Listing {
    pub(crate) id: GatewayId,
    /// The advertised `host:port` of the client port. Empty if there is none.
    pub(crate) tcp: String,
    /// The advertised URL of the WebSocket. Empty if there is none.
    pub(crate) websocket: String,
    pub(crate) zone: String,
    /// The networks whose clients should prefer this gateway.
    pub(crate) networks: Vec<Network>,
    /// The gateway's capacity, relative to that of the other gateways.
    pub(crate) weight: u32,
    pub(crate) connections: u64,
    /// How fast the gateway's number of connections has recently grown, in connections per second.
    pub(crate) growth: u64,
    pub(crate) health: Health,
}

/// Whether a gateway should get new clients. The numbers are those of `Listing.health` in `core.proto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    Healthy = 1,
    /// The gateway is overloaded or full, or cannot store messages. It is listed last.
    Degraded = 2,
    /// The gateway accepts no new clients, and is not listed.
    Draining = 3,
}

impl Listing {
    /// Whether clients may be sent to this gateway.
    pub(super) fn accepts_new_clients(&self) -> bool {
        self.health != Health::Draining && self.weight > 0 && !(self.tcp.is_empty() && self.websocket.is_empty())
    }

    /// Converts the listing to its protobuf message. `age` is the time since the gateway created the listing.
    pub(super) fn encode(&self, age: Duration) -> proto::Listing {
        proto::Listing {
            id: self.id.0,
            tcp: self.tcp.clone(),
            websocket: self.websocket.clone(),
            zone: self.zone.clone(),
            networks: self.networks.iter().map(Network::to_string).collect(),
            weight: self.weight,
            connections: self.connections,
            growth: self.growth,
            health: self.health as u32,
            age_ms: age.as_millis() as u64,
        }
    }

    /// Converts a message to a listing. Returns `None` if a field is invalid or too large.
    pub(super) fn decode(message: proto::Listing) -> Option<Listing> {
        let proto::Listing { id, tcp, websocket, zone, networks, weight, connections, growth, health, .. } = message;
        let is_too_long = [&tcp, &websocket, &zone].iter().any(|text| text.len() > IpConfConfig::ADDRESS_BYTES_MAX);
        if is_too_long || networks.len() > IpConfConfig::NETWORKS_MAX {
            return None;
        }
        let networks = networks.iter().map(|network| network.parse().ok()).collect::<Option<_>>()?;
        let health = [Health::Healthy, Health::Degraded].into_iter().find(|known| *known as u32 == health);
        let health = health.unwrap_or(Health::Draining);
        Some(Listing { id: GatewayId(id), tcp, websocket, zone, networks, weight, connections, growth, health })
    }
}

/// Measures how fast a gateway gains connections.
#[derive(Default)]
pub(crate) struct GrowthMeter {
    /// The time and the number of connections at the start of the current period.
    start: Option<(Instant, u64)>,
    per_second: u64,
}

impl GrowthMeter {
    /// The minimum period over which growth is measured. A shorter period would make a few new connections look like
    /// fast growth.
    const PERIOD_MIN: Duration = Duration::from_millis(500);

    /// Returns the connections gained per second in the last complete period, or 0 if their number fell.
    pub(crate) fn measure(&mut self, connections: u64, now: Instant) -> u64 {
        let (began, before) = *self.start.get_or_insert((now, connections));
        let period = now.saturating_duration_since(began);
        if period >= GrowthMeter::PERIOD_MIN {
            self.per_second = (connections.saturating_sub(before) as f64 / period.as_secs_f64()) as u64;
            self.start = Some((now, connections));
        }
        self.per_second
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_is_measured_over_complete_periods() {
        let (mut meter, start) = (GrowthMeter::default(), Instant::now());
        let samples = [(0, 100), (1, 110), (2000, 300), (2001, 0), (3000, 50)];
        let growth = samples.map(|(ms, connections)| meter.measure(connections, start + Duration::from_millis(ms)));
        assert_eq!(growth, [0, 0, 100, 100, 0]);
    }
}
