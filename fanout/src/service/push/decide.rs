//! Decides whether to send, postpone or drop a pending push notification when it is due. It consults the shards' state,
//! the user's presence on all nodes, and the notification policy.
//!
//! Invariant: every condition is checked again when the notification is due. No notification is sent if the message has
//! since been read, hidden or recalled, or the user has muted or left the conversation or blocked the sender. An edited
//! message is shown in its current form. A streamed message counts from the record that ends its stream.

use std::collections::BTreeSet;
use std::sync::Arc;

use logstore::BodyPlace;
use logstore::id::{ConversationId, ConversationName, SeqId, TimeMs, UserId};
use sequencer::state::{MemberRow, PushToken, SignalBody, StateView};
use sequencer::{Clock, Record, Sequencer, Shard};

use super::audience;
use super::mention_all::may_notify_everyone;
use super::policy::{self, MemberPushFacts, PushRecipientState, PushVerdict, SkipReason};
use super::queue::PendingPush;
use super::worker::WhoIsThere;
use crate::outbound::push::{Notification, PushTarget};
use crate::read::blocks::BlockedUsers;
use crate::read::changes::ChangeSet;
use crate::read::streams::completed_message;
use crate::service::Services;
use crate::{CallInfo, Code, Extras, Limits, RequestError};

/// How long a push provider keeps an undelivered notification. A phone that was off for a week still gets it.
pub(super) const NOTIFICATION_TTL_SECS: u32 = 7 * 24 * 3600;
/// How much longer than the idle timeout it can take to notice that a connection has gone silent.
const IDLE_DETECTION_SLACK_MS: u64 = 10_000;
/// A pending push notification can cover many messages. At most this many of the newest ones are searched for a message
/// to display in the notification.
const SEARCHED_MESSAGES_MAX: u64 = 32;
/// How often the notification of a missed call looks whether the next call still rings.
const RING_RECHECK_MS: u64 = 1000;

/// Decides whether and how to send each pending push notification. Holds the services that this requires.
pub(super) struct PushDecider {
    pub services: Arc<Services>,
    pub sequencer: Arc<Sequencer>,
    pub there: Arc<dyn WhoIsThere>,
    pub clock: Arc<dyn Clock>,
    pub limits: Arc<Limits>,
}

/// Whether to send, postpone or drop a pending push notification.
pub(super) enum PushDecision {
    /// Send these notifications. Each comes with the time at which its device token was registered.
    Wake(Vec<(Notification, TimeMs)>),
    /// Wait this many milliseconds, and then decide again whether to send the push notification.
    Wait(u64),
    /// Send nothing.
    Leave(SkipReason),
}

/// The data about a conversation and one member that a push decision reads from the conversation's shard.
struct ConversationView {
    row: MemberRow,
    /// The notification's newest records that the member has hidden and that `row` does not list.
    paged_hidden: Vec<SeqId>,
    now: TimeMs,
    group: Option<String>,
    in_large_group: bool,
    is_ringing: bool,
}

/// The message that a notification is about.
struct MessageToNotify {
    /// The message's record, with the content of its latest edit.
    record: Record,
    /// Whether the user is mentioned in this message, or in an earlier message for which they got no push notification.
    is_mention: bool,
}

impl PushDecider {
    /// Decides whether to send, postpone or drop a pending push notification. Each notification to send is returned
    /// with the time at which its device token was registered.
    pub async fn decide(
        &self,
        shard: &Shard,
        call: &PendingPush,
        tokens: Vec<PushToken>,
    ) -> Result<PushDecision, RequestError> {
        if tokens.is_empty() {
            return Ok(PushDecision::Leave(SkipReason::NoDevice));
        }
        let large = self.limits.push_group_members;
        let Some(seen) = shard.look(|state, _| ConversationView::from_state(state, call, large)).await? else {
            return Ok(PushDecision::Leave(SkipReason::NotHis));
        };
        // Most users have already received the message by the time its notification is due, so skip the presence query
        // for them.
        let reached = seen.row.read.max(seen.row.delivered);
        if reached >= call.seq {
            return Ok(PushDecision::Leave(SkipReason::Reached));
        }
        let message = match self.newest_notifiable_message(shard, call, &seen, reached).await? {
            Ok(message) => message,
            Err(why) => return Ok(PushDecision::Leave(why)),
        };
        // Where a ring is an alert, the notification of an earlier missed call would replace it.
        if seen.is_ringing && CallInfo::of(message.record.head.kind, &message.record.body).is_some() {
            return Ok(PushDecision::Wait(RING_RECHECK_MS));
        }
        let presence = self.there.presence(call.place.0).await;
        let now = self.clock.now();
        let moment = PushRecipientState {
            seq: call.seq,
            reached,
            standing: presence.standing,
            gone_ms: now.0.saturating_sub(presence.last_seen.0),
            age_ms: now.0.saturating_sub(call.time.0),
            age_ms_max: self.limits.push_age_seconds.saturating_mul(1000),
            silent_ms_max: self.limits.idle_seconds.saturating_mul(1000).saturating_add(IDLE_DETECTION_SLACK_MS),
        };
        match policy::decide_when_to_notify(moment) {
            PushVerdict::Leave(why) => Ok(PushDecision::Leave(why)),
            PushVerdict::Wait(ms) => Ok(PushDecision::Wait(ms)),
            PushVerdict::Wake => {
                Ok(PushDecision::Wake(self.build_notifications(call, &message, seen.group, tokens).await?))
            }
        }
    }

