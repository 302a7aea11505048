//! The rows of a shard's state, grouped by feature: their types, and the operations that involve a single row.
//!
//! `codec` has their stored encoding. Both the commands and [`crate::state`] depend on this module, because commands
//! carry rows and the state changes them. The public types are exported from [`crate::state`].

mod account;
mod audit;
mod backend;
mod bot;
mod cluster;
pub(crate) mod codec;
mod contact;
mod conversation;
mod encryption;
mod group;
mod key;
mod macros;
mod media;
mod member;
mod message;
mod place_index;
mod placement;
mod push;
mod report;
mod shard;
mod split_queue;
mod tables;
mod weigh;

#[doc(hidden)]
pub use account::access::{Access, Credential, SessionDevice, SessionSummary, SessionUse};
#[doc(hidden)]
pub use account::external_id::ExternalIdRow;
pub use account::last_seen::LastSeenRow;
pub use account::person::{AccountStatus, Contact, Person, Profile};
pub use account::{NameRow, PhcMark, SessionRow, UserRow};
pub use audit::AuditLog;
pub use backend::{Broadcast, BroadcastPosition, RevokedKey, SYSTEM_SIGNAL_NAME, SYSTEM_USER, ServiceKey};
pub use bot::{Bot, BotKey, Bots};
pub use cluster::{ClusterMap, MediaDisposition, NodeRecord, NodeState, RemovedNode};
pub use contact::{Peer, RelationRow};
#[doc(hidden)]
pub use conversation::call::{CallDevice, OpenCall};
#[doc(hidden)]
pub use conversation::daily_count::DailyCount;
pub use conversation::upkeep::{Floor, Importing, Recalled, Upkeep};
pub use conversation::{ConversationRow, DirectRow, GroupRow};
#[doc(hidden)]
pub use encryption::identity::{DeviceKeys, EnrolledDevice, IdentityRow};
#[doc(hidden)]
pub use encryption::key_log::{KeyLogItem, KeyLogItemKind, KeyLogRow};
#[doc(hidden)]
pub use encryption::keys::Encryption;
pub use group::ban::{Ban, BanRow};
pub use group::extra::GroupExtra;
pub use group::links::JoinLink;
pub use group::pins::Pin;
#[doc(hidden)]
pub use group::room::{Audience, OpenPeriod, Room, WatcherRow};
pub use group::{GroupSettings, MEMBERS_MAX, Pending, Silenced};
pub use key::{RedactionTarget, name_home};
#[doc(hidden)]
pub use media::MediaPage;
pub use media::{AvatarRef, MediaRow, MessageName, UploadTerms, UploadsRow};
pub use member::in_group::InGroup;
pub use member::settings::PersonalRow;
pub use member::{Interval, MemberRow, Role};
pub use message::body::{EditBody, MembershipBody, Reacted, ReactedBody, RecallBody};
pub use message::changes::{Changed, ChangesRow, Reaction, Reactor, ReactorsRow};
#[doc(hidden)]
pub use message::mentions::MentionsRow;
#[doc(hidden)]
pub use message::requests::RequestsRow;
#[doc(hidden)]
pub use message::seq_page::{PagedSeqs, SeqPage};
pub use message::signal::{News, SignalBody};
#[doc(hidden)]
pub use message::thread::{ThreadReply, ThreadRow};
pub use place_index::{PlaceIndexStage, UserShardsRow};
pub use placement::{MapUpdate, PlanUpdate, ReplicaRole};
pub use push::{PushToken, PushTokensRow, Token};
#[doc(hidden)]
pub use report::{
    LatestReport, Report, ReportKey, ReportLog, ReportQueue, ReportQueueBuilder, ReportRate, ReportRow, ReportSubject,
    ReportedContent,
};
#[doc(hidden)]
pub use shard::calls::OpenCalls;
#[doc(hidden)]
pub use shard::clock::ClockHistory;
pub use shard::clock::SKEW_MS;
#[doc(hidden)]
pub use shard::encrypted::EncryptedFilter;
pub use shard::erasures::{ErasedRow, Erasure, Erasures};
pub use shard::followers::{Follower, Followers};
pub use shard::layout::{Layout, MergedSpan};
pub use shard::mailbox::{InboxRow, OutboxHead};
pub use shard::metadata::ClusterMetadata;
pub use shard::own::OwnRow;
#[doc(hidden)]
pub use shard::streams::OpenStreams;
#[doc(hidden)]
pub use shard::table::ShardTable;
pub use shard::terms::{LogPosition, TermId, Terms};
pub use shard::trimmed::Trimmed;
pub use shard::unfinished::{Begun, Unfinished};
pub use shard::{EndedGeneration, Figures, ShardRow};
#[doc(hidden)]
pub use split_queue::{PlannedSplit, SplitQueue, SplitStage};
pub use tables::Key;

pub(crate) use account::access::is_token_expired;
pub(crate) use account::is_valid_user_id;
#[doc(hidden)]
pub use cluster::{NodeRemoval, Plan, Successor};
pub(crate) use message::changes::user_reactions_row_key;
pub(crate) use message::key::MessageKey;
#[doc(hidden)]
pub use placement::{Placement, ShardPlan};
pub(crate) use tables::{table_key, with_row_kinds, with_tables};

pub use skein_model::{Friendship, WhoMayWrite, WhoSees};
