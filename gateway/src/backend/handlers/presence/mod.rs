//! Presence and typing indicators. Each node stores the presence of only the devices that are registered on it.
//!
//! A query goes to the nodes on which the user's devices may be registered. Where shards are placed on some of the nodes,
//! a query also tells them whether the asking node has watchers of the user, and a change goes only to such nodes.
//! Otherwise a change goes to all nodes.
//!
//! Invariants:
//!
//! - A user's presence is visible only to their friends and to those whom they have sent a 1:1 message, and only if
//!   the user's privacy policy allows it.
//! - Watchers are sent a user's presence only when it changes: within about a second, or within three seconds when the
//!   user goes offline.

mod last_seen;
mod watches;

pub(crate) use last_seen::{save_last_seen_at_shutdown, save_last_seen_periodically};
pub(crate) use watches::maintain_watches;

use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use fanout::push::WhoIsThere;
use fanout::tail::{Hint, Presence, PresenceStatus};
use fanout::{Code, RequestError};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use hashbrown::{HashMap, HashSet};
use logstore::id::{ConversationId, NodeId, TimeMs, UserId};
use sequencer::cluster::NodeState;

use super::Answer;
use super::account::device::cluster_devices;
use super::concerned_nodes::{ask_all, ask_each, peers_of, peers_of_user, split_by_peer};
use crate::backend::Caller;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::operation::Operation;
use crate::wire::{convert, proto};

/// Presence changes are batched over this interval.
const PRESENCE_PUBLISH_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of users per request to another node.
pub(super) const USERS_PER_REQUEST: usize = 10_000;
/// For webhooks, users' presence is rechecked each time this many `PRESENCE_PUBLISH_INTERVAL`s have passed. A recheck
/// detects users who went offline because their node died.
const INTERVALS_PER_RECHECK: u32 = 60;

/// One node's query for the presence of users. It extends the wire format of `AskPresence`.
#[derive(Clone, PartialEq, prost::Message)]
struct PresenceQuery {
    #[prost(fixed64, repeated, tag = "1")]
    users: Vec<u64>,
    /// The asking node, if it wants to hear of these users' changes. Otherwise 0.
    #[prost(uint64, tag = "100")]
    watching_node: u64,
}

pub(super) async fn get(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let users = parse_known_users(core, caller, body).await?;
    let known = cluster_presence(core, &users).await;
    Ok(encode(&to_wire(&as_seen_by(core, caller.user, known).await?)))
}

/// Returns the users' presence as the viewer `by` sees it: those who hide it are offline, without a last-seen time.
async fn as_seen_by(core: &LocalCore, by: UserId, mut presences: Vec<Presence>) -> Result<Vec<Presence>, RequestError> {
    last_seen::add_stored_times(core, &mut presences).await?;
    let asked = presences.iter().map(|presence| (presence.user, by)).collect();
    let seen: HashSet<_> = core.services().relations.seen(asked).await?.into_iter().collect();
    for presence in presences.iter_mut().filter(|presence| !seen.contains(&(presence.user, by))) {
        *presence = Presence::gone(presence.user, TimeMs(0));
    }
    Ok(presences)
}

pub(super) async fn watch(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let users = parse_known_users(core, caller, body).await?;
    let most = core.limits().user_watches;
    if !core.tails().presences().watches().begin(caller.user, &users, most, core.now()) {
        return Err(RequestError::new(Code::TooMany, format!("too many watched users: at most {most} at a time")));
    }
    let (known, _) = watched_presence(core, &users).await;
    core.tails().presences().watches().answered(&known);
    Ok(encode(&to_wire(&as_seen_by(core, caller.user, known).await?)))
}

/// Returns the users named in a request, provided that each of them is the caller's friend or has exchanged a message
/// with the caller.
async fn parse_known_users(core: &LocalCore, caller: Caller, body: Bytes) -> Result<Vec<UserId>, RequestError> {
    let request: proto::AskPresence = parse(body)?;
    let most = core.limits().watched_users;
    if request.users.len() as u64 > most {
        return Err(RequestError::new(Code::TooMany, format!("too many users: at most {most} per request")));
    }
    let users = convert::users(request.users);
    match core.services().conversations.strangers(caller.user, &users).await?.first() {
        None => Ok(users),
        Some(stranger) => Err(RequestError::new(
            Code::NotAllowed,
            format!("user {stranger} is not your friend, and neither of you has written to the other"),
        )),
    }
}

