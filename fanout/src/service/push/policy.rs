//! The notification policy: who is notified of a message, when, and with what text. It does no I/O: the caller passes
//! in all inputs, including the time.

use logstore::RecordKind;
use logstore::id::SeqId;
use sequencer::state::{News, SYSTEM_USER, SignalBody};

use crate::tail::PresenceStatus;
use crate::{Extras, extras};

/// The facts, taken from the log, that decide whether one member gets a push notification for one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MemberPushFacts {
    /// Whether the member sent the message.
    pub is_sender: bool,
    /// Whether the member can see the message: it was sent while they were a member, they have not hidden or cleared
    /// it, and they are still a member.
    pub sees: bool,
    /// Whether the member has muted the conversation.
    pub is_muted: bool,
    /// Whether the message mentions the member by name, or is a reply in a thread in which they wrote.
    pub is_named: bool,
    /// Whether the message mentions everyone, and is from a sender who may notify a large group.
    pub notifies_everyone: bool,
    /// The group is so large that only mentions cause notifications.
    pub in_large_group: bool,
}

/// A user's state at the time a push notification to them is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PushRecipientState {
    /// The seq_id of the newest message to notify about.
    pub seq: SeqId,
    /// The highest seq_id that the user has received or read, on any device.
    pub reached: SeqId,
    /// The user's presence across all nodes.
    pub standing: PresenceStatus,
    /// How many milliseconds the user has been offline. Meaningful only if they are offline.
    pub gone_ms: u64,
    /// The message's age.
    pub age_ms: u64,
    /// The maximum age of a message, in milliseconds, for which a push notification is still sent.
    pub age_ms_max: u64,
    /// A connection that sends nothing is closed after this long. Until then, a user who has lost their connection
    /// still appears to be online.
    pub silent_ms_max: u64,
}

/// The policy's decision to send, postpone or drop a push notification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PushVerdict {
    /// Notify the user's devices.
    Wake,
    /// Decide again after this many milliseconds.
    Wait(u64),
    /// Send nothing.
    Leave(SkipReason),
}

/// The reason why no push notification is sent for a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SkipReason {
    /// The user is not, or is no longer, someone who should be notified of the message.
    NotHis,
    /// Send no push notification, because the user has already received the message on another device.
    Reached,
    /// The user is active on one of their devices.
    Present,
    /// No notification is sent, because the message is too old.
    Old,
    /// Send no push notification, because the message has been removed.
    Removed,
    /// The user has no device registered for notifications.
    NoDevice,
}

impl SkipReason {
    /// Returns the name of this reason for skipping a notification, for use as a metric label.
    pub fn name(self) -> &'static str {
        match self {
            SkipReason::NotHis => "not_his",
            SkipReason::Reached => "reached",
            SkipReason::Present => "present",
            SkipReason::Old => "old",
            SkipReason::Removed => "removed",
            SkipReason::NoDevice => "no_device",
        }
    }
}

/// How long to wait for a connected device to confirm delivery: five seconds for its receipt to reach the log, plus one
/// for network transit.
const DELIVERY_RECEIPT_WAIT_MS: u64 = 6000;
/// How long to wait for a disconnected client to return: five seconds to reconnect, even if thousands of clients do so
/// at once, plus one for network transit.
const RECONNECT_GRACE_MS: u64 = 6000;
/// Once a message is this old, its notification no longer waits for the user to reconnect. The limit is needed because
/// some clients connect and disconnect constantly, and some nodes are too busy to report presence.
const STOP_AWAITING_RECONNECT_AFTER_MS: u64 = 30_000;
/// Interval between checks on a user who appears online but has not confirmed delivery.
const RECHECK_INTERVAL_MS: u64 = 30_000;

/// Whether a message warrants notifying a member. A mention by name overrides muting, and applies in groups of any
/// size. An owner's or admin's mention of everyone also applies in groups of any size, but does not override muting.
pub(super) fn should_notify_member(member: MemberPushFacts) -> bool {
    let is_quiet = member.is_muted || (member.in_large_group && !member.notifies_everyone);
    member.sees && !member.is_sender && (member.is_named || !is_quiet)
}

/// Decides whether to send the push notification now. A connected user gets time to confirm delivery, and a user who
/// just disconnected gets time to reconnect. A user who appears to be online but is not is still notified eventually.
pub(super) fn decide_when_to_notify(moment: PushRecipientState) -> PushVerdict {
    let PushRecipientState { seq, reached, standing, gone_ms, age_ms, age_ms_max, silent_ms_max } = moment;
    match standing {
        _ if reached >= seq => PushVerdict::Leave(SkipReason::Reached),
        _ if age_ms > age_ms_max => PushVerdict::Leave(SkipReason::Old),
        PresenceStatus::Offline if gone_ms < RECONNECT_GRACE_MS && age_ms < STOP_AWAITING_RECONNECT_AFTER_MS => {
            PushVerdict::Wait(RECONNECT_GRACE_MS - gone_ms)
        }
        PresenceStatus::Offline => PushVerdict::Wake,
        _ if age_ms < DELIVERY_RECEIPT_WAIT_MS => PushVerdict::Wait(DELIVERY_RECEIPT_WAIT_MS - age_ms),
        PresenceStatus::Background => PushVerdict::Wake,
        PresenceStatus::Online if age_ms < silent_ms_max => {
            PushVerdict::Wait(RECHECK_INTERVAL_MS.min(silent_ms_max - age_ms))
        }
        PresenceStatus::Online => PushVerdict::Leave(SkipReason::Present),
    }
}

