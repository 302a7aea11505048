//! The services: they validate each request against applied state and turn it into commands. Each feature has one
//! module, and [`Services`] holds them all.
//!
//! A service checks a request in order to refuse it early and with a reason. The final decision is made by the shard's
//! state machine, in log order. This replica's state may lag behind the leader's, so a check that can refuse a request
//! either uses a linearizable read or confirms the refusal through `confirm.rs`.
//!
//! The services reach every shard through its [`ShardHandle`], so a request gets the same answer on a node that has no
//! replica of the shard. Background jobs work on the replicas that this node leads.
//!
//! A shard may be split between any two steps of a request. A step about one conversation or user goes through a
//! `BucketOwner`, which repeats it at the child. A step that groups items by shard, or visits all shards, runs in
//! `Sequencer::across_splits`.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use logstore::id::{ClientMsgId, ConversationId, ConversationName, ShardId, UserId};
use sequencer::state::{ReportLog, SYSTEM_USER, StateView};
use sequencer::{BucketOwner, Clock, Command, Outcome, People, Sequencer, ShardHandle, SystemClock};

use crate::all_shards::live_shards;
use crate::live::Live;
use crate::outbound::before_send::BeforeSend;
use crate::outcome::accepted;
use crate::scheduling::concurrent::try_concurrently;
use crate::tail::Tails;
use crate::{Code, Limits, RequestError, query};

mod account;
mod audit;
mod backend;
mod blocked_bots;
mod bot;
mod call;
mod catch_up;
mod confirm;
mod contact;
mod conversation;
mod effects;
mod explain;
mod group;
mod import;
mod keys;
mod last_seen;
mod media;
mod member;
mod message;
mod moderation;
mod name;
mod presence;
pub(crate) mod push;
mod rate_limit;
mod recovery;
mod retry;
#[doc(hidden)]
pub mod rules;
mod search;
mod stream;
mod tags;
mod text_check;

pub use crate::outgoing::Outgoing;
pub use crate::read::summary::ConversationSummary;
#[doc(hidden)]
pub use crate::read::threads::ThreadSummary;
#[doc(hidden)]
pub use account::external_id::unknown_external_id;
/// The former name of [`confusable_skeletons`].
#[doc(hidden)]
pub use account::skeleton::confusable_skeletons as looks_of;
pub use account::skeleton::{NameMatch, confusable_skeletons, is_same_name, name_keys};
pub use account::{Accounts, Named, SessionGrant};
#[doc(hidden)]
pub use account::{account_deleted_error, is_account_deleted, refresh::RefreshToken, sessions::SessionCheck};
pub use audit::{Audit, StoredAuditEntry};
pub use backend::{Backend, BroadcastStatus, GroupSummary, UserPage, UserSummary, is_service_key};
pub use bot::{BotView, Bots, KeyGrant, is_api_key};
#[doc(hidden)]
pub use call::{CallTimeouts, CallView, Calls, Endpoint};
pub use contact::{Card, ContactPage, ContactView, ProfileUpdate, Relations, WantedContacts};
pub use conversation::erasure::{ErasureStatus, PendingErasure};
pub use conversation::removal::{Removals, TrimDone};
pub use conversation::retention::{RetentionPolicy, Swept};
pub use conversation::{Conversations, Page};
pub use explain::{Explanation, ExplanationScope, Finding, MessageState, Recipient};
pub use group::{ConfirmedPage, GroupInfo, Groups, MembersPage, NewLink, Unanswered};
pub use import::Imports;
pub use import::check::CheckedAccount;
#[doc(hidden)]
pub use import::inspect::{InspectedAccount, InspectedChange, InspectedConversation, InspectionCursor};
pub use import::live::{Found, FoundConversation};
#[doc(hidden)]
pub use keys::{Enrolment, KeyLogPage, Keys, KeysCaller, ListedKeyItem, Roster};
pub use media::{Download, Media, MediaPolicy, MediaSwept, Upload};
pub use member::readers::{ReadersPage, ReadersQuery};
pub use member::receipt::Receipts;
#[doc(hidden)]
pub use member::{receipt::CheckedRequest, receipt_check::CursorKind};
pub use message::changes::{ReactorsPage, VersionsPage};
pub use message::forward::Forward;
pub use message::send::{Done, Gathering};
#[doc(hidden)]
pub use message::thread::ThreadPage;
#[doc(hidden)]
pub use message::watch::{RoomSender, WatchQuery, WatchedPage};
pub use message::{HistoryPage, HistoryQuery, Messages, SendOutcome, check_count, check_message};
#[doc(hidden)]
pub use moderation::{ContentPlace, DisclosedCopy, Moderation, ReportDetails, ReportPage, ReportQuery};
pub use push::registration::Devices;
#[doc(hidden)]
pub use rate_limit::limits_conversation_rate;
#[doc(hidden)]
pub use search::{Search, SearchHit, SearchRequest};
#[doc(hidden)]
pub use skein_model::{ContentField, ReportKind, ReportReason, ReportStatus};
#[doc(hidden)]
pub use stream::Streams;
#[doc(hidden)]
pub use {group::BansPage, moderation::RemovedMessages};

