//! Uploaded files: the messages that refer to each, and their owners' upload quotas.
//!
//! Invariants: a row is kept forever, so that no id is reused, but is blank once the file's bytes are deleted. A file
//! marked for deletion has no references and cannot get any.

use std::sync::Arc;

use logstore::id::{ConversationId, MediaId, NodeId, SeqId, TimeMs, UserId};

use super::ShardState;
use crate::{MediaAbout, MediaStep, MessageName, Outcome, Refusal, UploadTerms};

/// A file that has been uploaded, or is about to be.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct MediaRow {
    /// Its owner, or 0 once its bytes are deleted.
    pub owner: UserId,
    /// Its metadata.
    pub about: Arc<MediaAbout>,
    /// The node that stores or will store its bytes, or 0 for a store shared by all nodes.
    pub place: NodeId,
    /// Whether its bytes have arrived.
    pub is_uploaded: bool,
    /// When its upload expires.
    pub until: TimeMs,
    /// Whether its bytes are being removed.
    pub is_leaving: bool,
    /// The time since which it has been unreferenced, if it is.
    pub idle_since: TimeMs,
    /// Referring messages that are not yet known to have been sent, each with the time of its reference.
    pub sending: Vec<(MessageName, TimeMs)>,
    /// Messages that refer to it.
    pub messages: Vec<(ConversationId, SeqId)>,
}

/// A user's upload usage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct UploadsRow {
    /// Days since the epoch at the last upload.
    pub day: u64,
    /// Bytes on that day.
    pub bytes_on_day: u64,
    /// Uploads that no message refers to yet, with their expiry times.
    pub open: Vec<(MediaId, TimeMs)>,
}

/// A day of log time.
const DAY_MS: u64 = 24 * 3600 * 1000;

impl MediaRow {
    /// Whether the file exists and is not being deleted.
    pub fn is_there(&self) -> bool {
        self.owner != UserId(0) && !self.is_leaving
    }

    /// Whether nothing refers to it.
    pub fn is_idle(&self) -> bool {
        self.sending.is_empty() && self.messages.is_empty()
    }

    fn refer(&mut self, message: MessageName, messages_max: u32, now: TimeMs) -> Result<(), Refusal> {
        if let Some((_, since)) = self.sending.iter_mut().find(|(known, _)| *known == message) {
            // The message is being sent again.
            *since = now;
            return Ok(());
        }
        if self.sending.len() + self.messages.len() >= messages_max as usize {
            return Err(Refusal::LimitReached);
        }
        self.sending.push((message, now));
        Ok(())
    }

    /// Records a referring message's outcome. A refused message may be resent and accepted before its refusal is
    /// reported here, so a seq_id counts whenever it arrives.
    fn settle(&mut self, message: MessageName, seq: SeqId, now: TimeMs) {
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
}

impl UploadsRow {
    /// Bytes uploaded on the day of `now`.
    pub fn today(&self, now: TimeMs) -> u64 {
        if self.day == now.0 / DAY_MS { self.bytes_on_day } else { 0 }
    }

    /// The number of unexpired uploads that no message refers to.
    pub fn open_at(&self, now: TimeMs) -> usize {
        self.open.iter().filter(|(_, until)| *until > now).count()
    }

    fn begin(&mut self, media: MediaId, size: u64, terms: UploadTerms, now: TimeMs) -> Result<(), Refusal> {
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

impl ShardState {
    pub(super) fn media_step(&mut self, step: MediaStep) -> Result<Outcome, Refusal> {
        if !self.own.owns(step.media().home()) {
            return Err(Refusal::WrongShard);
        }
        let now = self.own.time;
        match step {
            MediaStep::Create { media, owner, about, place, terms } => {
                let row = MediaRow { owner, about: Arc::new(about), place, until: terms.until, ..MediaRow::default() };
                return self.create_media(media, row, terms);
            }
            MediaStep::Refer { media, owner, message, messages_max } => {
                let mut row = self.media_there(media)?;
                if row.owner != owner || !row.is_uploaded {
                    return Err(Refusal::NoSuchRecord);
                }
                row.refer(message, messages_max, now)?;
                self.media.insert(media, row);
            }
            MediaStep::Settle { media, message, seq } => {
                let mut row = self.media_there(media)?;
                row.settle(message, seq, now);
                // Only once the message is accepted, or a user who may write nowhere could upload without limit.
                if seq != SeqId(0) && message.sender == row.owner {
                    self.close_upload(media, row.owner);
                }
                self.media.insert(media, row);
            }
            MediaStep::Release { media, messages, idle_before } => {
                let mut row = self.media_there(media)?;
                let before = row.messages.len();
                row.messages.retain(|place| !messages.contains(place));
                if row.is_idle() && row.messages.len() < before {
                    row.idle_since = now;
                }
                row.is_leaving = row.is_idle() && row.idle_since < idle_before;
                self.media.insert(media, row);
            }
            MediaStep::Bytes { media, place, are_there: true } => {
                let row = self.media_there(media)?;
                if !row.is_uploaded {
                    self.media.insert(media, MediaRow { is_uploaded: true, place, ..row });
                }
            }
            MediaStep::Bytes { media, are_there: false, .. } => {
                if self.media.get(&media).is_some_and(|row| row.is_leaving) {
                    self.media.insert(media, MediaRow::default());
                }
            }
        }
        // The scan for unreferenced files reads sealed rows.
        self.note_for_files();
        Ok(Outcome::Done)
    }

    fn create_media(&mut self, media: MediaId, row: MediaRow, terms: UploadTerms) -> Result<Outcome, Refusal> {
        self.account(row.owner)?;
        if let Some(known) = self.media.get(&media) {
            if !known.is_there() || known.owner != row.owner || known.about != row.about {
                return Err(Refusal::IdempotencyConflict);
            }
            // A newer request takes over the upload, on the node that received that request.
            let until = known.until.max(row.until);
            let place = if known.is_uploaded { known.place } else { row.place };
            self.media.insert(media, MediaRow { until, place, ..known.clone() });
            return Ok(Outcome::Done);
        }
        let now = self.own.time;
        let mut uploads = self.uploads.get(&row.owner).cloned().unwrap_or_default();
        uploads.begin(media, row.about.size, terms, now)?;
        self.uploads.insert(row.owner, uploads);
        self.media.insert(media, MediaRow { idle_since: now, ..row });
        self.note_for_files();
        Ok(Outcome::Done)
    }

    fn media_there(&self, media: MediaId) -> Result<MediaRow, Refusal> {
        self.media.get(&media).filter(|row| row.is_there()).cloned().ok_or(Refusal::NoSuchRecord)
    }

    /// An upload that a message refers to is no longer counted as open.
    fn close_upload(&mut self, media: MediaId, owner: UserId) {
        let is_open = |row: &&UploadsRow| row.open.iter().any(|(open, _)| *open == media);
        if let Some(mut row) = self.uploads.get(&owner).filter(is_open).cloned() {
            row.open.retain(|(open, _)| *open != media);
            self.uploads.insert(owner, row);
        }
    }
}
