//! Every measured figure that `skein plan` uses. docs/scaling.md lists them for operators.
//!
//! `.ci/nightly scale` measures the two JSON files. The other constants are results of other benchmarks
//! (benches/README.md, docs/operations/sizing.md). Where a result is a range, the constant is its more expensive end.

/// The output of `skein bench scale` for devices that each send one message a second, or one receipt for it.
pub const SINGLE: &str = include_str!("single.json");
/// The output of `skein bench scale` for frames of 64 messages.
pub const BATCHED: &str = include_str!("batched.json");

/// The highest rate of single messages that one replicated shard has been seen to carry, on two shared cores:
/// `skein bench send --nodes 3 --shards 1 --batch 1 --connections 50`. The true limit is higher.
pub const SHARD_SINGLE_MESSAGES_PER_SECOND: f64 = 28_200.0;
/// The same with `--batch 64 --connections 24`.
pub const SHARD_BATCHED_MESSAGES_PER_SECOND: f64 = 50_900.0;

/// Bytes that a log entry or a delivery needs for a message in addition to its text.
pub const RECORD_OVERHEAD_BYTES: f64 = 72.0;
/// Size of real chat in segment files, relative to its size in the log.
pub const SEALED_SIZE_RATIO: f64 = 0.34;
/// Bytes written to disk per byte of log entries: journal, sealing and compaction.
pub const WRITE_AMPLIFICATION: f64 = 1.87;
/// CPU seconds to seal and compact one byte of log entries. A short run of `skein bench scale` ends before either.
pub const STORAGE_CPU_SECONDS_PER_BYTE: f64 = 1.0 / 48e6 + 1.0 / (53.0 * MIB);
/// CPU seconds for each further recipient of a message.
pub const DELIVERY_CPU_SECONDS: f64 = 1.0 / 1.3e6;
/// CPU seconds for an attach of a user with one conversation.
pub const ATTACH_CPU_SECONDS: f64 = 1.0 / 686.0;
/// CPU seconds that each conversation adds to an attach.
pub const ATTACH_CPU_SECONDS_PER_CONVERSATION: f64 = 27e-3 / 2000.0;
/// CPU seconds to accept a connection with a full TLS handshake.
pub const HANDSHAKE_CPU_SECONDS: f64 = 1.0 / 865.0;
/// Memory of a process that has no load.
pub const PROCESS_BYTES: f64 = 256.0 * MIB;
/// Memory for each message per second that a node applies: the dedup window, unsealed data and caches.
pub const BYTES_PER_MESSAGE_RATE: f64 = 15.0 * MIB / 1000.0;
/// A node's memory for one connected user: `skein bench attach`.
pub const USER_BYTES: f64 = 3352.0;
/// A node's memory for one conversation of one connected user: its subscription, and its cached rows.
pub const CONVERSATION_BYTES: f64 = 1100.0;
/// A gateway's memory for one idle TLS connection.
pub const CONNECTION_BYTES: f64 = 16.4 * 1024.0;
/// What TLS adds to a connection's memory.
pub const TLS_BYTES: f64 = CONNECTION_BYTES - 7.3 * 1024.0;
/// A gateway's memory for one viewer of a room, without TLS: `kib_each_loaded` of `skein bench room`.
pub const VIEWER_BYTES: f64 = 9.15 * 1024.0;
/// A gateway's CPU seconds for one push to one viewer: `gateway_cpu_us_per_push` of `skein bench room`.
pub const VIEWER_PUSH_CPU_SECONDS: f64 = 14.3e-6;

const MIB: f64 = 1024.0 * 1024.0;