    /// Finds the newest message of a pending notification that the user should still be notified of. Newer messages may
    /// have been recalled, or be from a blocked sender.
    async fn newest_notifiable_message(
        &self,
        shard: &Shard,
        call: &PendingPush,
        seen: &ConversationView,
        reached: SeqId,
    ) -> Result<Result<MessageToNotify, SkipReason>, RequestError> {
        let (user, conversation) = call.place;
        let oldest = oldest_searched(call).max(reached.next());
        let records = shard.history(conversation, oldest, call.seq, SEARCHED_MESSAGES_MAX as usize, usize::MAX).await?;
        let mut records: Vec<Record> = records.into_iter().filter_map(completed_message).collect();
        with_edits_applied(shard, call.place, &mut records).await?;
        records.retain(|record| record.head.body != BodyPlace::Removed);
        let why = if records.is_empty() { SkipReason::Removed } else { SkipReason::NotHis };
        let unreadable = || RequestError::new(Code::Unavailable, "cannot read the user's block list");
        let blocks = BlockedUsers::load(&self.sequencer, user).await.ok_or_else(unreadable)?;
        for sender in BTreeSet::from_iter(records.iter().map(|record| record.head.sender)) {
            if blocks.covers(&self.sequencer, sender).await? {
                records.retain(|record| record.head.sender != sender);
            }
        }
        while let Some(record) = records.pop() {
            // A streamed message may be older than the records that `seen` covers.
            let seq = record.head.seq;
            if seq < oldest
                && shard.look(|state, _| state.paged_hidden(conversation, user, seq, seq).contains(&seq)).await?
            {
                continue;
            }
            let extras = Extras::of(record.head.kind, &record.body);
            let notifies_everyone = seen.in_large_group
                && extras.mentions_all
                && shard.look(|state, _| may_notify_everyone(state, conversation, record.head.sender)).await?;
            let is_named =
                extras.mentions.contains(&user.0) || audience::thread_writers(shard, &record).await?.contains(&user.0);
            let member = seen.policy_input(user, &record, is_named);
            if !policy::should_notify_member(MemberPushFacts { notifies_everyone, ..member }) {
                continue;
            }
            let calls = |before: &Record| Extras::of(before.head.kind, &before.body).calls(user);
            let is_mention = is_named || extras.mentions_all || records.iter().any(calls);
            return Ok(Ok(MessageToNotify { record, is_mention }));
        }
        Ok(Err(why))
    }

    async fn build_notifications(
        &self,
        call: &PendingPush,
        message: &MessageToNotify,
        group: Option<String>,
        tokens: Vec<PushToken>,
    ) -> Result<Vec<(Notification, TimeMs)>, RequestError> {
        let (user, conversation) = call.place;
        let (title, body) = self.notification_text(&message.record, group).await?;
        let badge = self.services.conversations.badge(user).await?;
        let keep_secs = notification_ttl_secs(&message.record, self.clock.now());
        let shows_content = self.limits.push_text_bytes > 0;
        let Record { head, body: stored } = &message.record;
        let extra = if shows_content { Extras::of(head.kind, stored).extra } else { String::new() };
        let notice = |PushToken { token, since, .. }: PushToken| {
            let target = PushTarget { provider: token.provider, token: token.token };
            let notice = Notification {
                target,
                user,
                collapse_id: format!("{:032x}", conversation.0),
                title: title.clone(),
                body: body.clone(),
                badge,
                conversation,
                seq: message.record.head.seq,
                is_mention: message.is_mention,
                keep_secs,
                extra: extra.clone(),
            };
            (notice, since)
        };
        let left = tokens.into_iter().map(notice).filter(|(notice, _)| !call.notified.contains(&notice.target));
        Ok(left.collect())
    }