fn to_wire(presences: &[Presence]) -> proto::Presences {
    proto::Presences { presences: presences.iter().map(convert::presence).collect() }
}

async fn cluster_presence(core: &LocalCore, users: &[UserId]) -> Vec<Presence> {
    merged_presence(core, users).await.0
}

/// Merges these users' presence from the nodes that may have their devices. Also returns whether all of those nodes
/// responded that are up.
pub(super) async fn merged_presence(core: &LocalCore, users: &[UserId]) -> (Vec<Presence>, bool) {
    query_presence(core, users, None).await
}

/// Like [`merged_presence`], for users who are watched on this node. Makes the other nodes report their changes here.
async fn watched_presence(core: &LocalCore, users: &[UserId]) -> (Vec<Presence>, bool) {
    query_presence(core, users, core.sequencer().has_placement().then(|| core.about().node())).await
}

async fn query_presence(core: &LocalCore, users: &[UserId], watching_node: Option<NodeId>) -> (Vec<Presence>, bool) {
    let mut known: HashMap<UserId, Presence> =
        users.iter().map(|user| (*user, core.tails().presences().of(*user))).collect();
    let queries = queries_by_peer(core, users, watching_node);
    let answers = ask_each::<_, proto::Presences>(core, Operation::AskPresence, queries).await;
    let is_complete = answers.iter().all(|(node, answer)| answer.is_some() || !may_have_clients(core, *node));
    for there in answers.into_iter().filter_map(|(_, answer)| answer).flat_map(|answer| answer.presences) {
        let there = convert::presence_of(&there);
        if let Some(here) = known.get_mut(&there.user) {
            *here = here.with(there);
        }
    }
    (users.iter().filter_map(|user| known.get(user).copied()).collect(), is_complete)
}

fn queries_by_peer(core: &LocalCore, users: &[UserId], watching_node: Option<NodeId>) -> Vec<(NodeId, PresenceQuery)> {
    let watching_node = watching_node.map_or(0, |node| node.0);
    let query = |users: Vec<UserId>| PresenceQuery { users: users.iter().map(|user| user.0).collect(), watching_node };
    let by_peer = split_by_peer(core, users, |user| peers_of_user(core, *user));
    by_peer.into_iter().map(|(node, users)| (node, query(users))).collect()
}

/// Answers another node's query for the presence of some users, as far as this node knows it. `question` is the encoded
/// query.
pub(super) fn local_presence(core: &LocalCore, question: Bytes) -> Answer {
    let question: PresenceQuery = parse(question)?;
    let here = core.tails().presences();
    // List the node before reading, so that it hears of every change that the answer lacks.
    if question.watching_node != 0 {
        here.watching_nodes().add(
            NodeId(question.watching_node),
            question.users.iter().copied().map(UserId),
            core.now(),
        );
    }
    let presences = question.users.iter().map(|user| convert::presence(&here.of(UserId(*user)))).collect();
    Ok(encode(&proto::PresencesHere { presences, since_ms: here.since().0 }))
}

pub(super) async fn set(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::SetPresence = parse(body)?;
    core.tails().presences().set_background(caller.user, caller.connection, request.background);
    Ok(encode(&proto::SetPresenceReply {}))
}

/// Publishes local presence changes to the other nodes and to local watchers, until the `LocalCore` is dropped.
pub(crate) async fn publish_presence_changes(core: Weak<LocalCore>) {
    let mut tick = tokio::time::interval(PRESENCE_PUBLISH_INTERVAL);
    for ticks in 1u32.. {
        tick.tick().await;
        let Some(core) = core.upgrade() else { return };
        if ticks.is_multiple_of(INTERVALS_PER_RECHECK) {
            notify_webhooks(&core, &core.hooks().visitors()).await;
        }
        let changed = core.tails().presences().take_changed(core.now());
        for some in changed.chunks(USERS_PER_REQUEST) {
            ask_each::<_, proto::SetPresenceReply>(&core, Operation::PresenceHint, changes_by_peer(&core, some)).await;
        }
        notify_watchers(&core, &changed).await;
        notify_webhooks(&core, &changed).await;
    }
}

