//! Reports the gateway's own health, which `GET /v1/ipconf` uses to rank the gateways.

use super::gateway::Gateway;
use crate::backend::ipconf::Health;

impl Gateway {
    /// Returns the gateway's health, which determines whether it should get new clients. `can_store` tells whether its
    /// core node can store messages.
    pub(crate) fn health_for_gateway_selection(&self, can_store: bool) -> Health {
        let is_full = self.connections() as u64 >= self.limits().connections;
        if self.is_stopping() || self.is_drained() {
            Health::Draining
        } else if is_full || self.limiter().overload.is_shedding() || !can_store {
            Health::Degraded
        } else {
            Health::Healthy
        }
    }
}
