//! Uses stored facts to explain why a user cannot see a message, has not received it, or was not notified of it.
//!
//! Invariant: a finding claims no more than the server knows. Membership is recorded for every message. For bans, blocks,
//! mutes, push tokens and presence, only the current state is known, so findings about them include the word "now".

use logstore::RecordHead;
use logstore::id::{LogIndex, SeqId, TimeMs, UserId};
use sequencer::state::{MemberRow, SYSTEM_USER};

use crate::tail::{Presence, PresenceStatus};

/// Whether a message's body still exists, and if not, why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MessageState {
    /// The message can be read.
    Stored,
    /// The message was recalled by its sender, a group admin or an operator.
    Recalled,
    /// The message was a disappearing message, and its lifetime has ended.
    Expired,
    /// The sender's messages were erased.
    Erased,
    /// Retention or an operator removed the whole record.
    Trimmed,
}

impl MessageState {
    /// The state's name in the client protocol.
    pub fn name(self) -> &'static str {
        match self {
            MessageState::Stored => "stored",
            MessageState::Recalled => "recalled",
            MessageState::Expired => "expired",
            MessageState::Erased => "erased",
            MessageState::Trimmed => "trimmed",
        }
    }
}

/// One reason why a user cannot see a message, has not received it, or was not notified.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// A machine-readable name for the finding.
    pub code: &'static str,
    /// A sentence for the operator.
    pub text: String,
}

/// What happened to a message for one user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recipient {
    /// The user.
    pub user: UserId,
    /// The account's name. Empty if the account does not exist or was deleted.
    pub name: String,
    /// Whether the user can read the message now.
    pub may_see: bool,
    /// Whether a device acknowledged this message or a later one.
    pub is_delivered: bool,
    /// Whether the user read this message or a later one.
    pub is_read: bool,
    /// Whether a notification of this message or a later one was handed to a push provider.
    pub is_pushed: bool,
    /// The reasons why the user cannot see the message, has not received it, or was not notified.
    pub findings: Vec<Finding>,
}

/// The properties of a message that do not depend on which user is being examined.
#[derive(Clone, Debug)]
pub(super) struct MessageFacts {
    pub seq: SeqId,
    pub state: MessageState,
    pub head: Option<RecordHead>,
    /// The users whom the message mentioned when it was sent, and those who wrote in its thread before.
    pub mentions: Vec<u64>,
    /// Whether the message mentioned everyone, and its sender may now notify a large group.
    pub notifies_everyone: bool,
    pub is_group: bool,
    /// Whether the group is so large that only mentions cause notifications.
    pub is_large_group: bool,
    /// Whether this node has a push provider.
    pub has_providers: bool,
    /// The log index up to which the shard's push worker has finished.
    pub pushed_upto: Option<LogIndex>,
    pub now: TimeMs,
}

impl MessageFacts {
    pub(super) fn sender(&self) -> UserId {
        self.head.map_or(SYSTEM_USER, |head| head.sender)
    }
}

/// The facts about one user that are needed to explain a message's delivery.
#[derive(Clone, Debug)]
pub(super) struct UserFacts {
    pub user: UserId,
    pub member: Option<MemberRow>,
    pub is_banned: bool,
    pub account: Option<AccountFacts>,
}

/// The facts from a user's account.
#[derive(Clone, Debug)]
pub(super) struct AccountFacts {
    pub name: String,
    pub is_disabled: bool,
    pub blocks_sender: bool,
    /// When the oldest of the user's push tokens was registered. `None` if the user has none.
    pub first_token: Option<TimeMs>,
}

fn finding(code: &'static str, text: impl Into<String>) -> Finding {
    Finding { code, text: text.into() }
}

/// Returns the reasons why one user cannot see a message, has not received it, or was not notified of it.
pub(super) fn explain(message: &MessageFacts, facts: &UserFacts, presence: Option<&Presence>) -> Recipient {
    let name = facts.account.as_ref().map(|account| account.name.clone()).unwrap_or_default();
    let mut recipient = Recipient { user: facts.user, name, ..Recipient::default() };
    let findings = &mut recipient.findings;
    findings.extend(account_finding(facts.account.as_ref()));
    let member = match membership_at(message.seq, facts.member.as_ref()) {
        Ok(member) => member,
        Err(outsider) => {
            findings.push(outsider);
            findings.extend(facts.is_banned.then(|| finding("banned", "is now banned from the group")));
            return recipient;
        }
    };
    findings.extend(removal_finding(message, member));
    recipient.may_see = findings.is_empty();
    recipient.is_read = member.read >= message.seq;
    recipient.is_delivered = recipient.is_read || member.delivered >= message.seq;
    if message.sender() == facts.user {
        findings.push(finding("sender", "sent the message"));
        return recipient;
    }
    recipient.is_pushed = member.woken >= message.seq;
    let Some(account) = &facts.account else { return recipient };
    findings.extend(block_finding(message, account));
    if recipient.may_see && !recipient.is_delivered {
        findings.extend(presence.map(|presence| presence_finding(presence, message.now)));
        if !recipient.is_pushed {
            findings.extend(push_findings(message, facts.user, member, account));
        }
    }
    recipient
}