use conversation::direct::OpenDirectCache;
use rate_limit::{Rate, RateLimiter};

/// The services that handle all requests of signed-in users and administrators.
pub struct Services {
    /// The service for account names, passwords and sessions.
    pub accounts: Accounts,
    /// The audit log of administrative actions.
    pub audit: Audit,
    /// Service keys, the user directory and system messages.
    pub backend: Backend,
    /// Bots and their API keys.
    pub bots: Bots,
    /// The service that lists a user's conversations and opens 1:1 conversations.
    pub conversations: Conversations,
    /// Device registration for push notifications.
    pub devices: Devices,
    /// Groups and their members.
    pub groups: Groups,
    /// Uploads and download permissions.
    pub media: Arc<Media>,
    /// The service that sends messages and reads message history.
    pub messages: Messages,
    /// The service for profiles, friends, blocking and signals (notifications in a user's system log).
    pub relations: Relations,
    /// The service that removes content: recalling messages, trimming old records, retention and erasing users.
    pub removals: Removals,
    /// The service that imports data into this cluster.
    pub imports: Imports,
    /// Delivery and read receipts.
    pub receipts: Receipts,
    /// Message search.
    #[doc(hidden)]
    pub search: Arc<Search>,
    /// Streamed messages.
    #[doc(hidden)]
    pub streams: Arc<Streams>,
    /// Calls.
    #[doc(hidden)]
    pub calls: Arc<Calls>,
    /// End-to-end encryption.
    #[doc(hidden)]
    pub keys: Keys,
}

impl Services {
    /// Creates the services over a node's shards. Must be called inside a runtime, because it starts tasks that
    /// replicate receipts and finish work that another node left incomplete.
    pub fn new(sequencer: Arc<Sequencer>, limits: Arc<Limits>) -> Services {
        Services::with_clock(sequencer, limits, Arc::new(SystemClock))
    }

    /// Like `new`, with a custom clock. The clock does not affect the timestamps in log entries.
    pub fn with_clock(sequencer: Arc<Sequencer>, limits: Arc<Limits>, clock: Arc<dyn Clock>) -> Services {
        Services::start(sequencer, limits, clock, u64::MAX)
    }

    /// Like `new`, with a limit on the memory of the password hashes that run at once.
    #[doc(hidden)]
    pub fn with_hashing_memory(sequencer: Arc<Sequencer>, limits: Arc<Limits>, bytes: u64) -> Services {
        Services::start(sequencer, limits, Arc::new(SystemClock), bytes)
    }

