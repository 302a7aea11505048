//! The memory for the bodies of API requests and replies (`http_limits.body_bytes`).
//!
//! Invariants:
//!
//! - A small body is never refused: it is part of its connection's cost.
//! - A body grows only while the budget is not used up, and its client's other bodies take less than half of it. The
//!   budget is therefore exceeded by one body at most.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use fanout::RequestError;
use parking_lot::Mutex;

use super::refusal::over_limit;
use crate::edge::abuse::network_of;

const SMALL_BODY_BYTES: usize = 8 << 10;

/// The budget that all listeners of a process share.
pub(super) struct BodyBudget {
    bytes_max: usize,
    used: Mutex<Usage>,
}

#[derive(Default)]
struct Usage {
    total: usize,
    by_address: HashMap<IpAddr, usize>,
}

/// One body's part of the budget. Dropping it frees that part.
pub(super) struct BodyCharge {
    budget: Arc<BodyBudget>,
    address: IpAddr,
    bytes: usize,
}

impl BodyBudget {
    pub fn new(bytes_max: usize) -> Arc<BodyBudget> {
        Arc::new(BodyBudget { bytes_max, used: Mutex::default() })
    }

    pub fn empty_charge(self: &Arc<Self>, client: IpAddr) -> BodyCharge {
        BodyCharge { budget: self.clone(), address: network_of(client), bytes: 0 }
    }
}

impl BodyCharge {
    /// Raises the charge to `bytes`, if there is room.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), RequestError> {
        if bytes <= self.bytes.max(SMALL_BODY_BYTES) {
            return Ok(());
        }
        let (mut used, bytes_max) = (self.budget.used.lock(), self.budget.bytes_max);
        let others = used.by_address.get(&self.address).map_or(0, |all| all - self.bytes);
        if used.total >= bytes_max || others >= bytes_max / 2 {
            return Err(over_limit("body_bytes"));
        }
        used.by_address.insert(self.address, others + bytes);
        used.total += bytes - std::mem::replace(&mut self.bytes, bytes);
        Ok(())
    }
}

impl Drop for BodyCharge {
    fn drop(&mut self) {
        if self.bytes == 0 {
            return;
        }
        let mut used = self.budget.used.lock();
        used.total -= self.bytes;
        if let Some(all) = used.by_address.remove(&self.address).filter(|all| *all > self.bytes) {
            used.by_address.insert(self.address, all - self.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_takes_half_of_the_budget_and_small_bodies_always_fit() {
        let budget = BodyBudget::new(100_000);
        let charge = |host: u8, bytes| {
            let mut charge = budget.empty_charge([192, 0, 2, host].into());
            charge.grow_to(bytes / 2).and_then(|()| charge.grow_to(bytes)).ok().map(|()| charge)
        };
        let bodies = [(1, 30_000), (1, 30_000), (1, 9000), (2, 60_000), (3, 9000), (1, SMALL_BODY_BYTES)];
        let charges = bodies.map(|(host, bytes)| charge(host, bytes));
        assert_eq!(charges.each_ref().map(Option::is_some), [true, true, false, true, false, true]);
        drop(charges);
        let used = budget.used.lock();
        assert_eq!((used.total, used.by_address.len()), (0, 0));
    }
}
