//! The services: they validate each request against applied state and turn it into commands. Each feature has one
//! module, and [`Services`] holds them all.
//!
//! A service checks a request in order to refuse it early and with a reason. The final decision is made by the shard's
//! state machine, in log order. This replica's state may lag behind the leader's, so a check that can refuse a request
//! either uses a linearizable read or confirms the refusal through `confirm.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use logstore::id::{ClientMsgId, ConversationId, ConversationName, ShardId, UserId};
use sequencer::state::{AuditLog, SYSTEM_USER, StateView};
use sequencer::{Clock, Command, Outcome, People, Sequencer, Shard, SystemClock};

use crate::outbound::before_send::BeforeSend;
use crate::tail::Tails;
use crate::{Code, Limits, RequestError};

mod account;
mod audit;
mod backend;
mod bot;
mod catch_up;
mod confirm;
mod contact;
mod conversation;
mod explain;
mod fixed_limits;
mod group;
mod import;
mod media;
mod member;
mod message;
mod name;
pub(crate) mod push;
mod rate_limit;
mod recovery;
mod tags;

pub use crate::outgoing::Outgoing;
pub use crate::read::summary::ConversationSummary;
/// The former name of [`confusable_skeletons`].
pub use account::skeleton::confusable_skeletons as looks_of;
pub use account::skeleton::{NameMatch, confusable_skeletons, is_same_name, name_keys};
pub use account::{Accounts, Named, SessionGrant};
pub use audit::{Audit, StoredAuditEntry};
pub use backend::{Backend, BroadcastStatus, GroupSummary, UserPage, UserSummary, is_service_key};
pub use bot::{BotView, Bots, KeyGrant, is_api_key};
pub use contact::{Card, ContactPage, ContactView, Relations, WantedContacts};
pub use conversation::removal::{ErasureStatus, Removals, TrimDone};
pub use conversation::retention::{RetentionPolicy, Swept};
pub use conversation::{Conversations, Page};
pub use explain::{Explanation, ExplanationScope, Finding, MessageState, Recipient};
pub use group::{ConfirmedPage, GroupInfo, Groups, MembersPage, NewLink, Unanswered};
pub use import::check::CheckedAccount;
pub use import::live::{Found, FoundConversation, Imports};
pub use media::{Download, Media, MediaPolicy, MediaSwept, Upload};
pub use member::readers::{ReadersPage, ReadersQuery};
pub use member::receipt::Receipts;
pub use message::changes::{ReactorsPage, VersionsPage};
pub use message::forward::Forward;
pub use message::send::{Done, Gathering};
pub use message::{HistoryPage, HistoryQuery, Messages, SendOutcome, check_count, check_message};
pub use push::registration::Devices;

use conversation::direct::OpenDirectCache;
use rate_limit::{RATE_RETRY_AFTER, RateLimiter};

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
}

impl Services {
    /// Creates the services over a node's shards. Must be called inside a runtime, because it starts tasks that
    /// replicate receipts and finish work that another node left incomplete.
    pub fn new(sequencer: Arc<Sequencer>, limits: Arc<Limits>) -> Services {
        Services::with_clock(sequencer, limits, Arc::new(SystemClock))
    }

    /// Like `new`, with a custom clock. The clock does not affect the timestamps in log entries.
    pub fn with_clock(sequencer: Arc<Sequencer>, limits: Arc<Limits>, clock: Arc<dyn Clock>) -> Services {
        let (signals, additions) = (RateLimiter::new(limits.user_signals), RateLimiter::new(limits.user_group_adds));
        let confirmations = confirm::RecheckSchedule::default();
        let core = Arc::new(ServiceContext { sequencer, limits, clock, signals, additions, confirmations });
        tokio::spawn(recovery::resume_unfinished_operations_loop(Arc::downgrade(&core)));
        tokio::spawn(crate::place_index::build_place_index(Arc::downgrade(&core.sequencer)));
        let opens = Arc::new(OpenDirectCache::new());
        let media = Arc::new(Media::new(Arc::clone(&core)));
        let messages = Messages::new(Arc::clone(&core), Arc::clone(&opens), Arc::clone(&media));
        Services {
            accounts: Accounts::new(Arc::clone(&core)),
            audit: Audit::new(Arc::clone(&core)),
            backend: Backend::start(Arc::clone(&core)),
            bots: Bots::new(Arc::clone(&core)),
            conversations: Conversations::new(Arc::clone(&core), opens),
            devices: Devices::new(Arc::clone(&core)),
            groups: Groups::new(Arc::clone(&core)),
            relations: Relations::new(Arc::clone(&core)),
            removals: Removals::new(Arc::clone(&core), Arc::clone(&media), Arc::clone(&messages.sender)),
            messages,
            media,
            imports: Imports::new(Arc::clone(&core)),
            receipts: Receipts::start(core),
        }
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
        self.receipts.forward_receipts_to(tails);
    }
}

/// How long a request waits for other shards to apply the cross-shard messages (effects) that it caused.
const CROSS_SHARD_EFFECTS_TIMEOUT: Duration = Duration::from_secs(5);

/// State shared by all services.
struct ServiceContext {
    sequencer: Arc<Sequencer>,
    limits: Arc<Limits>,
    clock: Arc<dyn Clock>,
    /// Per-user rate limit on actions that notify other users through their system logs: custom signals, friend and
    /// join requests, and invitations.
    signals: RateLimiter<UserId>,
    /// Per-user rate limit on creating groups and adding members.
    additions: RateLimiter<UserId>,
    confirmations: confirm::RecheckSchedule,
}

impl ServiceContext {
    fn shard_of(&self, conversation: ConversationId) -> &Arc<Shard> {
        self.sequencer.shard_of(conversation)
    }

