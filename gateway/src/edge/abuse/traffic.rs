//! The rate-limit cost of a request, and the per-user or per-address token buckets that it is charged to.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use skein_protocol::frame::CLIENT_FRAME_BYTES_MAX;
use skein_protocol::operation::Operation;

use super::bucket::TokenBucket;
use super::table::Expiring;
use crate::config::Rate;
use crate::wire::send;

/// What a request is charged against rate limits: the numbers of requests, messages and bytes, in this order.
pub(super) type RequestCost = [u64; 3];

/// The rate-limit cost of a request. An invalid send request costs no more than the largest valid one.
pub(super) fn cost_of(operation: Option<Operation>, body: &[u8], messages_max: u64) -> RequestCost {
    let messages = match operation {
        Some(Operation::Send) => send::count_messages(body).min(messages_max),
        Some(Operation::EditMessage | Operation::React | Operation::Recall | Operation::ForwardMessages) => 1,
        Some(Operation::OpenStream | Operation::AppendToStream | Operation::FinishStream) => 1,
        Some(Operation::StartCall) => 1,
        // A newer core node may know the operation, so it costs as much as any single request.
        None => 1,
        _ => 0,
    };
    [1, messages, body.len().min(CLIENT_FRAME_BYTES_MAX) as u64]
}

/// One token bucket for each part of a [`RequestCost`]: requests, messages and bytes.
#[derive(Default)]
pub(super) struct TrafficBuckets([TokenBucket; 3]);

impl TrafficBuckets {
    /// Returns how long a request must wait for tokens. Only the token buckets that the request uses are checked, so a
    /// user who has reached their message rate limit can still read and ping.
    pub(super) fn wait(&self, rates: [Rate; 3], cost: RequestCost, now: Instant) -> Option<Duration> {
        (0..cost.len()).filter(|part| cost[*part] > 0).filter_map(|part| self.0[part].wait(rates[part], now)).max()
    }

    pub(super) fn charge(&mut self, rates: [Rate; 3], cost: RequestCost, now: Instant) {
        for ((bucket, rate), tokens) in self.0.iter_mut().zip(rates).zip(cost) {
            bucket.charge(rate, tokens, now);
        }
    }

    pub(super) fn is_full(&self, now: Instant) -> bool {
        self.0.iter().all(|bucket| bucket.is_full(now))
    }
}

impl Expiring for Mutex<TrafficBuckets> {
    fn has_expired(&self, now: Instant) -> bool {
        self.lock().is_full(now)
    }
}
