//! Prepares the steps of a plain import, whose data no Skein server has checked before.
//!
//! Invariants: a text must pass the checks that a user's own would, except the pre-send hook. A message's files are
//! referred to before it is proposed, as for a send.

use bytes::Bytes;
use logstore::id::{ConversationId, MediaId, SeqId};
use logstore::{BodyPlace, RecordKind};
use prost::Message;
use sequencer::{GroupEdited, GroupSet, MessageName, PlainContent, PlainRecord, PlainStep, Record, Refusal};

use super::Imports;
use crate::read::pages::record_at;
use crate::service::account::password::check_imported_hash;
use crate::service::contact::check_text_length;
use crate::service::message::check_body;
use crate::service::name::{check_profile_nickname, check_title, normalize_reaction};
use crate::{RequestError, ThreadedExtras, extras};

/// A change to the references of files that awaits the outcome of a step.
pub(super) enum PendingReferences {
    /// A new message, which has no seq_id yet.
    Added(MessageName, Vec<MediaId>),
    /// A message with files that is about to be recalled.
    Recalled(Box<Record>),
}

impl Imports {
    /// Checks and completes a step.
    pub(super) async fn prepare(&self, step: &mut PlainStep) -> Result<Option<PendingReferences>, RequestError> {
        match step {
            PlainStep::Record(record) => return self.prepare_record(record).await,
            PlainStep::Password { password_phc, .. } => check_imported_hash(password_phc, self.core.sequencer.level())?,
            PlainStep::Nickname { nickname, .. } | PlainStep::ReplaceNickname { nickname, .. } => {
                check_text_length("a nickname", nickname.len(), self.core.limits.profile_bytes)?;
                check_profile_nickname(nickname)?;
            }
            _ => {}
        }
        Ok(None)
    }

    async fn prepare_record(&self, record: &mut PlainRecord) -> Result<Option<PendingReferences>, RequestError> {
        let limits = &self.core.limits;
        match &mut record.content {
            PlainContent::Message { kind, body } => {
                check_body(limits, *kind, body).map_or(Ok(()), Err)?;
                self.join_thread(record.conversation, *kind, body).await?;
                *body = self.core.reply_to_store(*kind, body).unwrap_or_else(|| body.clone());
                let media = extras::media_of(*kind, body);
                if !media.is_empty() {
                    let name = MessageName { conversation: record.conversation, sender: record.sender, id: record.id };
                    let (referred, fault) = self.media.record_message_references(name, media).await;
                    return fault.map_or(Ok(Some(PendingReferences::Added(name, referred))), Err);
                }
            }
            PlainContent::Reaction { text, .. } => *text = normalize_reaction(text, limits)?,
            PlainContent::Create { title, .. } => check_title(title, limits)?,
            PlainContent::Edit { seq, kind, body } => {
                (*kind, *body) = self.with_extras_of(record.conversation, *seq, body).await?;
                check_body(limits, *kind, body).map_or(Ok(()), Err)?;
            }
            PlainContent::GroupEdit(GroupEdited::Set(GroupSet { name: Some(title), .. })) => {
                check_title(title, limits)?
            }
            PlainContent::Recall { seq, .. } => {
                // A message that cannot be read can still be recalled. The media sweep then releases its files.
                let found = self.current_record(record.conversation, *seq).await;
                let found = found.filter(|found| !extras::media_of(found.head.kind, &found.body).is_empty());
                return Ok(found.map(|found| PendingReferences::Recalled(Box::new(found))));
            }
            PlainContent::Join { .. } | PlainContent::Leave | PlainContent::GroupEdit(_) => {}
        }
        Ok(None)
    }

    /// Returns the kind and body of a message with another text, and the same quote and files.
    async fn with_extras_of(
        &self,
        conversation: ConversationId,
        seq: SeqId,
        text: &Bytes,
    ) -> Result<(RecordKind, Bytes), RequestError> {
        let found = self.core.shard_of(conversation).history(conversation, seq, seq, 1, usize::MAX).await?.pop();
        let Record { head, body } =
            found.filter(|found| found.head.kind.is_countable()).ok_or(Refusal::NoSuchRecord)?;
        let body = self.core.reply_to_store(head.kind, &body).unwrap_or(body);
        Ok((
            head.kind,
            if head.kind.has_extras() { extras::join(extras::split(head.kind, &body).0, text) } else { text.clone() },
        ))
    }

    /// Moves a reply to a reply into its thread. The importer knows only the headers of stored messages.
    async fn join_thread(
        &self,
        conversation: ConversationId,
        kind: RecordKind,
        body: &mut Bytes,
    ) -> Result<(), RequestError> {
        let (shard, mut all) = (self.core.shard_of(conversation), ThreadedExtras::of(kind, body));
        if all.thread != SeqId(0)
            && let Some(answered) = record_at(&shard, conversation, all.thread).await?
            && let Some(root) = ThreadedExtras::root_of(answered.head.kind, &answered.body)
        {
            all.thread = root;
            *body = extras::join(&all.encode_to_vec(), extras::split(kind, body).1);
        }
        Ok(())
    }

    /// Confirms a message's references if it was stored, or releases them if it was recalled. The media sweep settles
    /// those that this misses.
    pub(super) async fn settle(&self, pending: PendingReferences) {
        match pending {
            PendingReferences::Added(message, media) => {
                if let Ok(Some(seq)) = self.core.shard_of(message.conversation).place_of(message).await {
                    self.media.clone().record_send_outcomes(vec![(message, seq, media)]).await;
                }
            }
            PendingReferences::Recalled(record) => {
                let now = self.current_record(record.head.conversation, record.head.seq).await;
                if now.is_some_and(|now| now.head.body == BodyPlace::Removed) {
                    self.media.release(&record).await;
                }
            }
        }
    }

    async fn current_record(&self, conversation: ConversationId, seq: SeqId) -> Option<Record> {
        let shard = self.core.shard_of(conversation);
        shard.read_barrier().await.ok()?;
        record_at(&shard, conversation, seq).await.ok()?
    }
}