/// The report of changed users for each node that has a watcher of them, or may have to tell a webhook.
fn changes_by_peer(core: &LocalCore, changed: &[UserId]) -> Vec<(NodeId, proto::Presences)> {
    let has_webhooks = core.hooks().want_presence();
    let concerned = |user: &UserId| {
        let mut nodes = core.tails().presences().watching_nodes().of(*user);
        if has_webhooks {
            nodes.extend(peers_of_user(core, *user));
            nodes.sort_unstable();
            nodes.dedup();
        }
        nodes
    };
    let report = |users: Vec<UserId>| proto::Presences {
        presences: users.iter().map(|user| proto::Presence { user: user.0, ..Default::default() }).collect(),
    };
    split_by_peer(core, changed, concerned).into_iter().map(|(node, users)| (node, report(users))).collect()
}

/// Reports presence changes to webhooks. Only the leader of the shard that holds the user's account does so, so that
/// each change is reported by one node.
async fn notify_webhooks(core: &LocalCore, changed: &[UserId]) {
    if !core.hooks().want_presence() {
        return;
    }
    let is_at_home = |user: &UserId| core.sequencer().handle_of(ConversationId::system(*user)).leads();
    let users: Vec<UserId> = changed.iter().copied().filter(is_at_home).collect();
    for some in users.chunks(USERS_PER_REQUEST) {
        core.hooks().visited(&cluster_presence(core, some).await);
    }
}

/// Looks up a user's combined presence across all nodes.
pub(crate) struct ClusterPresence(pub(crate) Weak<LocalCore>);

impl WhoIsThere for ClusterPresence {
    fn presence(&self, user: UserId) -> BoxFuture<'_, Presence> {
        async move {
            // If this node is stopping, report the user as online, so that no action for offline users is triggered.
            let Some(core) = self.0.upgrade() else {
                return Presence { standing: PresenceStatus::Online, ..Presence::gone(user, TimeMs(0)) };
            };
            let here = core.tails().presences();
            let known = here.of(user).with(Presence::gone(user, here.since()));
            if known.standing == PresenceStatus::Online { known } else { merge_presence_with_peers(&core, known).await }
        }
        .boxed()
    }

    fn devices_registered_elsewhere(&self, user: UserId) -> BoxFuture<'_, Vec<String>> {
        async move {
            let Some(core) = self.0.upgrade().filter(|core| core.sequencer().has_placement()) else {
                return Vec::new();
            };
            cluster_devices(&core, user).await.into_iter().map(|device| device.name).collect()
        }
        .boxed()
    }
}

/// Merges a user's presence on this node with their presence on the other nodes. If a node has just been lost or
/// restarted, the user is assumed to have been connected to it until a moment ago.
async fn merge_presence_with_peers(core: &LocalCore, here: Presence) -> Presence {
    let question = proto::AskPresence { users: vec![here.user.0] };
    let answers =
        ask_all::<_, proto::PresencesHere>(core, peers_of_user(core, here.user), Operation::AskPresence, question)
            .await;
    let there = answers.into_iter().map(|(node, answer)| match answer {
        Some(answer) => presence_at_peer(here.user, &answer),
        None if may_have_clients(core, node) => Presence::gone(here.user, core.now()),
        // The node has been down so long that none of its clients can still be reconnecting. So report the user as
        // offline without a recent disconnect time.
        None => Presence::gone(here.user, TimeMs(0)),
    });
    there.fold(here, Presence::with)
}

/// Whether another node is up and may have clients. A joining node that is still copying the shards is up, but it has
/// no clients and does not answer presence queries.
fn may_have_clients(core: &LocalCore, node: NodeId) -> bool {
    let state = core.sequencer().cluster_map().and_then(|map| Some(map.node(node)?.state));
    core.sequencer().hears(node) && state != Some(NodeState::Joining)
}

