//! Webhooks: notify other servers of stored messages, group changes, reports and presence changes.
//!
//! ```text
//!   a shard's log ──▶ events ──▶ bodies ──▶ one receiver        independently per hook and shard
//!        ▲                                      │
//!        └── position: delivered up to here ◀───┘
//! ```
//!
//! A bot may also have a webhook, which receives the messages of its conversations.
//!
//! Invariants: a receiver gets every logged event since its webhook was created at least once, in order within a
//! conversation. An unresponsive receiver is retried, and does not delay other receivers. If a receiver answers 410
//! Gone, its webhook is disabled until it is updated or replayed.

mod bot_filter;
mod disabled;
mod position;
mod presence_changes;
mod queue;
mod sender;

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures::future::BoxFuture;
use hashbrown::{HashMap, HashSet};
use logstore::id::{ConversationId, LogIndex, ShardId, TimeMs, UserId};
use parking_lot::Mutex;
use sequencer::state::{Followers, StateView};
use sequencer::{Record, ReplicaTasks, Sequencer, ShardHandle};
use skein_model::FIXED_LIMITS;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// The former name of [`WebhookEvent`].
#[doc(hidden)]
pub use self::WebhookEvent as Told;
pub use position::Position;

use crate::all_shards::on_all_shards;
use crate::outbound::follower;
use crate::outbound::http::outcome::{AttemptResult, Pushed};
use crate::outbound::http::signed::Webhook;
use crate::outbound::settings::{NAME_BYTES_MAX, is_valid_name};
use crate::scheduling::concurrent::try_concurrently;
use crate::tail::Presence;
use crate::{Code, RequestError, query};
use disabled::DisabledFlag;
use presence_changes::PresenceChanges;
use sender::HookSender;

/// The prefix added to a webhook's name to form its key in the cluster metadata. The same key names the webhook's
/// position in each shard's log (its log follower).
pub(crate) const PREFIX: &str = "webhook/";
/// The name prefix of bots' webhooks, which cannot occur in the name of any other webhook. Retention deletes old
/// records without waiting for bots' webhooks to deliver them.
const BOT_PREFIX: &str = sequencer::restore::access::BOT_WEBHOOK_PREFIX;
/// Maximum number of webhooks created by administrators. Each webhook runs one task per replica and reads every stored
/// record.
const HOOKS_MAX: usize = FIXED_LIMITS.webhooks;
/// Maximum total number of bot webhooks, even if the configured limit is higher.
const BOT_HOOKS_MAX: usize = 32;
// Each webhook and bot webhook follows a shard's log, and so do push notifications. A shard's limit on log followers
// must allow for all of them.
const _: () = assert!(1 + HOOKS_MAX + BOT_HOOKS_MAX <= Followers::MAX);
/// Maximum combined size of URL and secret, because a hook must fit in one cluster metadata value.
const URL_AND_SECRET_BYTES_MAX: usize = FIXED_LIMITS.webhook_text_bytes;
/// The word in a webhook's stored list of events that subscribes it to reports. [`Wanted`] has no field for it, because
/// programs build that struct from all its fields.
const REPORTS_WORD: &str = "reports";
/// The interval between checks for changes to the set of webhooks.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A client for one webhook receiver.
pub trait Post: Send + Sync {
    /// Delivers one request body to the webhook's receiver. The same body may be delivered more than once.
    fn post(&self, body: Bytes) -> BoxFuture<'_, Pushed>;

    /// Like `post`, but also returns the details of the response, such as the HTTP status.
    fn attempt(&self, body: Bytes) -> BoxFuture<'_, AttemptResult> {
        Box::pin(async move { AttemptResult::from(self.post(body).await) })
    }
}

impl Post for Webhook {
    fn post(&self, body: Bytes) -> BoxFuture<'_, Pushed> {
        Box::pin(Webhook::post(self, body))
    }

    fn attempt(&self, body: Bytes) -> BoxFuture<'_, AttemptResult> {
        Box::pin(Webhook::attempt(self, body))
    }
}

/// Supplies the transport and payload encoding for webhooks.
pub trait Outside: Send + Sync {
    /// Creates a client for the HTTP endpoint that receives a webhook's events, or reports what is wrong with its URL
    /// or secret.
    fn receiver(&self, name: &str, url: &str, secret: &str) -> Result<Arc<dyn Post>, String>;

