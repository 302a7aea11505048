//! Typing, presence and upload progress, which the store does not keep. A method that changes them returns the topics
//! to wake.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skein_client::store::QueueId;
use skein_client::{ConversationId, Presence, UserId};
use tokio::time::Instant;

use super::Topic;
use crate::records::FileProgress;

/// The interval at which the user's typing is reported.
const TYPING_REPEAT: Duration = Duration::from_secs(3);
/// Another user counts as typing for this long after a report.
const TYPING_SHOWN: Duration = Duration::from_secs(5);
/// Maximum number of typing users, in all conversations together.
const TYPISTS_MAX: usize = 1024;

#[derive(Default)]
pub(crate) struct Transient {
    /// The time at which each user stops counting as typing.
    typists: BTreeMap<(ConversationId, UserId), Instant>,
    /// The last report of the user's own typing.
    own_typing: Option<(ConversationId, Instant)>,
    /// The watched users, with their presence if it is known.
    presence: BTreeMap<UserId, Option<Presence>>,
    /// The client uploads one message's files at a time.
    upload: Option<(QueueId, FileProgress)>,
}

impl Transient {
    pub(crate) fn typists(&self, conversation: ConversationId) -> Vec<UserId> {
        let all_users = (conversation, UserId(0))..=(conversation, UserId(u64::MAX));
        self.typists.range(all_users).map(|(&(_, user), _)| user).collect()
    }

    pub(crate) fn start_typing(&mut self, conversation: ConversationId, user: UserId, now: Instant) -> Option<Topic> {
        if self.typists.len() >= TYPISTS_MAX {
            return None;
        }
        let previous = self.typists.insert((conversation, user), now + TYPING_SHOWN);
        previous.is_none().then_some(Topic::Typing(conversation))
    }

    pub(crate) fn stop_typing(&mut self, conversation: ConversationId, user: UserId) -> Option<Topic> {
        self.typists.remove(&(conversation, user)).map(|_| Topic::Typing(conversation))
    }

    pub(crate) fn next_typing_expiry(&self) -> Option<Instant> {
        self.typists.values().min().copied()
    }

    pub(crate) fn expire_typing(&mut self, now: Instant) -> Vec<Topic> {
        let expired = self.typists.extract_if(.., |_, until| *until <= now);
        expired.map(|((conversation, _), _)| Topic::Typing(conversation)).collect()
    }

    /// Whether the user's typing must be reported now. If so, this counts as the report.
    pub(crate) fn must_report_own_typing(&mut self, conversation: ConversationId, now: Instant) -> bool {
        let is_due = self.own_typing.is_none_or(|(last, at)| last != conversation || now >= at + TYPING_REPEAT);
        if is_due {
            self.own_typing = Some((conversation, now));
        }
        is_due
    }

    pub(crate) fn presence(&self, user: UserId) -> Option<Presence> {
        self.presence.get(&user).copied().flatten()
    }

    pub(crate) fn set_watched(&mut self, users: &BTreeSet<UserId>) {
        self.presence = users.iter().map(|&user| (user, self.presence(user))).collect();
    }

    /// Ignores a user who is not watched.
    pub(crate) fn set_presence(&mut self, presence: Presence) -> Option<Topic> {
        *self.presence.get_mut(&presence.user)? = Some(presence);
        Some(Topic::Presence(presence.user))
    }

    /// Forgets what only a connected client can know.
    pub(crate) fn go_offline(&mut self) -> Vec<Topic> {
        let typing = std::mem::take(&mut self.typists).into_keys().map(|(conversation, _)| Topic::Typing(conversation));
        let known = self.presence.values_mut().filter_map(Option::take);
        typing.chain(known.map(|presence| Topic::Presence(presence.user))).collect()
    }

    pub(crate) fn upload(&self, message: QueueId) -> Option<FileProgress> {
        self.upload.filter(|(id, _)| *id == message).map(|(_, progress)| progress)
    }

    pub(crate) fn set_upload(&mut self, message: QueueId, progress: FileProgress) -> Option<Topic> {
        let previous = self.upload.replace((message, progress));
        (previous != self.upload).then_some(Topic::Upload(message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{BOB, chat};

    #[test]
    fn typing_lasts_from_the_last_report_and_the_users_own_is_reported_sparingly() {
        let (mut transient, start) = (Transient::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(transient.start_typing(chat(), BOB, at(0)), Some(Topic::Typing(chat())));
        assert_eq!(transient.start_typing(chat(), BOB, at(3)), None);
        assert!(transient.expire_typing(at(7)).is_empty());
        assert_eq!((transient.typists(chat()), transient.next_typing_expiry()), (vec![BOB], Some(at(8))));
        assert_eq!(transient.expire_typing(at(8)), [Topic::Typing(chat())]);
        assert!(transient.typists(chat()).is_empty());

        let reports = [0, 1, 2, 3].map(|second| transient.must_report_own_typing(chat(), at(second)));
        assert_eq!(reports, [true, false, false, true]);
    }
}