fn presence_at_peer(user: UserId, answer: &proto::PresencesHere) -> Presence {
    let gone = Presence::gone(user, TimeMs(answer.since_ms));
    answer.presences.first().map_or(gone, |known| convert::presence_of(known).with(gone))
}

/// Handles presence changes reported by another node. An empty report comes from a node that has just started.
pub(super) async fn handle_peer_presence_change(core: &LocalCore, news: Bytes) -> Answer {
    let news: proto::Presences = parse(news)?;
    let users: Vec<UserId> = news.presences.iter().map(|presence| UserId(presence.user)).collect();
    if users.is_empty() {
        core.tails().presences().watches().request_recheck();
    }
    notify_watchers(core, &users).await;
    notify_webhooks(core, &users).await;
    Ok(encode(&proto::SetPresenceReply {}))
}

async fn notify_watchers(core: &LocalCore, changed: &[UserId]) {
    let watched = core.tails().presences().watches().among(changed);
    if !watched.is_empty() {
        notify_local_watchers(core, &cluster_presence(core, &watched).await).await;
    }
}

/// Notifies the watchers on this node of these users' presence. Users are grouped by the shard that holds their
/// account, so that an unreadable shard does not affect users on other shards.
pub(super) async fn notify_local_watchers(core: &LocalCore, presences: &[Presence]) {
    let (mut news, mut watching) = (HashMap::new(), HashMap::<_, Vec<_>>::new());
    for presence in presences {
        let watchers = core.tails().presences().watches().tell(presence, core.now());
        let home = core.sequencer().handle_of(ConversationId::system(presence.user)).id();
        watching.entry(home).or_default().extend(watchers.into_iter().map(|by| (presence.user, by)));
        news.insert(presence.user, Hint::Presence(*presence));
    }
    let told = watching.into_values().map(async |pairs| {
        for (user, by) in core.services().relations.seen(pairs).await.unwrap_or_default() {
            core.tails().tell(by, &news[&user]);
        }
    });
    join_all(told).await;
}

/// Sends a typing indicator to the other members of a 1:1 conversation or small group. Large groups get none, because
/// there would be too many to read. A caller who may not write to the conversation gets no error.
pub(super) async fn typing(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::Typing = parse(body)?;
    let conversation = convert::conversation_id(&request.conversation)?;
    if core.services().conversations.tells_of_typing(caller.user, conversation).await? {
        notify_typing(core, conversation, caller.user).await;
        let typing = proto::Typing { user: caller.user.0, ..request };
        ask_all::<_, proto::TypingReply>(core, peers_of(core, conversation), Operation::Typing, typing).await;
    }
    Ok(encode(&proto::TypingReply {}))
}

/// Handles a typing indicator from another node.
pub(super) async fn handle_peer_typing(core: &LocalCore, question: Bytes) -> Answer {
    let typing: proto::Typing = parse(question)?;
    notify_typing(core, convert::conversation_id(&typing.conversation)?, UserId(typing.user)).await;
    Ok(encode(&proto::TypingReply {}))
}

async fn notify_typing(core: &LocalCore, conversation: ConversationId, user: UserId) {
    core.tails().relay_typing(core.sequencer().handle_of(conversation).id(), conversation, user).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn presence_before_a_nodes_start_is_unknown() {
        let user = UserId(7);
        let answer = |standing, last_seen_ms| proto::PresencesHere {
            presences: vec![proto::Presence { user: 7, standing, last_seen_ms }],
            since_ms: 500,
        };
        assert_eq!(presence_at_peer(user, &answer(0, 0)), Presence::gone(user, TimeMs(500)));
        assert_eq!(presence_at_peer(user, &answer(0, 900)), Presence::gone(user, TimeMs(900)));
        assert_eq!(presence_at_peer(user, &answer(2, 0)).standing, PresenceStatus::Online);
        assert_eq!(presence_at_peer(user, &proto::PresencesHere::default()), Presence::gone(user, TimeMs(0)));
    }
}