    /// Creates a webhook client as `receiver` does, but for a URL that a user supplied. Such a URL must not give the
    /// user access to addresses that only this server can reach.
    fn receiver_of_user(&self, name: &str, url: &str, secret: &str) -> Result<Arc<dyn Post>, String>;

    /// Encodes the body of a webhook request that reports these records of a shard.
    fn records(&self, told: &WebhookEvent<'_>, records: &[Record]) -> Bytes;

    /// Encodes the webhook payload that reports users' presence (online status) as of `now`.
    fn presences(&self, hook: &str, presences: &[Presence], now: TimeMs) -> Bytes;
}

/// Identifies the webhook and the shard that a payload of events belongs to.
#[derive(Clone, Copy, Debug)]
pub struct WebhookEvent<'a> {
    /// The hook's name.
    pub hook: &'a str,
    /// The shard.
    pub shard: ShardId,
    /// The index of the log entry that created the webhook on this shard, or that last rewound the webhook's position
    /// to replay events. It distinguishes replayed events from the originals.
    pub begun: LogIndex,
}

/// The kinds of event that a webhook subscribes to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Wanted {
    /// Whether the receiver is notified when a message is stored or recalled.
    pub messages: bool,
    /// Whether the webhook receives events for membership changes and other group changes.
    pub groups: bool,
    /// Presence changes.
    pub presence: bool,
}

/// A webhook's configuration.
#[derive(Clone, PartialEq, Eq)]
pub struct Hook {
    /// The hook's name.
    pub name: String,
    /// The receiver's URL.
    pub url: String,
    /// One or more signing secrets, separated by spaces.
    pub secret: String,
    /// The events that the webhook subscribes to.
    pub wanted: Wanted,
}

/// Formats the webhook without its secret.
impl fmt::Debug for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Hook { name, url, secret: _, wanted } = self;
        f.debug_struct("Hook").field("name", name).field("url", url).field("wanted", wanted).finish_non_exhaustive()
    }
}

/// The cluster's webhooks, and this node's delivery tasks for them.
pub struct Hooks {
    sequencer: Arc<Sequencer>,
    outside: Arc<dyn Outside>,
    running: Mutex<HashMap<String, RunningHook>>,
    /// Serializes the creation of webhooks on this node. It is held from counting the existing webhooks until the new
    /// one is stored. Other nodes may create one at the same time, so the limit on webhooks can be exceeded by at most
    /// one per node.
    making: tokio::sync::Mutex<()>,
}

struct RunningHook {
    hook: Hook,
    wants_reports: bool,
    presence_changes: Arc<PresenceChanges>,
    /// The task that delivers presence changes.
    presence: Option<JoinHandle<()>>,
    /// The tasks that deliver the logs of this node's replicas.
    logs: Option<ReplicaTasks>,
}

impl Drop for RunningHook {
    fn drop(&mut self) {
        self.presence.iter().for_each(JoinHandle::abort);
        if let (Some(logs), Ok(runtime)) = (self.logs.take(), Handle::try_current()) {
            runtime.spawn(logs.stop());
        }
    }
}

impl Hooks {
    /// Starts delivering events to all current and future webhooks, for the shards that this node leads. Delivery stops
    /// when the result is dropped. Must be called inside a Tokio runtime.
    pub fn start(sequencer: Arc<Sequencer>, outside: Arc<dyn Outside>) -> Arc<Hooks> {
        query::serve::<position::FindReplayStart>(&sequencer, &sequencer);
        let is_read_only = sequencer.is_read_only();
        let hooks = Arc::new(Hooks { sequencer, outside, running: Mutex::default(), making: Default::default() });
        if !is_read_only {
            tokio::spawn(poll_for_hook_changes(Arc::downgrade(&hooks)));
        }
        hooks
    }

    /// Lists the webhooks that administrators have set up, ordered by name.
    pub fn list(&self) -> Vec<Hook> {
        self.all_hooks().into_iter().filter(|hook| hook.bot().is_none()).collect()
    }