    /// A user's home shard, which holds their account.
    fn home_shard_of(&self, user: UserId) -> &Arc<Shard> {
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
        let mut those = Vec::new();
        for (shard, here) in self.group_by_shard(all, home) {
            let found =
                |state: &StateView<'_>| here.iter().copied().filter(|one| is_so(state, *one)).collect::<Vec<_>>();
            those.extend(shard.read_linearizable(|state, _| found(state)).await?);
        }
        Ok(those)
    }

    /// Calls `map` for each user on the shard that holds their account, with one read per shard. Returns the results in
    /// the order of `users`, omitting each `None`.
    async fn map_users_on_home_shards<T>(
        &self,
        users: &[UserId],
        map: impl Fn(&StateView<'_>, UserId) -> Option<T>,
    ) -> Result<Vec<T>, RequestError> {
        let mut results: Vec<Option<T>> = users.iter().map(|_| None).collect();
        let places = users.iter().copied().enumerate().filter(|(_, user)| is_user_id(*user));
        let mut stale = Vec::new();
        for (shard, here) in self.group_by_shard(places, |(_, user)| ConversationId::system(*user)) {
            if !map_users_on_shard(shard, &here, &map, &mut results).await? {
                stale.push((shard, here));
            }
        }
        // An account that is missing locally may have just been created, so catch up with the leaders and read again.
        self.catch_up_shards(stale.iter().map(|(shard, _)| *shard).collect::<Vec<_>>()).await?;
        for (shard, here) in stale {
            map_users_on_shard(shard, &here, &map, &mut results).await?;
        }
        Ok(results.into_iter().flatten().collect())
    }

    /// Groups items by shard, in ascending shard order. The callback `home` maps each item to a conversation, and the
    /// item goes to that conversation's shard.
    fn group_by_shard<T>(
        &self,
        all: impl IntoIterator<Item = T>,
        home: impl Fn(&T) -> ConversationId,
    ) -> Vec<(&Arc<Shard>, Vec<T>)> {
        let mut places: BTreeMap<ShardId, (&Arc<Shard>, Vec<T>)> = BTreeMap::new();
        for one in all {
            let shard = self.shard_of(home(&one));
            places.entry(shard.id()).or_insert_with(|| (shard, Vec::new())).1.push(one);
        }
        places.into_values().collect()
    }

    /// Proposes one command and waits for its outcome. A refusal by the state machine is returned as an error.
    async fn execute(&self, shard: &Shard, command: Command) -> Result<Outcome, RequestError> {
        match shard.execute(command).await {
            Ok(Outcome::Refused(refusal)) => Err(refusal.into()),
            Ok(outcome) => Ok(outcome),
            Err(capacity) => Err(capacity.into()),
        }
    }

    /// Applies the per-user rate limit to an action that writes a notification (a signal) to another user's system log.
    fn check_signal_rate(&self, from: UserId) -> Result<(), RequestError> {
        self.check_user_rate(&self.signals, from, "too many requests that notify other users")
    }

    /// Applies the rate limit to creating a group or adding members.
    fn check_member_addition_rate(&self, by: UserId) -> Result<(), RequestError> {
        self.check_user_rate(&self.additions, by, "too many groups created or members added")
    }

    fn check_user_rate(&self, rates: &RateLimiter<UserId>, by: UserId, too_many: &str) -> Result<(), RequestError> {
        if by == SYSTEM_USER {
            return Ok(());
        }
        match &rates.count(self.clock.now(), std::iter::once(by))[..] {
            [] => Ok(()),
            _ => Err(RequestError::later(Code::RateLimited, too_many, RATE_RETRY_AFTER)),
        }
    }

    /// Proposes a change to a user's data on the shard that holds their account.
    async fn propose_user_change(&self, user: UserId, change: People) -> Result<(), RequestError> {
        if !is_user_id(user) {
            return Err(no_such_user());
        }
        self.execute(self.home_shard_of(user), Command::People(Box::new(change))).await.map(drop)
    }

    /// Waits until the shards in `to` have applied all cross-shard messages (effects) that shard `from` has sent them
    /// so far.
    async fn wait_for_effects(&self, from: &Shard, to: &[ShardId]) -> Result<(), RequestError> {
        from.fresh().await?;
        let last: Vec<u64> = from.read(|state, _| to.iter().map(|to| state.last_effect_for(*to)).collect());
        let is_done = |state: &StateView<'_>| to.iter().zip(&last).all(|(to, last)| state.has_carried(*to, *last));
        let done = from.wait_for(CROSS_SHARD_EFFECTS_TIMEOUT, |state| is_done(state).then_some(())).await;
        done.ok_or_else(|| timeout("updating the conversation"))
    }
}

/// Calls `map` for each (position, user) pair and stores the result in `results` at that position. Returns whether the
/// shard has an account for every one of the users.
async fn map_users_on_shard<T>(
    shard: &Shard,
    users: &[(usize, UserId)],
    map: &impl Fn(&StateView<'_>, UserId) -> Option<T>,
    results: &mut [Option<T>],
) -> Result<bool, RequestError> {
    let knows_all = shard.look(|state, _| {
        users.iter().for_each(|&(position, user)| results[position] = map(state, user));
        users.iter().all(|&(_, user)| state.user(user).is_some())
    });
    Ok(knows_all.await?)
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

/// Parses a conversation id. A malformed id gives the error "no such conversation". So does the id of the audit log,
/// which must not be read, trimmed or changed as a conversation.
fn parse_conversation_id(conversation: ConversationId) -> Result<ConversationName, RequestError> {
    conversation.name().filter(|_| conversation != AuditLog::conversation()).ok_or_else(no_such_conversation)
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
