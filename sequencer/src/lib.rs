//! Orders Skein's messages. Each shard is a Raft group on the node's shared journal, with a deterministic state machine
//! that checks permissions, detects retries and assigns sequence numbers.
//!
//! The crate stores its data through `logstore`, and `fanout` builds the request handlers and delivery on top of it. It
//! knows nothing about requests or connections.
//!
//! # Main types
//!
//! | Type | Purpose |
//! |---|---|
//! | [`Sequencer`] | All shards of a node, opened and stopped together |
//! | [`ShardHandle`] | One shard of the cluster, on this node or on others: propose commands, read state and history |
//! | [`Shard`] | A replica on this node: propose commands, read state and history, follow the log |
//! | [`Command`], [`Outcome`] | A requested state change, and the result of applying it |
//! | [`Refusal`], [`ProposalError`] | Why apply refused a command; why a command did not reach the log |
//! | [`TailReader`] | A shard's applied entries, in order |
//! | [`state::ShardState`] | The state machine: a pure function of the log |
//! | [`Peering`] | What a node needs to run its shards in a cluster |
//!
//! [`cluster`] has the cluster map and the changes to its nodes. [`restore`] works on a data directory before a node starts on it. [`Simulation`] is the deterministic executor on
//! which the tests run whole clusters from a seed.
//!
//! # Example
//!
//! A server passes commands to [`Shard::execute`], which replicates and then applies them. The state machine needs no
//! disk, network or clock, so this example applies an entry directly:
//!
//! ```
//! use bytes::Bytes;
//! use logstore::RecordKind;
//! use logstore::id::{
//!     Bucket, ClientMsgId, ConnectionId, ConversationId, HistoryId, LogIndex, SeqId, ShardId, TimeMs, UserId,
//! };
//! use sequencer::state::ShardState;
//! use sequencer::{Batch, Command, Outcome, Send};
//!
//! let now = TimeMs(1_800_000_000_000);
//! let uuid_v7 = |n: u128| ClientMsgId(u128::from(now.0) << 80 | 7 << 76 | 2 << 62 | n);
//! let (shard, group, alice, bob) = (ShardId(0), ConversationId::group(1), UserId(1), UserId(2));
//! let mut state = ShardState::new(shard);
//! let mut apply = |index, command| {
//!     let entry = Batch { time: now, commands: vec![command] }.encode();
//!     state.apply(LogIndex(index), &entry).outcomes.remove(0)
//! };
//!
//! // This shard owns every bucket.
//! let table = vec![(Bucket(0), Bucket(u16::MAX), shard)];
//! apply(1, Command::Init { history: HistoryId(7), incarnation: 1, table_epoch: 1, table });
//! let name = "friends".to_string();
//! apply(2, Command::GroupCreate { group, creator: alice, request: uuid_v7(1), name, members: vec![bob] });
//!
//! let body = Bytes::from_static(b"hello");
//! let send = Command::Send(Send {
//!     conversation: group,
//!     sender: alice,
//!     origin: ConnectionId(0),
//!     client_msg_id: uuid_v7(2),
//!     kind: RecordKind::TEXT,
//!     body_hash: Send::hash_of(RecordKind::TEXT, &body),
//!     checked_upto: 0,
//!     body,
//! });
//!
//! // A group's first record is its membership, so the message is the second.
//! let Outcome::Sent(stored) = apply(3, send.clone()) else { panic!("refused") };
//! assert_eq!(stored.seq, SeqId(2));
//!
//! // A retry is the same message.
//! let Outcome::Sent(retry) = apply(4, send) else { panic!("refused") };
//! assert_eq!(retry.seq, stored.seq);
//! ```

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod clock;
mod compat;
mod effect_gate;
mod health;
mod node;
mod proposal;
mod raft;
pub mod redaction;
pub mod restore;
mod rpc;
mod runtime;
mod shard;
mod shard_scale;
#[cfg(test)]
mod sim;
mod sort;
pub mod store;
mod tail;

use skein_state::{codec, command, row, table};

#[doc(inline)]
pub use skein_state::{cluster, state};

pub use clock::{Clock, SystemClock};
pub use codec::Malformed;
#[doc(hidden)]
pub use command::ModerationStep;
pub use command::{
    AccountSeed, BackendStep, Batch, BatchBuilder, Befriended, BotStep, Command, ContactChange, CountReactions,
    CursorMove, Edit, Effect, Follow, GroupChange, GroupEdit, Import, ImportedRecord, MapStep, MediaStep, People,
    Personal, PersonalChange, PlaceIndexStep, React, Recall, Redaction, Send, Sessions, TokenChange, TokenHeld,
    TokenOf, Woken, encoded_len,
};
#[doc(hidden)]
pub use command::{BanTerms, GroupBan, PlainContent, PlainRecord, PlainStep, RoomEdit, SplitStep};
#[doc(hidden)]
pub use command::{CallChange, ChangeCall, ChangeKeys, DeviceStep, ItemData, KeysChange, StartCall};
#[doc(hidden)]
pub use compat::*;
pub use health::NodeHealth;
#[doc(hidden)]
pub use node::{BucketOwner, SplitError};
pub use node::{
    CacheLimit, ConsistentSnapshot, MemberOptions, MemoryBudget, MemoryUsage, Pressure, ReplicaTasks, Sequencer,
    SequencerOptions, ShardFiles, ShardHandle, Startup, UploadPart,
};
pub use node::{MediaFiles, ScrubbedFile};
pub use proposal::{PipelineSlot, Proposal, ProposalResult};
pub use raft::transport::PendingReason;
pub use restore::causality;
pub use restore::inspect::{sealed_history, sealed_level, sealed_level_of};
#[doc(hidden)]
pub use row::ShardTable;
pub use row::{MessageName, Token, UploadTerms};
#[doc(hidden)]
pub use rpc::TARGET_NODE_HEADER;
#[doc(hidden)]
pub use rpc::TrafficCounter;
#[doc(hidden)]
pub use rpc::codec::fuzz as peer_fuzz;
pub use rpc::codec::query::Freshness;
#[doc(hidden)]
pub use rpc::crypto_provider;
pub use rpc::{
    Admission, Answers, ClusterNode, FounderPolicy, FoundingServer, JoinError, JoinRequest, Joined, LinkCall,
    LinkChannel, LinkHandler, MOVE_BYTES_PER_SECOND, NodeLevel, PeerList, PeerTls, Peering, Register, StorePeers,
    admit_founders, assign_node_ids, request_join, request_join_in_zone, request_node_id,
};
#[doc(hidden)]
pub use runtime::DoublingDelay;
pub use runtime::{Machine, Simulation};
#[doc(hidden)]
pub use shard::SearchFilesLease;
pub use shard::{AccountIds, CompactPlan, MemberScan, Mention, Pause, PendingReplica, Record, Shard, ShardStatus};
#[doc(hidden)]
pub use shard_scale::ShardScale;
pub use skein_model::{
    BanChange, FriendStep, GroupEdited, GroupSet, ImportId, Joining, Level, LinkId, Marks, MediaAbout, NewMarks,
    Retention,
};
pub use skein_state::{Applied, CommittedRecord, CursorMoved, Kept, Outcome, Redacted, Refusal, Stored};
pub use skein_state::{Error, ProposalError, Result};
pub use tail::{TailBatch, TailReader, TailStep};
