//! The resources that a workload needs. The costs of messages come from the fitted model, and all other costs from the
//! constants in [`costs`](super::costs).

use gateway::config::AbuseConfig;

use super::Workload;
use super::costs::{
    ATTACH_CPU_SECONDS, ATTACH_CPU_SECONDS_PER_CONVERSATION, BYTES_PER_MESSAGE_RATE, CONNECTION_BYTES,
    CONVERSATION_BYTES, DELIVERY_CPU_SECONDS, HANDSHAKE_CPU_SECONDS, PROCESS_BYTES, RECORD_OVERHEAD_BYTES,
    SEALED_SIZE_RATIO, SHARD_BATCHED_MESSAGES_PER_SECOND, SHARD_SINGLE_MESSAGES_PER_SECOND,
    STORAGE_CPU_SECONDS_PER_BYTE, TLS_BYTES, USER_BYTES, VIEWER_BYTES, VIEWER_PUSH_CPU_SECONDS, WRITE_AMPLIFICATION,
};
use super::fit::{Cost, CostModel, Role};
use super::measurements::Counter;

const SECONDS_PER_DAY: f64 = 86_400.0;
/// A gateway with few viewers pushes to each up to ten times a second, but makes at most this many pushes a second.
/// One with more viewers than this pushes to each once a second.
const FREQUENT_PUSHES_PER_SECOND_MAX: f64 = 20_000.0;
const PUSHES_PER_VIEWER_MAX: f64 = 10.0;

/// A workload and the measured costs of its messages.
pub struct Demand<'a> {
    /// The load that the cluster must carry.
    pub workload: &'a Workload,
    /// The measured costs.
    pub model: CostModel<'a>,
    /// The workload's replica count divided by that of the measurement.
    pub replica_ratio: f64,
    /// The length of a message's text in the measurement.
    pub measured_message_bytes: f64,
    /// Messages per frame in the measurement.
    pub batch: usize,
}

/// The amount of one resource that all processes of a role need.
#[derive(Clone, Copy, Debug, Default)]
pub struct Need {
    /// The part that is divided among the processes, and grows with the load.
    pub shared: f64,
    /// The part that each process needs regardless of the load.
    pub each: f64,
}

