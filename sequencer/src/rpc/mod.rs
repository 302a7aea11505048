//! RPC between nodes, using tonic calls and streams. The message encodings are in [`codec`].
//!
//! ```text
//!   connection   carries                                            stream or call
//!   bulk         entries, proposals and their responses             one stream; without a tunnel, one more for proposals
//!                requests of higher layers                          calls
//!   urgent       votes, leadership transfers, heartbeats, time,     calls, one stream for all shards' heartbeats
//!                peer lists
//!   queries      reads of shards of which the caller has no replica calls
//!   segments     catch-up data for replicas that are far behind     calls, one at a time
//!                repairs and health reports                         calls
//!   link         deliveries to the gateway of another node          streams that the `gateway` crate defines
//! ```
//!
//! Invariants:
//!
//! - A heartbeat or vote is never queued behind log entries.
//! - Messages are bounded in size and in number.
//! - Every call has a deadline, and a connection is closed if the peer stops sending or reading.
//! - A caller that is not a node of this cluster can only ask to join, or prove with a peer list that it has joined.
//! - A Raft message names its target replica. A node that runs another replica of the shard, or none, refuses it.
//! - With TLS, each end verifies the other's node id from its certificate ([`tls`]).

mod admission;
mod appends;
mod batching;
mod client;
mod coalescing;
pub(crate) mod codec;
mod connections;
mod diagnosis;
mod dialer;
mod heartbeats;
mod identity;
mod join;
mod link;
mod node_level;
mod node_list;
mod peer_list;
mod proposals;
mod raw;
mod reachability;
pub(crate) mod recovery;
mod replicas;
mod replication;
mod requests;
pub(crate) mod seeds;
mod segments;
mod server;
mod status;
#[cfg(test)]
mod tests;
mod tls;
mod traffic;
mod tunnel;

use std::time::Duration;

pub(crate) use crate::cluster::join::JoinCall;
pub use crate::cluster::join::{ClusterNode, JoinError, JoinRequest};
pub(crate) use admission::JoinHandler;
pub use admission::{Admission, Joined, request_join, request_join_in_zone};
pub(crate) use client::RpcClient;
pub(crate) use identity::ClusterIdentity;
pub use identity::{Peering, TARGET_NODE_HEADER};
pub use join::{FounderPolicy, FoundingServer, admit_founders, assign_node_ids, request_node_id};
pub(crate) use join::{NodeIdAllocator, is_restoring};
pub use link::{LinkCall, LinkChannel, LinkHandler};
pub use node_level::NodeLevel;
pub use node_list::Register;
pub(crate) use peer_list::PeerDirectory;
pub use peer_list::{PeerList, StorePeers};
pub(crate) use replicas::{ProposalHandler, Replicas};
pub use requests::Answers;
pub(crate) use requests::{NODE_IS_STARTING, RequestHandler};
pub use segments::MOVE_BYTES_PER_SECOND;
pub(crate) use server::RpcServer;
pub use tls::{PeerTls, crypto_provider};
pub use traffic::TrafficCounter;

/// Maximum RPC message size. A Raft append carries about 1 MiB of entries, or a single larger entry, and every entry is
/// smaller than this limit.
const MESSAGE_BYTES_MAX: usize = 8 << 20;
/// Flow-control window: the unread bytes allowed in flight on one stream.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// Flow-control window for all streams of a connection together.
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// Timeout for connecting to another node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Idle time before a keep-alive ping.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for the response to a keep-alive ping.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay between attempts to open a stream to an unreachable node.
const RECONNECT_DELAY: Duration = Duration::from_millis(200);

const HELLO_PATH: &str = "/skein.Peer/Hello";
const PAUSE_EFFECTS_PATH: &str = "/skein.Peer/Hold";
const JOIN_PATH: &str = "/skein.Peer/Join";
const ADMISSION_PATH: &str = "/skein.Peer/Admit";
const STATUS_PATH: &str = "/skein.Peer/Status";
const REPLICA_QUERY_PATH: &str = "/skein.Peer/Replica";
const REPLICATION_PATH: &str = "/skein.Peer/Replicate";
/// One stream of appends per shard, for peers whose release does not have `REPLICATION_PATH`.
const APPEND_PATH: &str = "/skein.Peer/Append";
const ELECTION_PATH: &str = "/skein.Peer/Ask";
const REQUESTED_TRANSFER_PATH: &str = "/skein.Peer/RequestedTransfer";
const CLOCK_QUERY_PATH: &str = "/skein.Peer/Time";
const HEARTBEATS_PATH: &str = "/skein.Peer/Beats";
const PROPOSALS_PATH: &str = "/skein.Peer/Proposals";
const OPAQUE_REQUEST_PATH: &str = "/skein.Peer/Question";
const SHARD_QUERIES_PATH: &str = "/skein.Peer/Queries";
const ACK_QUERY_PATH: &str = "/skein.Peer/Acknowledged";
const ERASURE_PROGRESS_PATH: &str = "/skein.Peer/CleanShards";
const MAINTENANCE_PATH: &str = "/skein.Peer/Maintenance";
const SEGMENTS_PATH: &str = "/skein.Peer/Segments";
