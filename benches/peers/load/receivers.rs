//! The receiving connections, which count deliveries and, in an open loop, time them.

use std::sync::OnceLock;
use std::time::Duration;

use crate::Result;
use crate::connection::{Connection, READ_BYTES, STALL_TIMEOUT};
use crate::epoll::Epoll;
use crate::message;
use crate::options::Options;
use crate::peer::Peer;
use crate::schedule::Schedule;

const POLL_TIMEOUT_MS: i32 = 20;

pub struct Receivers<P> {
    connections: Vec<Connection<P>>,
    epoll: Epoll,
}

impl<P: Peer> Receivers<P> {
    /// Connects each receiver to the node after that of its sender, so that deliveries in a cluster cross nodes.
    pub fn connect(peer: P, options: &Options) -> Result<Self> {
        let connect = |sender| peer.connect_receiver(options.port(sender + 1), sender);
        let connections = (0..options.senders()).map(connect).collect::<Result<Vec<_>>>()?;
        Ok(Receivers { epoll: Epoll::watch(&connections)?, connections })
    }

    /// Receives until the senders have set `acked` to their final count, and that many messages have arrived.
    pub fn run(mut self, schedule: Schedule, acked: &OnceLock<u64>) -> Result<Deliveries> {
        let mut deliveries = Deliveries::default();
        let mut input = vec![0; READ_BYTES];
        loop {
            for index in self.epoll.wait(POLL_TIMEOUT_MS)? {
                let mut read_ns = None;
                self.connections[index].read(&mut input, |payload| {
                    if let Some(due_ns) = message::due_ns(payload) {
                        deliveries.record(&schedule, due_ns, *read_ns.get_or_insert_with(|| schedule.now_ns()));
                    }
                })?;
            }
            let Some(acked) = acked.get() else { continue };
            let missing = acked.saturating_sub(deliveries.received);
            if missing == 0 {
                return Ok(deliveries);
            }
            if Duration::from_nanos(schedule.now_ns() - deliveries.last_ns) > STALL_TIMEOUT {
                return Err(format!("{missing} of {acked} acknowledged messages were never delivered").into());
            }
        }
    }
}

#[derive(Default)]
pub struct Deliveries {
    received: u64,
    pub received_in_window: u64,
    last_ns: u64,
    /// The latency of every message that was due in the window, even if it arrived later. Empty in a closed loop.
    latencies_ns: Vec<u64>,
}

impl Deliveries {
    /// The latency that `share` of the timed messages stay within, or `None` if none was timed.
    pub fn percentile_ms(&mut self, share: f64) -> Option<f64> {
        let rank = ((self.latencies_ns.len() as f64 * share).ceil() as usize).checked_sub(1)?;
        Some(*self.latencies_ns.select_nth_unstable(rank).1 as f64 / 1e6)
    }

    fn record(&mut self, schedule: &Schedule, due_ns: u64, now_ns: u64) {
        self.received += 1;
        self.received_in_window += u64::from(schedule.is_in_window(now_ns));
        self.last_ns = now_ns;
        if schedule.pace.is_some() && schedule.is_in_window(due_ns) {
            self.latencies_ns.push(now_ns.saturating_sub(due_ns));
        }
    }
}