/// The notification text for a message: its preview, its text, or a label for its kind, such as "Voice message".
/// Truncated at a character boundary within `bytes_max`. If `bytes_max` is 0, no content is shown.
pub(crate) fn notification_text(kind: RecordKind, body: &[u8], bytes_max: usize) -> String {
    let preview = Extras::of(kind, body).preview;
    let (_, content) = extras::split(kind, body);
    let shown = if preview.is_empty() { content } else { preview.as_bytes() };
    if let Some(marked) = crate::read::streams::mark_if_interrupted(kind, body, shown).filter(|_| bytes_max > 0) {
        return truncate_text(&marked, bytes_max);
    }
    match kind.plain() {
        _ if bytes_max == 0 => "New message".into(),
        _ if !preview.is_empty() => truncate_text(&preview, bytes_max),
        RecordKind::TEXT => truncate_text(&String::from_utf8_lossy(content), bytes_max),
        RecordKind::IMAGE => "Picture".into(),
        RecordKind::VOICE => "Voice message".into(),
        RecordKind::VIDEO => "Video".into(),
        RecordKind::FILE => "File".into(),
        RecordKind::LOCATION => "Location".into(),
        _ => "New message".into(),
    }
}

/// The push notification text for an event in the user's system log, such as a friend request. It includes any text
/// that the sender attached, and the text of a system message. It never includes the content of an application-defined
/// event.
pub(super) fn signal_notification_text(signal: Option<SignalBody>, bytes_max: usize) -> String {
    let Some(SignalBody { news, from, text, content, .. }) = signal else { return "New request".into() };
    match news {
        News::Accepted | News::LetIn => "Request accepted".into(),
        News::Rejected | News::NotLetIn => "Request declined".into(),
        News::InvitationAccepted => "Invitation accepted".into(),
        News::InvitationDeclined => "Invitation declined".into(),
        News::Custom if from == SYSTEM_USER && bytes_max > 0 => {
            truncate_text(&String::from_utf8_lossy(&content), bytes_max)
        }
        News::Custom => "New notification".into(),
        _ if text.is_empty() || bytes_max == 0 => "New request".into(),
        _ => truncate_text(&text, bytes_max),
    }
}

/// Truncates text to `bytes_max`, marking the cut with an ellipsis.
pub(super) fn truncate_text(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    let ends = text.char_indices().map(|(at, _)| at).take_while(|at| *at <= bytes_max.saturating_sub('…'.len_utf8()));
    format!("{}…", &text[..ends.last().unwrap_or(0)])
}

#[cfg(test)]
mod tests {
    use super::*;
    use logstore::id::{ClientMsgId, UserId};
    use proptest::prelude::*;

    const NOTIFIABLE_MEMBER: MemberPushFacts = MemberPushFacts {
        is_sender: false,
        sees: true,
        is_muted: false,
        is_named: false,
        notifies_everyone: false,
        in_large_group: false,
    };
    const DEFAULT_USER_STATE: PushRecipientState = PushRecipientState {
        seq: SeqId(7),
        reached: SeqId(6),
        standing: PresenceStatus::Offline,
        gone_ms: 3_600_000,
        age_ms: 100,
        age_ms_max: 3_600_000,
        silent_ms_max: 90_000,
    };

    #[test]
    fn members_who_can_see_a_message_are_notified_except_its_sender() {
        assert!(should_notify_member(NOTIFIABLE_MEMBER));
        assert!(!should_notify_member(MemberPushFacts { is_sender: true, is_named: true, ..NOTIFIABLE_MEMBER }));
        assert!(!should_notify_member(MemberPushFacts { sees: false, is_named: true, ..NOTIFIABLE_MEMBER }));
    }

    #[test]
    fn a_mention_notifies_in_muted_and_in_large_conversations() {
        for quiet in [
            MemberPushFacts { is_muted: true, ..NOTIFIABLE_MEMBER },
            MemberPushFacts { in_large_group: true, ..NOTIFIABLE_MEMBER },
        ] {
            assert!(!should_notify_member(quiet));
            assert!(should_notify_member(MemberPushFacts { is_named: true, ..quiet }));
        }
    }

    #[test]
    fn a_mention_of_everyone_notifies_in_a_large_group_unless_it_is_muted() {
        let member = MemberPushFacts { in_large_group: true, notifies_everyone: true, ..NOTIFIABLE_MEMBER };
        assert!(should_notify_member(member));
        assert!(!should_notify_member(MemberPushFacts { is_muted: true, ..member }));
    }

