//! The rows of uploaded files, and of their owners' upload quotas.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use logstore::id::{ClientMsgId, ConversationId, MediaId, NodeId, SeqId, TimeMs, UserId};
use skein_model::MediaAbout;

use crate::Refusal;
use crate::row::ReportLog;

/// A file that has been uploaded, or is about to be.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MediaRow {
    /// The user who owns the file, or 0 once the file's bytes are deleted.
    pub owner: UserId,
    /// The file's metadata.
    pub about: Arc<MediaAbout>,
    /// The node that stores or will store the file's bytes, or 0 for a store shared by all nodes.
    pub place: NodeId,
    /// Whether the media file's content has been uploaded.
    pub is_uploaded: bool,
    /// When the file's upload expires.
    pub until: TimeMs,
    /// Whether the media file's content is being deleted from the media store.
    pub is_leaving: bool,
    /// The time since which nothing has referred to the file. Meaningful only while the file is unreferenced.
    pub idle_since: TimeMs,
    /// The messages that refer to the file and whose send has not been confirmed yet. Each is listed with the time at
    /// which its reference was added.
    pub sending: Vec<(MessageName, TimeMs)>,
    /// The sent messages that refer to the file.
    pub messages: Vec<(ConversationId, SeqId)>,
    /// The avatars that refer to the file. Stored only at format level 3 and above.
    pub avatars: Vec<AvatarRef>,
    /// The number of pages to which older entries of `messages` were moved. Above 0 only at format level 8 and above.
    #[doc(hidden)]
    pub pages: u32,
}

/// Older messages that refer to a file, moved out of its row to make room. A file's pages form a stack, and those from
/// [`MediaRow::pages`] on are outdated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct MediaPage {
    /// As [`MediaRow::messages`].
    pub messages: Vec<(ConversationId, SeqId)>,
}

/// A reference to a file from the avatar of a user or a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct AvatarRef {
    /// Identifies whose avatar this is. For a group, it is the group's conversation id. For a user, it is the id of
    /// their system log (the conversation that holds their notifications).
    pub of: ConversationId,
    /// Identifies the attempt to set the avatar. Each attempt has its own reference to the file, so that releasing one
    /// reference never affects a concurrent attempt.
    pub attempt: u64,
    /// When the attempt to set this file as an avatar began.
    pub since: TimeMs,
    /// Whether this attempt to set the avatar is known to have succeeded. The avatar may have been replaced since.
    pub is_settled: bool,
}

/// Tracks a user's uploads: the bytes uploaded in a day, and the uploads that no message refers to yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct UploadsRow {
    /// The day of the user's last upload, as a number of days since the Unix epoch.
    pub day: u64,
    /// Bytes uploaded on `day`.
    pub bytes_on_day: u64,
    /// Uploads that no message refers to yet, with their expiry times.
    pub open: Vec<(MediaId, TimeMs)>,
}

/// The length of a day in milliseconds, as measured by the timestamps in the shard's log.
pub(super) const DAY_MS: u64 = 24 * 3600 * 1000;

impl MediaRow {
    /// Whether the file exists and is not being deleted.
    pub fn is_there(&self) -> bool {
        self.owner != UserId(0) && !self.is_leaving
    }

    /// Whether no message or avatar refers to the file.
    pub fn is_idle(&self) -> bool {
        self.sending.is_empty() && self.messages.is_empty() && self.avatars.is_empty() && self.pages == 0
    }

    /// The number of reports that keep the file from being deleted.
    #[doc(hidden)]
    pub fn report_count(&self) -> usize {
        let sending = self.sending.iter().map(|(message, _)| message.conversation);
        let referring = sending.chain(self.messages.iter().map(|(conversation, _)| *conversation));
        referring.filter(|conversation| *conversation == ReportLog::conversation()).count()
    }

    /// Whether the file would have been deleted, had it not been reported.
    #[doc(hidden)]
    pub fn is_kept_only_by_reports(&self) -> bool {
        let listed = self.sending.len() + self.messages.len() + self.avatars.len();
        self.pages == 0 && listed > 0 && self.report_count() == listed
    }

    pub(crate) fn add_message_reference(
        &mut self,
        message: MessageName,
        messages_max: u32,
        now: TimeMs,
    ) -> Result<(), Refusal> {
        if let Some((_, since)) = self.sending.iter_mut().find(|(known, _)| *known == message) {
            // This is a retry of a send that is already listed, so only update its start time.
            *since = now;
            return Ok(());
        }
        if self.sending.len() + self.messages.len() >= messages_max as usize {
            return Err(Refusal::LimitReached);
        }
        self.sending.push((message, now));
        Ok(())
    }

