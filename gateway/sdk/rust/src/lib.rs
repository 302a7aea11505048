//! The client library for Skein, an instant-messaging server. Use it to write applications, bots and operators' tools.
//! It runs on tokio.
//!
//! | Type | Role |
//! |---|---|
//! | [`Connection`] | One socket. It pipelines requests, has a typed method for most operations, and yields [`Pushes`]
//! |
//! | [`Session`] | A device. It reconnects, resends, fills gaps, and yields each record once, in order, as an [`Event`]
//! |
//! | [`SessionControl`] | Suspends and resumes a session, reports network changes to it, and watches presence |
//! | [`Progress`] | A session's position, to persist across restarts |
//! | [`TokenSource`] | Supplies a session with fresh access tokens. [`RefreshingTokens`] does so for a signed-in user |
//! | [`StreamWriter`] | Writes a bot's message piece by piece. Readers get [`Event::Stream`] |
//! | [`Room`] | Watches a group without joining it, as a user or a guest |
//! | [`Calls`] | Rings, answers, and exchanges the signals of audio and video calls |
//! | [`Transfers`] | Uploads and downloads media over HTTP |
//! | [`ipconf`] | Finds a gateway, if the server is given as a URL |
//! | [`Inbox`], [`Outbox`] | A session's receive and send logic without I/O, for building other drivers |
//!
//! Keep calling [`Session::next`]: while its events are not consumed, a session reads nothing, not even acks.
//!
//! # Example
//!
//! Alice sends Bob a message. `server` is the address of a development node (`skein server --dev`), which has both
//! accounts.
//!
//! ```
//! use std::sync::Arc;
//!
//! use skein_client::{Connection, Event, Greeting, Options, Outgoing, Session, SessionOptions};
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # use gateway::config::{Config, Size};
//! # let (dir, any) = (tempfile::tempdir()?, std::net::SocketAddr::from(([127, 0, 0, 1], 0)));
//! # let mut config = Config { data_dir: dir.path().join("data"), listen: any, http: any, shards: 2, ..Config::dev() };
//! # config.journal.file_bytes = Size(4 << 20);
//! # let node = gateway::node::Node::start(config).await?;
//! # let server = node.client_addr().to_string();
//! // Bob signs in and starts a session, which receives incoming messages.
//! let (connection, _) = Connection::connect(&server, Options::default()).await?;
//! let token = connection.login("bob", "bob-demo").await?.access_token;
//! let options = SessionOptions { device: "phone".into(), ..SessionOptions::default() };
//! let mut bob = Session::start(&server, options, Arc::new(token)).await?;
//!
//! // Alice only sends, so a plain connection is enough.
//! let (alice, _) = Connection::connect(&server, Options::default()).await?;
//! let token = alice.login("alice", "alice-demo").await?.access_token;
//! let welcome = alice.hello(Greeting { token, device: "laptop".into(), ..Greeting::default() }).await?;
//! let conversation = alice.open_direct_named("bob").await?.conversation;
//! let message = Outgoing::text(conversation, "hello", welcome.clock);
//! let stored = alice.send(1, &[message]).await?.remove(0)?;
//!
//! // Bob also receives other events, and the records of other conversations.
//! let received = loop {
//!     if let Event::Record(record) = bob.next().await?
//!         && (record.conversation, record.seq_id) == (conversation, stored.seq_id)
//!     {
//!         break record;
//!     }
//! };
//! assert_eq!(received.text(), Some("hello"));
//! # drop((alice, bob, connection));
//! # node.drain().await;
//! # Ok(())
//! # }
//! ```
//!
//! `examples/echo_bot` is a complete bot, and `examples/stream_bot` streams a program's output.
//!
//! # Features
//!
//! - `sqlite` adds the module `store`: a local store with full-text search, and a client that works offline on it.
//! - `encryption` adds `store::Keys`: end-to-end encryption for that client.
//! - `admin` adds live import and export, for operators' tools.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod backoff;
mod calls;
mod clock;
mod connection;
mod convert;
mod error;
mod location;
mod private_file;
mod request;
mod room;
mod session;
#[cfg(feature = "sqlite")]
pub mod store;
mod stream_writer;
mod tls;
mod tokens;
mod transfer;
mod types;

