//! The typed request methods of [`Connection`](crate::Connection), one file per feature. Each builds the request's
//! message, calls the operation and converts the response.

mod account;
mod backend;
mod ban;
mod bot;
mod call;
mod cluster;
mod contact;
mod conversation;
#[cfg(feature = "admin")]
mod export;
mod group;
mod health;
#[cfg(feature = "admin")]
mod import;
#[cfg(feature = "admin")]
mod log_format;
mod media;
mod member;
mod membership;
mod message;
mod moderation;
mod placement;
mod presence;
mod profile;
mod push;
mod room;
mod search;
mod session;
mod settings;
mod shard;
mod signal;
mod stream;
mod thread;
mod webhook;

pub use account::{BegunErasure, Erasure, PendingNode};
pub use backend::{AccountRef, DeletedUser, UserErasure};
pub use ban::{Ban, BanOptions, BanPage, Banned};
pub use bot::{Bot, BotKey, BotWebhook};
pub use cluster::{ClusterOverview, GatewayReport, NodeLevels, NodeReport, ShardNodes, TransferredLead, Upgrade};
pub use conversation::{ConversationPage, SweptShard};
#[cfg(feature = "admin")]
pub use export::{ExportFile, ExportShard, Exported};
pub use group::{Group, GroupInfo, GroupLink, GroupPending, GroupPin, Member, MemberPage};
pub use health::NodeHealth;
#[cfg(feature = "admin")]
pub use import::{IMPORT_BYTES_MAX, ImportLook, ImportPlace};
#[cfg(feature = "admin")]
pub use log_format::LogFormat;
pub use member::ReaderPage;
pub use membership::{NodeAction, NodeChange, NodeMedia};
pub use message::{Reactor, SendReply};
pub use moderation::{ContentPlace, Report, ReportDetails, ReportList, ReportQuery, ReportedItem};
pub use placement::{NodeShare, PlacementAction, ShardPlacement, ShardSplit, SplitAction};
pub use profile::{Profile, avatar_media};
pub use push::WokenDevice;
pub use search::{SearchHit, SearchPage, SearchQuery};
pub use session::{ConnectedDevice, SessionInfo, SignOut};
pub use shard::{CompactPlan, Probe, SealedShard, Shard};
pub use signal::SignalPage;
pub(crate) use thread::threads_unsupported;
pub use webhook::Webhook;

#[cfg(feature = "sqlite")]
pub(crate) use {contact::contact_from_wire, profile::profile_from_wire};