    /// The sender's display name in the message's conversation.
    pub async fn sender_display_name(&self, record: &Record) -> Result<String, RequestError> {
        let (conversation, sender) = (record.head.conversation, record.head.sender);
        let here = |state: &StateView<'_>| Some(state.member(conversation, sender)?.nickname().to_owned());
        let nickname = self.sequencer.owner_of(conversation).look(here).await?;
        if let Some(nickname) = nickname.filter(|nickname| !nickname.is_empty()) {
            return Ok(nickname);
        }
        let name = |card: crate::service::Card| {
            if card.profile.nickname.is_empty() { card.name } else { card.profile.nickname }
        };
        Ok(self.services.relations.cards(&[sender]).await?.into_iter().next().map_or_else(String::new, name))
    }

    /// Builds a push notification's title, which names the sender or the group, and its body.
    async fn notification_text(
        &self,
        record: &Record,
        group: Option<String>,
    ) -> Result<(String, String), RequestError> {
        let sender = self.sender_display_name(record).await?;
        let bytes_max = self.limits.push_text_bytes as usize;
        if let Some(ConversationName::System(_)) = record.head.conversation.name() {
            return Ok((sender, policy::signal_notification_text(SignalBody::decode(&record.body), bytes_max)));
        }
        let said = policy::notification_text(record.head.kind, &record.body, bytes_max);
        Ok(match group {
            Some(group) if !sender.is_empty() => (group, format!("{sender}: {said}")),
            Some(group) => (group, said),
            None => (sender, said),
        })
    }
}

/// The oldest record that is searched for a message to display in a notification.
fn oldest_searched(call: &PendingPush) -> SeqId {
    call.oldest.max(SeqId(call.seq.0.saturating_sub(SEARCHED_MESSAGES_MAX - 1)))
}

/// Returns how many seconds a push provider may keep trying to deliver a notification. This period never extends past
/// the message's expiry.
fn notification_ttl_secs(record: &Record, now: TimeMs) -> u32 {
    match record.head.expires {
        TimeMs(0) => NOTIFICATION_TTL_SECS,
        end => u32::try_from(end.0.saturating_sub(now.0) / 1000)
            .map_or(NOTIFICATION_TTL_SECS, |left| left.min(NOTIFICATION_TTL_SECS)),
    }
}

/// Applies the edits visible to the user, so that text and mentions removed by an edit are not used.
async fn with_edits_applied(
    shard: &Shard,
    (user, conversation): (UserId, ConversationId),
    messages: &mut Vec<Record>,
) -> Result<(), RequestError> {
    let as_sent: &[Record] = messages;
    let known = shard.look(|state, _| ChangeSet::look(state, (conversation, user), as_sent, state.time())).await?;
    known.fold(shard, conversation, messages, usize::MAX).await?;
    Ok(())
}

impl ConversationView {
    /// Reads the conversation and member data for a push decision. Returns `None` if the user is not in the
    /// conversation. A group with more than `large` members counts as large.
    fn from_state(state: &StateView<'_>, call: &PendingPush, large: u64) -> Option<ConversationView> {
        let (user, conversation) = call.place;
        let row = state.member(conversation, user)?.clone();
        let group = state.conversation(conversation)?.group.as_ref();
        Some(ConversationView {
            row,
            paged_hidden: state.paged_hidden(conversation, user, oldest_searched(call), call.seq),
            now: state.time(),
            group: group.map(|group| group.name.clone()),
            in_large_group: group.is_some_and(|group| u64::from(group.member_count) > large),
            is_ringing: state.conversation(conversation)?.call().is_some_and(|call| call.answer.is_none()),
        })
    }

    fn policy_input(&self, user: UserId, record: &Record, is_named: bool) -> MemberPushFacts {
        let facts = audience::policy_input(&self.row, user, record, self.now);
        let sees = facts.sees && !self.paged_hidden.contains(&record.head.seq);
        MemberPushFacts { sees, is_named, in_large_group: self.in_large_group, ..facts }
    }
}