    /// Returns the webhook of the given bot, if it has one.
    pub fn of_bot(&self, bot: UserId) -> Option<Hook> {
        self.all_hooks().into_iter().find(|hook| hook.bot() == Some(bot))
    }

    fn all_hooks(&self) -> Vec<Hook> {
        let facts = self.sequencer.facts();
        let hooks = facts.iter().filter(|(fact, _)| is_hook_metadata_key(fact));
        hooks
            .filter_map(|(fact, text)| Hook::from_metadata_value(fact.strip_prefix(PREFIX).unwrap_or(fact), text))
            .collect()
    }

    /// Returns a hook's log position on each shard. The receiver has accepted all events up to that position.
    pub async fn positions(&self, name: &str) -> Result<Vec<(ShardId, LogIndex)>, RequestError> {
        let name = &follower(name);
        let found = on_all_shards(&self.sequencer, |shard| async move {
            follower::position(shard, name).await.map(|position| Some(shard.id()).zip(position))
        });
        Ok(found.await?.into_iter().flatten().collect())
    }

    /// Like [`Hooks::positions`], but only for the shards that have a replica on this node.
    pub fn reached(&self, name: &str) -> Vec<(ShardId, LogIndex)> {
        let name = follower(name);
        let reached = self.sequencer.local_replicas().into_iter().filter_map(|shard| {
            let follower = shard.read(|state, _| state.follower(&name))?;
            Some((shard.id(), follower.upto))
        });
        reached.collect()
    }

    /// Whether a hook is disabled because its receiver answered 410 Gone.
    pub fn is_disabled(&self, hook: &Hook) -> bool {
        DisabledFlag::of(&self.sequencer, hook).is_set()
    }

    /// Creates or updates a webhook, and enables it. A new webhook receives events from now on. An existing webhook
    /// keeps its secret if `hook` has no secret.
    pub async fn set(&self, hook: Hook) -> Result<(), RequestError> {
        self.set_with_reports(hook, false).await
    }

    /// Like [`Hooks::set`], and says whether the webhook receives users' reports.
    #[doc(hidden)]
    pub async fn set_with_reports(&self, mut hook: Hook, wants_reports: bool) -> Result<(), RequestError> {
        let _alone = self.making.lock().await;
        hook.secret = self.given_or_stored_hook_secret(&hook);
        self.validate_admin_hook(&hook, wants_reports)?;
        self.store_hook(hook, wants_reports).await
    }

    /// Whether a webhook receives users' reports. A bot's never does.
    #[doc(hidden)]
    pub fn wants_reports(&self, hook: &Hook) -> bool {
        let facts = self.sequencer.facts();
        let events = facts.get(&follower(&hook.name)).and_then(|stored| stored.lines().next());
        events.is_some_and(|events| events.split(',').any(|word| word == REPORTS_WORD))
    }

    /// Creates or updates a bot's webhook, provided that fewer than `most` other bots have a webhook. The webhook
    /// receives other users' records in the bot's conversations. Returns the signing secret if it was newly generated.
    pub async fn set_of_bot(
        &self,
        bot: UserId,
        url: String,
        secret: String,
        most: u64,
    ) -> Result<Option<String>, RequestError> {
        let _alone = self.making.lock().await;
        let wanted = Wanted { messages: true, groups: true, presence: false };
        let mut hook = Hook { name: format!("{BOT_PREFIX}{}", bot.0), url, secret, wanted };
        hook.secret = self.given_or_stored_hook_secret(&hook);
        let made = hook.secret.is_empty().then(new_secret);
        hook.secret = made.clone().unwrap_or(hook.secret);
        let others = self.all_hooks().iter().filter(|other| other.bot().is_some_and(|other| other != bot)).count();
        if others as u64 >= most.min(BOT_HOOKS_MAX as u64) {
            return Err(RequestError::new(Code::LimitReached, "the server's limit on bot webhooks has been reached"));
        }
        self.check_hook_url_and_secret(&hook)?;
        self.store_hook(hook, false).await?;
        Ok(made)
    }