fn account_finding(account: Option<&AccountFacts>) -> Option<Finding> {
    match account {
        None => Some(finding("no_account", "the account does not exist or was deleted")),
        Some(account) => account.is_disabled.then(|| finding("disabled", "the account is disabled, so cannot sign in")),
    }
}

/// Returns the member's row if the user was a member when the record was written.
fn membership_at(seq: SeqId, member: Option<&MemberRow>) -> Result<&MemberRow, Finding> {
    let never = || finding("not_member", "has never been a member of the conversation");
    let member = member.ok_or_else(never)?;
    if member.intervals.iter().any(|interval| interval.holds(seq)) {
        return Ok(member);
    }
    let left = member.intervals.iter().filter_map(|interval| interval.end).rfind(|end| *end <= seq);
    Err(match (left, member.intervals.first()) {
        (Some(end), _) => finding("left_before", format!("had left or been removed, at record {}", end.0 - 1)),
        (None, Some(first)) => finding("joined_later", format!("joined later, at record {}", first.join)),
        (None, None) => never(),
    })
}

/// Why a user who was a member at the time can no longer read the message.
fn removal_finding(message: &MessageFacts, member: &MemberRow) -> Option<Finding> {
    let text = match message.state {
        MessageState::Recalled => "the message was recalled",
        MessageState::Expired => "the message was set to disappear, and has expired",
        MessageState::Erased => "the sender's messages were erased",
        MessageState::Trimmed => "retention or an operator removed the record",
        MessageState::Stored if !member.sees(message.seq) => {
            return Some(finding("cleared", "cleared the conversation's history after this message"));
        }
        MessageState::Stored => {
            let is_hidden = member.hidden().binary_search(&message.seq).is_ok();
            return is_hidden.then(|| finding("hidden", "hid this message"));
        }
    };
    Some(finding(message.state.name(), text))
}

fn block_finding(message: &MessageFacts, account: &AccountFacts) -> Option<Finding> {
    let effect = if message.is_group {
        "the sender's messages in the group still arrive, but cause no push notification"
    } else {
        "messages sent since the block are refused, and are not stored"
    };
    account.blocks_sender.then(|| finding("blocked", format!("now blocks the sender: {effect}")))
}

fn presence_finding(presence: &Presence, now: TimeMs) -> Finding {
    match (presence.standing, presence.last_seen) {
        (PresenceStatus::Offline, TimeMs(0)) => {
            finding("offline", "is offline now, and gets the message on connecting; last seen at an unknown time")
        }
        (PresenceStatus::Offline, last_seen) => {
            let seconds = now.0.saturating_sub(last_seen.0) / 1000;
            finding("offline", format!("is offline now, and gets the message on connecting; last seen {seconds} s ago"))
        }
        _ => finding(
            "no_receipt",
            "is connected now, but no device has acknowledged the message; the server cannot tell whether one has it",
        ),
    }
}

/// Returns the reasons why no push notification was sent to a member who can see the message but has not received it.
fn push_findings(message: &MessageFacts, user: UserId, member: &MemberRow, account: &AccountFacts) -> Vec<Finding> {
    let Some(head) = message.head.filter(|head| head.kind.is_countable()) else {
        return vec![finding("not_notifiable", "no push: this kind of record causes no notification")];
    };
    let is_mentioned = message.mentions.contains(&user.0);
    let is_muted = member.marks().muted_until > message.now;
    let is_group_too_large = message.is_large_group && !message.notifies_everyone;
    let is_token_late = account.first_token.is_some_and(|since| since > head.time);
    let causes = [
        (!message.has_providers, "no_provider", "the node that answered has no push provider configured"),
        (account.first_token.is_none(), "no_device_token", "no device is registered for notifications now"),
        (is_token_late, "late_device_token", "all current devices were registered after the message was sent"),
        (!member.is_active(), "left_since", "has since left the conversation"),
        (is_muted && !is_mentioned, "muted", "has the conversation muted now, and was not mentioned"),
        (is_group_too_large && !is_mentioned, "large_group", "in a group this large, only mentions notify"),
    ];
    let found = causes.into_iter().filter(|(applies, ..)| *applies);
    let found: Vec<Finding> = found.map(|(_, code, text)| finding(code, format!("no push: {text}"))).collect();
    if !found.is_empty() || account.blocks_sender {
        return found;
    }
    if message.pushed_upto.is_some_and(|upto| upto < head.index) {
        let text = "no push yet: the notification may be waiting for a receipt, a reconnect or the provider";
        return vec![finding("push_pending", text)];
    }
    let text = "no push, and the reason is not stored: the user may have been online, or had the conversation muted \
                then, or the message became too old to notify";
    vec![finding("push_unknown", text)]
}