    fn start(sequencer: Arc<Sequencer>, limits: Arc<Limits>, clock: Arc<dyn Clock>, hashing_bytes: u64) -> Services {
        let limits = Live::from(limits);
        let signals = RateLimiter::new(Rate::UserSignals, &limits, &sequencer, &clock);
        let additions = RateLimiter::new(Rate::UserGroupAdditions, &limits, &sequencer, &clock);
        let encrypted_joins = RateLimiter::new(Rate::EncryptedJoins, &limits, &sequencer, &clock);
        let confirmations = confirm::RecheckSchedule::default();
        let list_order = conversation::order::ListOrder::default();
        let core = Arc::new(ServiceContext {
            sequencer,
            limits,
            clock,
            signals,
            additions,
            encrypted_joins,
            confirmations,
            list_order,
            before_send: OnceLock::new(),
        });
        serve_queries(&core);
        tokio::spawn(recovery::resume_unfinished_operations_loop(Arc::downgrade(&core)));
        tokio::spawn(conversation::erasure_recovery::run_erasure_recovery(Arc::downgrade(&core)));
        tokio::spawn(group::run_bot_recovery(Arc::downgrade(&core)));
        tokio::spawn(crate::place_index::build_place_index(Arc::downgrade(&core.sequencer)));
        let opens = Arc::new(OpenDirectCache::new());
        let media = Arc::new(Media::new(Arc::clone(&core)));
        let messages = Messages::new(Arc::clone(&core), Arc::clone(&opens), Arc::clone(&media));
        let removals = || Removals::new(Arc::clone(&core), Arc::clone(&media), Arc::clone(&messages.sender));
        let receipts = Receipts::start(Arc::clone(&core));
        Services {
            accounts: Accounts::new(Arc::clone(&core), hashing_bytes),
            audit: Audit::new(Arc::clone(&core)),
            backend: Backend::start(Arc::clone(&core)),
            bots: Bots::new(Arc::clone(&core)),
            calls: Calls::new(Arc::clone(&messages.sender), Arc::clone(&opens), receipts.handle(), removals()),
            keys: Keys::new(Arc::clone(&core), Arc::clone(&opens)),
            conversations: Conversations::new(Arc::clone(&core), opens),
            devices: Devices::new(Arc::clone(&core)),
            groups: Groups::new(Arc::clone(&core)),
            relations: Relations::new(Arc::clone(&core)),
            removals: removals(),
            streams: Streams::start(Arc::clone(&core), Arc::clone(&messages.sender), removals()),
            messages,
            imports: Imports::new(Arc::clone(&core), Arc::clone(&media)),
            media,
            search: Search::new(Arc::clone(&core)),
            receipts,
        }
    }

    /// The limits that the services apply, which the caller may replace.
    #[doc(hidden)]
    pub fn limits(&self) -> &Live<Limits> {
        &self.removals.core().limits
    }

    /// Starts the periodic job that removes old records according to `policy`. Call it once, inside an async runtime.
    pub fn retain_by(&self, policy: RetentionPolicy) {
        self.removals.start_retention_job(policy);
    }

    /// Installs the pre-send hook. Call it once.
    pub fn ask_first(&self, before: BeforeSend) {
        self.messages.sender.ask_first(before);
    }

    /// Makes the services push `delivered` receipts to connected members immediately, through `tails`. Without this
    /// call, a receipt is pushed only once it is replicated. Call it once.
    pub fn pass_receipts_to(&self, tails: Arc<Tails>) {
        self.find_devices_in(Arc::clone(&tails));
        self.receipts.forward_receipts_to(tails);
    }

    /// Lets the receipt service look up a reader's connected devices, which it needs to update badges. A node calls
    /// this instead of [`Services::pass_receipts_to`], so that it pushes each receipt once. Only the first call has an
    /// effect.
    #[doc(hidden)]
    pub fn find_devices_in(&self, tails: Arc<Tails>) {
        self.receipts.find_devices_in(tails);
    }
}