    /// Returns the secret in `hook`, or if that is empty, the secret of the stored webhook with the same name.
    fn given_or_stored_hook_secret(&self, hook: &Hook) -> String {
        let given = hook.secret.split_whitespace().collect::<Vec<_>>().join(" ");
        let known = || self.all_hooks().into_iter().find(|known| known.name == hook.name).map(|known| known.secret);
        if given.is_empty() { known().unwrap_or_default() } else { given }
    }

    async fn store_hook(&self, hook: Hook, wants_reports: bool) -> Result<(), RequestError> {
        let name = follower(&hook.name);
        let is_new = self.sequencer.current_facts().await?.get(&name).is_none();
        let follows_logs = hook.wanted.includes_events_from_shard_logs() || wants_reports;
        on_all_shards(&self.sequencer, |shard| update_follower(shard, &name, follows_logs, is_new)).await?;
        self.sequencer.tell(&name, Some(&hook.to_metadata_value(wants_reports))).await?;
        DisabledFlag::of(&self.sequencer, &hook).clear().await?;
        // Start the webhook's delivery tasks now, so that events right after this call returns are reported.
        self.reconcile_tasks();
        Ok(())
    }

    /// Applies the changes that other nodes have made to the webhooks, without waiting for the next poll.
    #[doc(hidden)]
    pub async fn catch_up(&self) -> Result<(), RequestError> {
        self.sequencer.current_facts().await?;
        self.reconcile_tasks();
        Ok(())
    }

    /// Removes a hook.
    pub async fn remove(&self, name: &str) -> Result<(), RequestError> {
        let hook = self.existing_hook(name)?;
        let name = follower(name);
        self.sequencer.tell(&name, None).await?;
        DisabledFlag::of(&self.sequencer, &hook).clear().await?;
        on_all_shards(&self.sequencer, |shard| follower::remove(shard, &name)).await.map(drop)
    }

    /// Redelivers all events from the log position `from` onwards, and enables the webhook.
    pub async fn replay(&self, name: &str, from: Position) -> Result<(), RequestError> {
        let hook = self.existing_hook(name)?;
        if !hook.wanted.includes_events_from_shard_logs() && !self.wants_reports(&hook) {
            return Err(RequestError::new(
                Code::BadField,
                format!("webhook {name:?} receives only presence events, which are not stored and cannot be replayed"),
            ));
        }
        self.sequencer.across_splits(|| self.rewind(name, from)).await?;
        DisabledFlag::of(&self.sequencer, &hook).clear().await
    }

    async fn rewind(&self, name: &str, from: Position) -> Result<(), RequestError> {
        let (name, mut rewinds) = (follower(name), Vec::new());
        for (shard, after) in from.replay_starts(&self.sequencer).await? {
            let unknown = || RequestError::new(Code::BadField, "position: there is no such shard");
            rewinds.push(follower::set_position(self.sequencer.handle(shard).ok_or_else(unknown)?, &name, after));
        }
        try_concurrently(rewinds).await.map(drop)
    }

    /// Whether any hook subscribes to presence.
    pub fn want_presence(&self) -> bool {
        self.running.lock().values().any(|running| running.hook.wanted.presence)
    }

    /// Lists the users whom webhooks last saw as online, and those recently reported as offline. The caller must
    /// recheck these users' presence, because no presence event is produced when a user's node crashes.
    pub fn visitors(&self) -> Vec<UserId> {
        let running = self.running.lock();
        let visitors: HashSet<UserId> =
            running.values().flat_map(|running| running.presence_changes.visitors()).collect();
        visitors.into_iter().collect()
    }

    /// Queues presence changes for the webhooks that subscribe to them. Each item of `presences` must already combine
    /// what all nodes know about that user.
    pub fn visited(&self, presences: &[Presence]) {
        self.running.lock().values().for_each(|running| running.presence_changes.note(presences));
    }

    fn existing_hook(&self, name: &str) -> Result<Hook, RequestError> {
        let known = self.all_hooks().into_iter().find(|hook| hook.name == name);
        known.ok_or_else(|| RequestError::new(Code::BadField, format!("there is no webhook {name:?}")))
    }

