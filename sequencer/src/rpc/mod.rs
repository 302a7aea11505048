//! Replicas reach each other over the network: calls and streams of tonic whose messages are drawn in `codec/`.
//!
//! ```text
//!   connection   carries                                            stream or call
//!   bulk         entries, proposals and their answers               a stream a shard, one for all proposals
//!                questions of the parts above                       calls
//!   urgent       votes, transfers of the lead, beats, the time      calls, one stream for the beats of all shards
//!   segments     what replicas lack that are far behind             calls, one at a time
//! ```
//!
//! What always holds: a beat or a vote never waits behind entries; every message and every number of them has a limit; every call has
//! a deadline, and a connection whose other end says nothing, or takes nothing, is closed; whoever is not a node of this cluster is refused before a
//! byte of what it sends is looked at; with certificates both ends know which node the other one is ([`tls`]).

mod appends;
mod beats;
mod client;
mod dialer;
mod gathering;
mod identity;
mod knock;
mod node_level;
mod places;
mod proposals;
mod questions;
mod raw;
mod register;
mod segments;
mod server;
#[cfg(test)]
mod tests;
mod tls;
mod together;

use std::time::Duration;

pub(crate) use client::Tonic;
pub(crate) use identity::Us;
pub use identity::{ClusterNode, Peering};
pub use node_level::NodeLevel;
pub(crate) use places::Places;
pub use places::{NoPlace, ask_for_place, give_places};
pub use questions::Answers;
pub(crate) use questions::Questions;
pub use register::{Applicant, Register};
pub(crate) use server::Answering;
pub use tls::PeerTls;

/// A request for entries carries about 1 MiB, or one entry that is larger: no entry is as large as this.
const MESSAGE_BYTES_MAX: usize = 8 << 20;
/// What one stream may have on its way that nobody has read.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// The same of all streams of a connection.
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// How long connecting may take.
const CONNECT_LIMIT: Duration = Duration::from_secs(1);
/// An end that says nothing for so long is asked whether it is there.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// It has so long to answer.
const KEEP_ALIVE_LIMIT: Duration = Duration::from_secs(2);
/// Between two tries to open a stream to a node that is not there.
const BACK_OFF: Duration = Duration::from_millis(200);

const HELLO: &str = "/skein.Peer/Hello";
const HOLD: &str = "/skein.Peer/Hold";
const JOIN: &str = "/skein.Peer/Join";
const APPEND: &str = "/skein.Peer/Append";
const ASK: &str = "/skein.Peer/Ask";
const TIME: &str = "/skein.Peer/Time";
const BEATS: &str = "/skein.Peer/Beats";
const PROPOSALS: &str = "/skein.Peer/Proposals";
const QUESTION: &str = "/skein.Peer/Question";
const ACKNOWLEDGED: &str = "/skein.Peer/Acknowledged";
const CLEAN_SHARDS: &str = "/skein.Peer/CleanShards";
const SEGMENTS: &str = "/skein.Peer/Segments";