impl Demand<'_> {
    /// The messages per second that one shard can carry.
    pub fn shard_capacity(&self) -> f64 {
        if self.batch > 1 { SHARD_BATCHED_MESSAGES_PER_SECOND } else { SHARD_SINGLE_MESSAGES_PER_SECOND }
    }

    /// CPU cores.
    pub fn cpu(&self, role: Role, nodes: usize) -> Need {
        let workload = self.workload;
        let messages = self.measured_need(role, |work| work.cpu_microseconds, nodes, 1.0);
        let further_deliveries = workload.rate() * (workload.recipients - 1.0).max(0.0);
        let attaches = workload.online() / workload.session.as_secs_f64();
        let of_role = match role {
            Role::Node => {
                let attach = ATTACH_CPU_SECONDS + ATTACH_CPU_SECONDS_PER_CONVERSATION * workload.conversations as f64;
                attaches * attach + self.stored_bytes_per_second() * STORAGE_CPU_SECONDS_PER_BYTE
            }
            Role::Gateway => attaches * HANDSHAKE_CPU_SECONDS,
        };
        let shared = messages.shared / 1e6 + further_deliveries * DELIVERY_CPU_SECONDS + of_role;
        let room = self.room_cpu(role);
        Need { shared: shared + room.shared, each: messages.each / 1e6 + room.each }
    }

    /// CPU cores for the room's viewers.
    fn room_cpu(&self, role: Role) -> Need {
        let viewers = self.workload.viewers();
        let arrivals = viewers / self.workload.session.as_secs_f64();
        match role {
            // A new viewer's first page is assumed to cost as much as an attach. One shard serves them all.
            Role::Node => Need { shared: 0.0, each: arrivals * ATTACH_CPU_SECONDS },
            Role::Gateway => Need {
                shared: viewers * VIEWER_PUSH_CPU_SECONDS + arrivals * HANDSHAKE_CPU_SECONDS,
                each: (viewers * PUSHES_PER_VIEWER_MAX).min(FREQUENT_PUSHES_PER_SECOND_MAX) * VIEWER_PUSH_CPU_SECONDS,
            },
        }
    }

    /// Bytes of memory.
    pub fn memory(&self, role: Role) -> Need {
        let (workload, online) = (self.workload, self.workload.online());
        let applied = workload.rate() * f64::from(workload.replicas);
        let shared = match role {
            Role::Node => {
                applied * BYTES_PER_MESSAGE_RATE * self.size_ratio().max(1.0)
                    + online * (USER_BYTES + workload.conversations as f64 * CONVERSATION_BYTES)
            }
            Role::Gateway => online * CONNECTION_BYTES + workload.viewers() * (VIEWER_BYTES + TLS_BYTES),
        };
        Need { shared, each: PROCESS_BYTES }
    }

    /// Bits per second in the busier direction. Every recipient is assumed to be on another gateway.
    pub fn network(&self, role: Role, nodes: usize) -> Need {
        let sent = self.measured_need(role, |work| work.peer_bytes_sent, nodes, self.size_ratio());
        let received = self.measured_need(role, |work| work.peer_bytes_received, nodes, self.size_ratio());
        let to_viewers = if role == Role::Gateway { self.workload.viewers() * self.viewer_rate() } else { 0.0 };
        let deliveries = (self.workload.rate() * self.workload.recipients + to_viewers) * self.record_bytes();
        Need { shared: 8.0 * (sent.shared.max(received.shared) + deliveries), each: 8.0 * sent.each.max(received.each) }
    }

    /// Bytes of segment files on the nodes, once retention has begun to trim them.
    pub fn disk_space(&self) -> Need {
        let seconds = self.workload.retention_days * SECONDS_PER_DAY * self.workload.average_load;
        Need { shared: self.stored_bytes_per_second() * SEALED_SIZE_RATIO * seconds, each: 0.0 }
    }

    /// Bytes per second that the nodes write to their disks.
    pub fn disk_writes(&self, nodes: usize) -> Need {
        let scale = self.size_ratio() * WRITE_AMPLIFICATION;
        self.measured_need(Role::Node, |work| work.journal_entry_bytes, nodes, scale)
    }

    /// Returns the amount per second of a measured counter. `scale` multiplies the cost of a message.
    fn measured_need(&self, role: Role, counter: Counter, nodes: usize, scale: f64) -> Need {
        let Cost { per_message, idle_per_second } = self.model.cost(role, counter, nodes);
        // More replicas are assumed to multiply all work of the nodes, and fewer to save none.
        let replicas = if role == Role::Node { self.replica_ratio.max(1.0) } else { 1.0 };
        Need { shared: self.workload.rate() * per_message * scale * replicas, each: idle_per_second }
    }

    /// The records per second that a viewer gets. The others are skipped.
    fn viewer_rate(&self) -> f64 {
        let limit = AbuseConfig::default().watch_records;
        self.workload.room_rate().min(limit.amount as f64 / limit.period.as_secs_f64())
    }

    /// Bytes of records per second, summed over all replicas.
    fn stored_bytes_per_second(&self) -> f64 {
        self.workload.rate() * self.record_bytes() * f64::from(self.workload.replicas)
    }

    fn record_bytes(&self) -> f64 {
        f64::from(self.workload.message_bytes) + RECORD_OVERHEAD_BYTES
    }

    /// The size of the workload's records divided by that of the measured ones.
    fn size_ratio(&self) -> f64 {
        self.record_bytes() / (self.measured_message_bytes + RECORD_OVERHEAD_BYTES)
    }
}