    fn validate_admin_hook(&self, hook: &Hook, wants_reports: bool) -> Result<(), RequestError> {
        let bad = |why: String| Err(RequestError::new(Code::BadField, why));
        let hooks = self.list();
        match () {
            () if !is_valid_name(&hook.name) => {
                bad(format!("name: use lowercase letters, digits, - and _, at most {NAME_BYTES_MAX} bytes"))
            }
            () if hook.wanted == Wanted::default() && !wants_reports => {
                bad("a webhook must subscribe to at least one kind of event".into())
            }
            () if hooks.len() >= HOOKS_MAX && hooks.iter().all(|other| other.name != hook.name) => Err(
                RequestError::new(Code::LimitReached, format!("too many webhooks: at most {HOOKS_MAX} are allowed")),
            ),
            () => self.check_hook_url_and_secret(hook),
        }
    }

    /// Checks that an HTTP client can be created with the webhook's URL and secret.
    fn check_hook_url_and_secret(&self, hook: &Hook) -> Result<(), RequestError> {
        if hook.url.len() + hook.secret.len() > URL_AND_SECRET_BYTES_MAX {
            return Err(RequestError::new(
                Code::TooLong,
                format!("url and secret are too long: at most {URL_AND_SECRET_BYTES_MAX} bytes together"),
            ));
        }
        if hook.url.contains(char::is_whitespace) {
            return Err(RequestError::new(Code::BadField, "url: must not contain whitespace"));
        }
        self.create_receiver_client(hook).map(drop).map_err(|why| RequestError::new(Code::BadField, why))
    }

    fn create_receiver_client(&self, hook: &Hook) -> Result<Arc<dyn Post>, String> {
        let Hook { name, url, secret, .. } = hook;
        match hook.bot() {
            Some(_) => self.outside.receiver_of_user(name, url, secret),
            None => self.outside.receiver(name, url, secret),
        }
    }

    /// Removes the webhooks of deleted bots. Each bot is handled by the leader of the shard that holds its account.
    async fn remove_hooks_of_deleted_bots(&self) {
        for hook in self.all_hooks() {
            let Some(bot) = hook.bot() else { continue };
            let home = self.sequencer.handle_of(ConversationId::system(bot));
            // The bot's account is read from this replica, which may be stale. That is safe, because a deleted bot can
            // never be restored.
            let is_gone = |state: &StateView<'_>| state.user(bot).is_some_and(|row| !row.is_there());
            if home.leads()
                && matches!(home.look(is_gone).await, Ok(true))
                && let Err(fault) = self.remove(&hook.name).await
            {
                tracing::warn!(hook = hook.name, %fault, "cannot remove a deleted bot's webhook; will retry");
            }
        }
    }

    /// Starts and stops delivery tasks so that they match the webhooks that currently exist.
    fn reconcile_tasks(&self) {
        // Lock first, so that a concurrent call cannot apply an older list afterwards.
        let mut running = self.running.lock();
        let hooks: Vec<(bool, Hook)> =
            self.all_hooks().into_iter().map(|hook| (self.wants_reports(&hook), hook)).collect();
        running.retain(|_, old| hooks.iter().any(|(reports, hook)| *reports == old.wants_reports && *hook == old.hook));
        for (wants_reports, hook) in hooks {
            if running.contains_key(&hook.name) {
                continue;
            }
            match self.start_delivery_tasks(&hook, wants_reports) {
                Ok(started) => drop(running.insert(hook.name.clone(), started)),
                Err(why) => {
                    // Only log the failure: starting this webhook cannot succeed until its settings are changed or the
                    // node restarts.
                    tracing::warn!(hook = hook.name, why, "cannot start a webhook on this node");
                    let presence_changes = Arc::new(PresenceChanges::new(Wanted::default()));
                    let idle = RunningHook { hook, wants_reports, presence_changes, presence: None, logs: None };
                    running.insert(idle.hook.name.clone(), idle);
                }
            }
        }
    }

    fn start_delivery_tasks(&self, hook: &Hook, wants_reports: bool) -> Result<RunningHook, String> {
        let receiver = self.create_receiver_client(hook)?;
        let sending = HookSender::new(&self.sequencer, (hook, wants_reports), receiver, Arc::clone(&self.outside));
        let presence_changes = Arc::new(PresenceChanges::new(hook.wanted));
        let presence = tokio::spawn(Arc::clone(&sending).deliver_presence(Arc::clone(&presence_changes)));
        let follow = move |shard| Arc::clone(&sending).follow(shard);
        let follows_logs = hook.wanted.includes_events_from_shard_logs() || wants_reports;
        let logs = follows_logs.then(|| self.sequencer.for_each_replica(follow));
        Ok(RunningHook { hook: hook.clone(), wants_reports, presence_changes, presence: Some(presence), logs })
    }
}