/// Answers the queries that other nodes send for the replicas on this node.
fn serve_queries(core: &Arc<ServiceContext>) {
    let sequencer = &core.sequencer;
    query::serve::<crate::read::blocks::ReadBlocks>(sequencer, sequencer);
    query::serve::<conversation::badge::CountBadge>(sequencer, core);
    query::serve::<conversation::erasure::ListErasures>(sequencer, sequencer);
    query::serve::<conversation::order::ListSortKeys>(sequencer, core);
    query::serve::<conversation::retention::SweepShard>(sequencer, core);
    query::serve::<conversation::summaries::ReadSummaries>(sequencer, core);
    query::serve::<effects::AwaitEffects>(sequencer, sequencer);
    query::serve::<explain::FindSegment>(sequencer, sequencer);
    query::serve::<group::CountGroups>(sequencer, sequencer);
    query::serve::<import::inspect::FindErasures>(sequencer, sequencer);
    query::serve::<media::ListAbandonedMedia>(sequencer, sequencer);
    query::serve::<member::receipt_check::CheckReceipts>(sequencer, sequencer);
}

/// How long a request waits for other shards to apply the cross-shard messages (effects) that it caused.
const CROSS_SHARD_EFFECTS_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of items that one read of a shard looks up. No entry can be applied during a read.
const ITEMS_PER_READ: usize = 256;

/// State shared by all services.
struct ServiceContext {
    sequencer: Arc<Sequencer>,
    limits: Live<Limits>,
    clock: Arc<dyn Clock>,
    /// Per-user rate limit on actions that notify other users through their system logs: custom signals, friend and
    /// join requests, and invitations.
    signals: RateLimiter,
    /// Per-user rate limit on creating groups and adding members.
    additions: RateLimiter,
    /// Rate limit on the joins of one user to one encrypted group, each of which makes its next sender wait.
    encrypted_joins: RateLimiter,
    confirmations: confirm::RecheckSchedule,
    list_order: conversation::order::ListOrder,
    /// The pre-send hook, if one is installed.
    before_send: OnceLock<BeforeSend>,
}