    /// Records the result of sending a message that refers to the file: `seq` is its seq_id, or 0 if it was refused. A
    /// seq_id is recorded even if the message is no longer listed as being sent, because a refused message may be
    /// resent and accepted before its refusal is reported here.
    pub(crate) fn record_send_result(&mut self, message: MessageName, seq: SeqId, now: TimeMs) {
        let before = self.sending.len();
        self.sending.retain(|(known, _)| *known != message);
        let was_sending = self.sending.len() < before;
        let place = (message.conversation, seq);
        if seq != SeqId(0) && !self.messages.contains(&place) {
            self.messages.push(place);
        }
        if was_sending && self.is_idle() {
            self.idle_since = now;
        }
    }

    pub(crate) fn add_avatar_reference(&mut self, avatar: AvatarRef, avatars_max: u32) -> Result<(), Refusal> {
        if self.avatars.iter().any(|known| known.attempt == avatar.attempt) {
            return Ok(());
        }
        if self.avatars.len() >= avatars_max as usize {
            return Err(Refusal::LimitReached);
        }
        self.avatars.push(avatar);
        Ok(())
    }

    /// Records that an attempt to use this file as an avatar succeeded. If an earlier attempt for the same user or
    /// group had succeeded, that attempt's reference to the file is removed.
    pub(crate) fn confirm_avatar_reference(&mut self, attempt: u64) -> Result<(), Refusal> {
        let avatar = self.avatars.iter_mut().find(|known| known.attempt == attempt).ok_or(Refusal::NoSuchRecord)?;
        avatar.is_settled = true;
        let of = avatar.of;
        self.avatars.retain(|known| known.attempt == attempt || known.of != of || !known.is_settled);
        Ok(())
    }

    pub(crate) fn release_avatar(&mut self, attempt: u64, now: TimeMs) {
        let was_idle = self.is_idle();
        self.avatars.retain(|known| known.attempt != attempt);
        if !was_idle && self.is_idle() {
            self.idle_since = now;
        }
    }
}

/// The avatars and pages are left out of the hash if there are none. That is always so below their format levels, so
/// old and new releases compute the same state digest.
impl Hash for MediaRow {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let MediaRow {
            owner,
            about,
            place,
            is_uploaded,
            until,
            is_leaving,
            idle_since,
            sending,
            messages,
            avatars,
            pages,
        } = self;
        (owner, about, place, is_uploaded, until, is_leaving, idle_since, sending, messages).hash(hasher);
        if !avatars.is_empty() {
            avatars.hash(hasher);
        }
        if *pages > 0 {
            pages.hash(hasher);
        }
    }
}

impl UploadsRow {
    /// Returns the number of bytes uploaded on the day that contains the time `now`.
    pub fn today(&self, now: TimeMs) -> u64 {
        if self.day == now.0 / DAY_MS { self.bytes_on_day } else { 0 }
    }

    /// The number of unexpired uploads that no message refers to.
    pub fn open_at(&self, now: TimeMs) -> usize {
        self.open.iter().filter(|(_, until)| *until > now).count()
    }

    pub(crate) fn begin_upload(
        &mut self,
        media: MediaId,
        size: u64,
        terms: UploadTerms,
        now: TimeMs,
    ) -> Result<(), Refusal> {
        self.open.retain(|(_, until)| *until > now);
        let bytes = self.today(now).saturating_add(size);
        if self.open.len() >= terms.open_max as usize || bytes > terms.day_bytes_max {
            return Err(Refusal::LimitReached);
        }
        self.open.push((media, terms.until));
        (self.day, self.bytes_on_day) = (now.0 / DAY_MS, bytes);
        Ok(())
    }
}

/// A user's upload limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadTerms {
    /// The time at which this upload expires, measured by the timestamps of the shard's log entries.
    pub until: TimeMs,
    /// Maximum number of unexpired uploads that a user may have without any message referring to them.
    pub open_max: u32,
    /// Maximum number of bytes that the user may upload per day.
    pub day_bytes_max: u64,
}

/// Identifies a message by its conversation, sender and client message id, which are known before it has a seq_id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageName {
    /// The conversation to which the message is sent.
    pub conversation: ConversationId,
    /// The message's sender.
    pub sender: UserId,
    /// The id that the client chose for the message, unique within (conversation, sender).
    pub id: ClientMsgId,
}