pub use backoff::Backoff;
pub use calls::{CallEvent, CallStatus, Calls};
pub use clock::MessageClock;
pub use connection::{CallPushes, Connection, Greeting, Options, Push, Pushes, Reply, WebPush, Welcome, ipconf};
pub use error::{Error, Refusal, SessionOver, TlsProblem};
pub use location::without_location;
pub use request::{AccountRef, DeletedUser, UserErasure};
pub use request::{
    Ban, BanOptions, BanPage, Banned, BegunErasure, Bot, BotKey, BotWebhook, ClusterOverview, CompactPlan,
    ConversationPage, Erasure, GatewayReport, Group, GroupInfo, GroupLink, GroupPending, GroupPin, Member, MemberPage,
    NodeAction, NodeChange, NodeHealth, NodeLevels, NodeMedia, NodeReport, NodeShare, PendingNode, PlacementAction,
    Probe, Profile, Reactor, SealedShard, SendReply, Shard, ShardNodes, ShardPlacement, SweptShard, TransferredLead,
    Upgrade, Webhook, WokenDevice, avatar_media,
};
pub use request::{ConnectedDevice, ReaderPage, SessionInfo, SignOut, SignalPage};
pub use request::{ContentPlace, Report, ReportDetails, ReportList, ReportQuery, ReportedItem};
#[cfg(feature = "admin")]
pub use request::{ExportFile, ExportShard, Exported, IMPORT_BYTES_MAX, ImportLook, ImportPlace, LogFormat};
pub use request::{SearchHit, SearchPage, SearchQuery};
pub use request::{ShardSplit, SplitAction};
pub use room::{Room, RoomBatch, RoomMessage, RoomSender, RoomSettings, RoomTimeline};
pub use session::{
    Backlog, Batch, BatchLimits, Event, Fill, Inbox, Outbox, Progress, PushObserver, Session, SessionControl,
    SessionOptions, SessionSender, Settled, StillBehind, Ticket, TokenSource, end_session,
};
pub use stream_writer::StreamWriter;
pub use tls::Tls;
pub use tokens::RefreshingTokens;
pub use transfer::{DownloadError, TransferProgress, Transfers, open_for_upload, sha256_of};
pub use types::{Call, CallAccess, CallId, CallPush, CallSignal, CallState, CallSummary, IceServer, LiveKitAccess};
pub use types::{
    Conversation, HistoryPage, HistoryQuery, Membership, MessageChange, Outgoing, Recalled, Receipt, Record,
    SendOutcome, Step, Stored, Tokens, User,
};
pub use types::{Head, Interest, Redacted, Signal, SignalKind, StreamPiece, StreamSnapshot, StreamState};
pub use types::{ThreadPage, ThreadRoots, ThreadSummary, ThreadedPage, Unreadable};

// Re-export the types from Skein's other crates that this API uses, so that a program needs no other Skein dependency.
pub use skein_ids::{
    ClientMsgId, ConnectionId, ConversationId, ConversationName, HistoryId, LogIndex, MediaId, NodeId, Ordinal,
    RecordKind, SeqId, ServerMsgId, ShardId, TimeMs, UserId,
};
pub use skein_model::{
    BanChange, Changes, Code, ContactView as Contact, Download, Extras, Forwarded, ForwardedMessage, FriendStep,
    Friendship, GroupEdited, GroupSet, ImportId, Joining, Kept, Level, LinkId, Marks, MediaAbout, NewMarks, Presence,
    PresenceStatus, Quote, ReactionCount, Retention, SignedRequest, Standing, Upload, WantedContacts, WhoMayWrite,
    WhoSees,
};
pub use skein_model::{ContentField, DeviceClass, ReportKind, ReportReason, ReportStatus, RoomSet, Watching};
pub use skein_protocol as protocol;

/// Exists only so that the README's example is compiled as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctest;