impl ServiceContext {
    fn shard_of(&self, conversation: ConversationId) -> BucketOwner<'_> {
        self.sequencer.owner_of(conversation)
    }

    /// The shard with an id from this node's shard table.
    fn shard(&self, id: ShardId) -> &Arc<ShardHandle> {
        self.sequencer.handle(id).expect("every data shard has a handle")
    }

    /// The ids of the live data shards.
    fn all_shards(&self) -> Vec<ShardId> {
        live_shards(&self.sequencer)
    }

    /// A user's home shard, which holds their account.
    fn home_shard_of(&self, user: UserId) -> BucketOwner<'_> {
        self.shard_of(ConversationId::system(user))
    }

    /// Whether an account exists.
    async fn account_exists(&self, user: UserId) -> Result<bool, RequestError> {
        if !is_user_id(user) {
            return Ok(false);
        }
        Ok(self
            .find_with_retry_after_catch_up(self.home_shard_of(user), |state| {
                has_live_account(state, user).then_some(())
            })
            .await?
            .is_some())
    }

    /// Returns the `users` that satisfy a predicate, which is evaluated on the shard that holds each user's account,
    /// with one linearizable read per shard. Invalid user ids are dropped.
    async fn filter_users_by_account_state(
        &self,
        users: &[UserId],
        is_so: impl Fn(&StateView<'_>, UserId) -> bool,
    ) -> Result<Vec<UserId>, RequestError> {
        let users = users.iter().copied().filter(|user| is_user_id(*user));
        self.filter_with_linearizable_reads(users, |user| ConversationId::system(*user), is_so).await
    }

    /// Returns the items that satisfy the predicate `is_so`, with one linearizable read per shard. The function `home`
    /// maps each item to a conversation, and the item is checked on that conversation's shard.
    async fn filter_with_linearizable_reads<T: Copy>(
        &self,
        all: impl IntoIterator<Item = T>,
        home: impl Fn(&T) -> ConversationId,
        is_so: impl Fn(&StateView<'_>, T) -> bool,
    ) -> Result<Vec<T>, RequestError> {
        let (all, is_so) = (Vec::from_iter(all), &is_so);
        let read_shards = || {
            let mut reads = Vec::new();
            for (shard, here) in self.group_by_shard(all.clone(), &home) {
                reads.push(shard.read_linearizable(move |state| {
                    here.iter().copied().filter(|one| is_so(state, *one)).collect::<Vec<_>>()
                }));
            }
            try_concurrently(reads)
        };
        Ok(self.sequencer.across_splits(read_shards).await?.into_iter().flatten().collect())
    }

    /// Calls `map` for each item on its shard, reading the shards concurrently. Returns the results in the order of
    /// `items`.
    async fn map_on_shards<I, T>(
        &self,
        items: &[I],
        home: impl Fn(&I) -> ConversationId,
        map: impl Fn(&StateView<'_>, &I) -> T,
    ) -> Result<Vec<T>, RequestError> {
        let map = &map;
        let read_shards = || {
            let mut reads = Vec::new();
            for (shard, positions) in self.group_by_shard(0..items.len(), |position| home(&items[*position])) {
                for positions in positions.chunks(ITEMS_PER_READ).map(<[usize]>::to_vec) {
                    reads.push(shard.look(move |state| {
                        positions.iter().map(|&position| (position, map(state, &items[position]))).collect::<Vec<_>>()
                    }));
                }
            }
            try_concurrently(reads)
        };
        let mut results: Vec<(usize, T)> =
            self.sequencer.across_splits(read_shards).await?.into_iter().flatten().collect();
        results.sort_unstable_by_key(|(position, _)| *position);
        Ok(results.into_iter().map(|(_, result)| result).collect())
    }

    /// Like `map_on_shards`, but sees every write that was acknowledged before the call.
    async fn map_linearizably<I, T>(
        &self,
        items: &[I],
        home: impl Fn(&I) -> ConversationId,
        map: impl Fn(&StateView<'_>, &I) -> T,
    ) -> Result<Vec<T>, RequestError> {
        let shards = self.group_by_shard(0..items.len(), |position| home(&items[*position]));
        let barriers: Vec<_> =
            shards.iter().map(|(shard, _)| self.sequencer.read_barrier_across_splits(shard.id())).collect();
        try_concurrently(barriers).await?;
        self.map_on_shards(items, home, map).await
    }

    /// Calls `map` for each user on the shard that holds their account, with one read per shard. Returns the results in
    /// the order of `users`, omitting each `None`.
    async fn map_users_on_home_shards<T>(
        &self,
        users: &[UserId],
        map: impl Fn(&StateView<'_>, UserId) -> Option<T>,
    ) -> Result<Vec<T>, RequestError> {
        let users: Vec<UserId> = users.iter().copied().filter(|user| is_user_id(*user)).collect();
        let home = |user: &UserId| ConversationId::system(*user);
        let read = |state: &StateView<'_>, user: &UserId| (state.user(*user).is_some(), map(state, *user));
        let mut results = self.map_on_shards(&users, home, read).await?;
        // An account that a replica lacks may have just been created, so catch up with the leaders and read again.
        let unknown: Vec<usize> = (0..users.len()).filter(|&position| !results[position].0).collect();
        let users: Vec<UserId> = unknown.iter().map(|&position| users[position]).collect();
        let stale: Vec<_> = users.iter().map(|user| self.home_shard_of(*user)).collect();
        self.catch_up_shards(stale).await?;
        let again = self.map_on_shards(&users, home, read).await?;
        unknown.into_iter().zip(again).for_each(|(position, result)| results[position] = result);
        Ok(results.into_iter().filter_map(|(_, result)| result).collect())
    }

    /// Groups items by shard, in ascending shard order. The callback `home` maps each item to a conversation, and the
    /// item goes to that conversation's shard.
    fn group_by_shard<T>(
        &self,
        all: impl IntoIterator<Item = T>,
        home: impl Fn(&T) -> ConversationId,
    ) -> Vec<(&Arc<ShardHandle>, Vec<T>)> {
        let mut places: BTreeMap<ShardId, (&Arc<ShardHandle>, Vec<T>)> = BTreeMap::new();
        for one in all {
            let shard = self.sequencer.handle_of(home(&one));
            places.entry(shard.id()).or_insert_with(|| (shard, Vec::new())).1.push(one);
        }
        places.into_values().collect()
    }

    /// Proposes one command and waits for its outcome. A refusal by the state machine is returned as an error.
    async fn execute(&self, shard: BucketOwner<'_>, command: Command) -> Result<Outcome, RequestError> {
        accepted(shard.execute(command).await)
    }

    /// Generates a UUIDv7, for a command that no client has given an id.
    fn new_request_id(&self) -> ClientMsgId {
        let random: u128 = rand::random();
        let time = u128::from(self.clock.now().0) << 80;
        ClientMsgId(time | 7 << 76 | (random >> 116) << 64 | 0b10 << 62 | (random & ((1 << 62) - 1)))
    }

    /// Applies the per-user rate limit to an action that writes a notification (a signal) to another user's system log.
    async fn check_signal_rate(&self, from: UserId) -> Result<(), RequestError> {
        self.check_user_rate(&self.signals, from, "too many requests that notify other users").await
    }

    /// Applies the rate limit to creating a group or adding members.
    async fn check_member_addition_rate(&self, by: UserId) -> Result<(), RequestError> {
        self.check_user_rate(&self.additions, by, "too many groups created or members added").await
    }

    async fn check_user_rate(&self, rates: &RateLimiter, by: UserId, too_many: &str) -> Result<(), RequestError> {
        if by == SYSTEM_USER || rates.allows(ConversationId::system(by)).await {
            return Ok(());
        }
        Err(RequestError::later(Code::RateLimited, too_many, rates.retry_after()))
    }

    /// Proposes a change to a user's data on the shard that holds their account.
    async fn propose_user_change(&self, user: UserId, change: People) -> Result<(), RequestError> {
        if !is_user_id(user) {
            return Err(no_such_user());
        }
        let may_remove_devices =
            matches!(change, People::SignOut { .. } | People::SetPassword { .. } | People::SetStanding { .. });
        self.execute(self.home_shard_of(user), Command::People(Box::new(change))).await?;
        if may_remove_devices { self.wait_for_device_notices(user).await } else { Ok(()) }
    }
}

/// Whether the user has an account that has not been deleted.
fn has_live_account(state: &StateView<'_>, user: UserId) -> bool {
    state.user(user).is_some_and(|row| row.is_there())
}

/// Whether a number is a valid user id.
fn is_user_id(user: UserId) -> bool {
    user.0 != 0 && user.0 < ConversationId::ID_LIMIT
}

/// Checks the version and variant bits of a UUIDv7. Its timestamp is checked later, by the state machine.
fn is_uuid_v7(id: ClientMsgId) -> bool {
    (id.0 >> 76) & 0xf == 7 && (id.0 >> 62) & 0b11 == 0b10
}

fn check_request_id(request: ClientMsgId) -> Result<(), RequestError> {
    is_uuid_v7(request).then_some(()).ok_or_else(|| RequestError::new(Code::BadField, "request_id: not a UUIDv7"))
}

/// Parses a conversation id. A malformed id gives the error "no such conversation". So do the ids of the audit log
/// and the log of reports, which must not be read, trimmed or changed as conversations.
fn parse_conversation_id(conversation: ConversationId) -> Result<ConversationName, RequestError> {
    match conversation.name() {
        Some(ConversationName::System(SYSTEM_USER | ReportLog::OWNER)) | None => Err(no_such_conversation()),
        Some(name) => Ok(name),
    }
}

/// The error for both a conversation that does not exist and one that the caller may not see.
fn no_such_conversation() -> RequestError {
    RequestError::new(Code::NoSuchConversation, "no such conversation")
}

fn not_member_error() -> RequestError {
    RequestError::new(Code::NotMember, "not a member of this conversation")
}

fn no_such_user() -> RequestError {
    RequestError::new(Code::NoSuchUser, "no such user")
}

fn timeout(what: &str) -> RequestError {
    RequestError::later(Code::Timeout, format!("{what} took too long; try again"), Duration::from_millis(200))
}