#[cfg(test)]
mod tests {
    use logstore::id::{BodyHash, ClientMsgId, ConversationId, Ordinal, ServerMsgId};
    use logstore::{BodyPlace, RecordKind};
    use sequencer::state::Interval;

    use super::*;

    const USER: UserId = UserId(7);

    /// A text at seq_id 10 that the push worker has passed, and an offline member with a push token who lacks it.
    fn facts() -> (MessageFacts, UserFacts) {
        let head = RecordHead {
            conversation: ConversationId::group(1),
            seq: SeqId(10),
            ordinal: Ordinal(5),
            kind: RecordKind::TEXT,
            sender: UserId(3),
            server_msg_id: ServerMsgId(1),
            client_msg_id: ClientMsgId(1),
            body_hash: BodyHash(0),
            time: TimeMs(1000),
            index: LogIndex(50),
            body: BodyPlace::Sealed,
            expires: TimeMs(0),
        };
        let message = MessageFacts {
            seq: head.seq,
            state: MessageState::Stored,
            head: Some(head),
            mentions: Vec::new(),
            notifies_everyone: false,
            is_group: true,
            is_large_group: false,
            has_providers: true,
            pushed_upto: Some(LogIndex(60)),
            now: TimeMs(9000),
        };
        let first_token = Some(TimeMs(1));
        let account = AccountFacts { name: "ann".into(), is_disabled: false, blocks_sender: false, first_token };
        (
            message,
            UserFacts { user: USER, member: Some(member(&[(1, None)])), is_banned: false, account: Some(account) },
        )
    }

    fn member(intervals: &[(u64, Option<u64>)]) -> MemberRow {
        let intervals = intervals.iter().map(|(join, end)| Interval { join: SeqId(*join), end: end.map(SeqId) });
        MemberRow { intervals: intervals.collect(), ..MemberRow::blank() }
    }

    fn codes(change: impl FnOnce(&mut MessageFacts, &mut MemberRow, &mut AccountFacts)) -> String {
        let (mut message, mut user) = facts();
        change(&mut message, user.member.as_mut().unwrap(), user.account.as_mut().unwrap());
        let recipient = explain(&message, &user, Some(&Presence::gone(USER, TimeMs(2000))));
        recipient.findings.iter().map(|finding| finding.code).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn membership_is_judged_at_the_message_and_not_now() {
        assert_eq!(codes(|_, row, _| *row = member(&[])), "not_member");
        assert_eq!(codes(|_, row, _| *row = member(&[(11, None)])), "joined_later");
        assert_eq!(codes(|_, row, _| *row = member(&[(1, Some(10)), (11, None)])), "left_before");
        assert_eq!(codes(|_, row, _| *row = member(&[(1, Some(11))])), "offline left_since");
        assert_eq!(codes(|_, row, _| row.visible_from = SeqId(11)), "cleared");
    }

    #[test]
    fn a_missing_push_is_attributed_only_to_a_cause_that_is_known() {
        assert_eq!(codes(|_, _, _| {}), "offline push_unknown");
        assert_eq!(codes(|message, _, _| message.pushed_upto = Some(LogIndex(49))), "offline push_pending");
        assert_eq!(codes(|_, _, account| account.first_token = None), "offline no_device_token");
        assert_eq!(codes(|_, _, account| account.first_token = Some(TimeMs(1001))), "offline late_device_token");
        assert_eq!(codes(|_, _, account| account.blocks_sender = true), "blocked offline");
        assert_eq!(codes(|message, _, _| message.is_large_group = true), "offline large_group");
        let mention = |message: &mut MessageFacts| (message.is_large_group, message.mentions) = (true, vec![USER.0]);
        assert_eq!(codes(|message, _, _| mention(message)), "offline push_unknown");
        let everyone = |message: &mut MessageFacts| (message.is_large_group, message.notifies_everyone) = (true, true);
        assert_eq!(codes(|message, _, _| everyone(message)), "offline push_unknown");
    }

    #[test]
    fn what_did_happen_needs_no_finding() {
        assert_eq!(codes(|_, row, _| row.woken = SeqId(10)), "offline");
        assert_eq!(codes(|_, row, _| row.delivered = SeqId(10)), "");
    }
}