    #[test]
    fn delivered_or_visible_messages_trigger_no_notification() {
        assert_eq!(decide_when_to_notify(DEFAULT_USER_STATE), PushVerdict::Wake);
        assert_eq!(
            decide_when_to_notify(PushRecipientState { reached: SeqId(7), ..DEFAULT_USER_STATE }),
            PushVerdict::Leave(SkipReason::Reached)
        );
        let present = PushRecipientState { standing: PresenceStatus::Online, age_ms: 90_000, ..DEFAULT_USER_STATE };
        assert_eq!(decide_when_to_notify(present), PushVerdict::Leave(SkipReason::Present));
        assert_eq!(
            decide_when_to_notify(PushRecipientState { age_ms: 3_600_001, ..DEFAULT_USER_STATE }),
            PushVerdict::Leave(SkipReason::Old)
        );
    }

    #[test]
    fn a_background_device_gets_time_to_confirm_delivery() {
        let background = PushRecipientState { standing: PresenceStatus::Background, ..DEFAULT_USER_STATE };
        assert_eq!(decide_when_to_notify(background), PushVerdict::Wait(5900));
        assert_eq!(decide_when_to_notify(PushRecipientState { age_ms: 6000, ..background }), PushVerdict::Wake);
    }

    #[test]
    fn a_user_who_just_disconnected_gets_time_to_reconnect() {
        let gone = PushRecipientState { gone_ms: 1000, ..DEFAULT_USER_STATE };
        assert_eq!(decide_when_to_notify(gone), PushVerdict::Wait(5000));
        // The message was sent before the user disconnected, so its delivery receipt may still be on its way.
        assert_eq!(decide_when_to_notify(PushRecipientState { age_ms: 8000, ..gone }), PushVerdict::Wait(5000));
        assert_eq!(decide_when_to_notify(PushRecipientState { gone_ms: 6000, ..gone }), PushVerdict::Wake);
        assert_eq!(
            decide_when_to_notify(PushRecipientState { age_ms: 30_000, ..gone }),
            PushVerdict::Wake,
            "the user keeps reconnecting"
        );
    }

    #[test]
    fn a_user_who_appears_online_is_notified_once_their_connection_is_known_to_be_dead() {
        let online = PushRecipientState { standing: PresenceStatus::Online, ..DEFAULT_USER_STATE };
        let waits = [100, 6000, 80_000].map(|age_ms| decide_when_to_notify(PushRecipientState { age_ms, ..online }));
        assert_eq!(waits, [PushVerdict::Wait(5900), PushVerdict::Wait(30_000), PushVerdict::Wait(10_000)]);
        assert_eq!(
            decide_when_to_notify(PushRecipientState { age_ms: 89_000, ..DEFAULT_USER_STATE }),
            PushVerdict::Wake
        );
    }

    #[test]
    fn the_notification_text_is_the_preview_or_the_message_text_or_a_label_for_its_kind() {
        assert_eq!(notification_text(RecordKind::TEXT, "héllo".as_bytes(), 100), "héllo");
        assert_eq!(notification_text(RecordKind::TEXT, b"hello", 5), "hello");
        assert_eq!(notification_text(RecordKind::TEXT, b"hello!", 5), "he…");
        assert_eq!(notification_text(RecordKind::TEXT, b"hello", 0), "New message");
        assert_eq!(notification_text(RecordKind::IMAGE, b"\xff\xd8", 100), "Picture");
        let with_preview = extras::join(&[0x0a, 2, b'h', b'i'], b"sealed");
        assert_eq!(notification_text(RecordKind::CUSTOM.with_extras(), &with_preview, 100), "hi");
    }

    #[test]
    fn a_signals_notification_shows_only_text_written_by_users() {
        let said = |news, text: &str, bytes_max| {
            let (from, id, about) = (UserId(1), ClientMsgId(0), UserId(0));
            let signal = SignalBody { news, from, id, about, text: text.into(), content: bytes::Bytes::new() };
            signal_notification_text(Some(signal), bytes_max)
        };
        assert_eq!(said(News::Asked, "It is me", 100), "It is me");
        assert_eq!(said(News::Asked, "", 100), "New request");
        assert_eq!(said(News::Asked, "It is me", 0), "New request");
        assert_eq!(said(News::Custom, "org.example.call", 100), "New notification");
        assert_eq!(signal_notification_text(None, 100), "New request");
    }

    proptest! {
        #[test]
        fn notification_text_never_exceeds_its_limit(text in "\\PC{0,40}", bytes_max in 3usize..60) {
            let said = notification_text(RecordKind::TEXT, text.as_bytes(), bytes_max);
            prop_assert!(said.len() <= bytes_max);
            prop_assert!(text.len() > bytes_max || said == text);
        }
    }
}