impl Wanted {
    /// Whether any of the subscribed event kinds is read from the shards' logs, as all but presence events are.
    fn includes_events_from_shard_logs(self) -> bool {
        self.messages || self.groups
    }
}

impl Hook {
    /// The bot that owns this webhook, if any.
    pub fn bot(&self) -> Option<UserId> {
        self.name.strip_prefix(BOT_PREFIX)?.parse().ok().map(UserId)
    }

    /// Encodes the hook for the cluster metadata: events, secret and URL, one per line.
    fn to_metadata_value(&self, wants_reports: bool) -> String {
        let Wanted { messages, groups, presence } = self.wanted;
        let words = [(messages, "messages"), (groups, "groups"), (presence, "presence"), (wants_reports, REPORTS_WORD)];
        let wanted: Vec<&str> = words.into_iter().filter(|(is, _)| *is).map(|(_, word)| word).collect();
        format!("{}\n{}\n{}", wanted.join(","), self.secret, self.url)
    }

    /// Decodes a webhook from its cluster metadata value. Returns `None` for an unknown format, which a newer version
    /// may have written.
    fn from_metadata_value(name: &str, text: &str) -> Option<Hook> {
        let mut lines = text.splitn(3, '\n');
        let (wanted, secret, url) = (lines.next()?, lines.next()?, lines.next()?);
        let has = |word| wanted.split(',').any(|one| one == word);
        let wanted = Wanted { messages: has("messages"), groups: has("groups"), presence: has("presence") };
        Some(Hook { name: name.into(), url: url.into(), secret: secret.into(), wanted })
    }
}

/// Makes a shard store a log position for a webhook exactly if the webhook follows the logs.
async fn update_follower(
    shard: &ShardHandle,
    name: &str,
    follows_logs: bool,
    is_new: bool,
) -> Result<(), RequestError> {
    match follows_logs {
        // A removed webhook with this name may have left its log position on this shard, if the shard was unreachable
        // during the removal. A new webhook must not resume from that position.
        true if is_new => follower::create(shard, name).await,
        true => follower::create_if_absent(shard, name).await,
        false if follower::position(shard, name).await?.is_some() => follower::remove(shard, name).await,
        false => Ok(()),
    }
}

/// Whether this key in the cluster metadata belongs to a webhook.
fn is_hook_metadata_key(fact: &str) -> bool {
    fact.starts_with(PREFIX) || fact.starts_with(BOT_PREFIX)
}

/// Returns the key under which the webhook is stored in the cluster metadata. The same string names the webhook's
/// stored position in each shard's log.
fn follower(name: &str) -> String {
    if name.starts_with(BOT_PREFIX) { name.to_owned() } else { format!("{PREFIX}{name}") }
}

/// Returns a random signing secret.
#[doc(hidden)]
pub fn new_secret() -> String {
    format!("whsec_{}", BASE64_STANDARD.encode(rand::random::<[u8; 32]>()))
}

async fn poll_for_hook_changes(hooks: Weak<Hooks>) {
    let mut tick = tokio::time::interval(POLL_INTERVAL);
    loop {
        tick.tick().await;
        let Some(hooks) = hooks.upgrade() else { return };
        hooks.reconcile_tasks();
        hooks.remove_hooks_of_deleted_bots().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hook_round_trips() {
        for bits in 1..8u8 {
            let hook = Hook {
                name: "archive".into(),
                url: "https://example.org/skein?a=b".into(),
                secret: "whsec_AAAA BBBB".into(),
                wanted: Wanted { messages: bits & 1 != 0, groups: bits & 2 != 0, presence: bits & 4 != 0 },
            };
            assert_eq!(Hook::from_metadata_value("archive", &hook.to_metadata_value(bits > 4)), Some(hook));
        }
        assert_eq!(Hook::from_metadata_value("archive", "something else"), None);
    }
}
