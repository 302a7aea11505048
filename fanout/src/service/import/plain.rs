//! Prepares the steps of a plain import, whose data no Skein server has checked before.
//!
//! Invariants: a text must pass the checks that a user's own would, except the pre-send hook. A message's files are
//! referred to before it is proposed, as for a send.

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{ConversationId, MediaId, SeqId};
use prost::Message;
use sequencer::{GroupEdited, GroupSet, MessageName, PlainContent, PlainRecord, PlainStep, Record, Refusal};

use super::Imports;
use crate::read::pages::record_at;
use crate::service::account::password::check_imported_hash;
use crate::service::contact::check_text_length;
use crate::service::message::check_body;
use crate::service::name::{check_profile_nickname, check_title, normalize_reaction};
use crate::{Quote, RequestError, ThreadedExtras, extras};

/// The length of the excerpt that an imported reply quotes.
const EXCERPT_CHARS: usize = 100;

/// A message whose references to files await its seq_id.
pub(super) type PendingReferences = (MessageName, Vec<MediaId>);

impl Imports {
    /// Returns the start of a text, for a quote of it.
    #[doc(hidden)]
    pub fn excerpt(text: &str) -> String {
        text.chars().take(EXCERPT_CHARS).collect()
    }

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
                self.complete_references(record.conversation, *kind, body).await?;
                let media = extras::media_of(*kind, body);
                if !media.is_empty() {
                    let name = MessageName { conversation: record.conversation, sender: record.sender, id: record.id };
                    let (referred, fault) = self.media.record_message_references(name, media).await;
                    return fault.map_or(Ok(Some((name, referred))), Err);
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
            PlainContent::Join { .. }
            | PlainContent::Leave
            | PlainContent::Recall { .. }
            | PlainContent::GroupEdit(_) => {}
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
        Ok((
            head.kind,
            if head.kind.has_extras() { extras::join(extras::split(head.kind, &body).0, text) } else { text.clone() },
        ))
    }

    /// Completes a message's references to stored messages, of which the importer knows only the headers. A quote without
    /// text gets it from the stored message, so that a removed text does not return. A reply to a reply joins its thread.
    async fn complete_references(
        &self,
        conversation: ConversationId,
        kind: RecordKind,
        body: &mut Bytes,
    ) -> Result<(), RequestError> {
        let (shard, given) = (self.core.shard_of(conversation), ThreadedExtras::of(kind, body));
        let mut all = given.clone();
        // The quote of a thread's root stays without text.
        let lacks_text = |quote: &&mut Quote| quote.preview.is_empty() && quote.seq_id != given.thread.0;
        if let Some(quote) = all.extras.reply_to.as_mut().filter(lacks_text)
            && let Some(Record { head, body }) = record_at(&shard, conversation, SeqId(quote.seq_id)).await?
        {
            quote.preview = Imports::excerpt(&String::from_utf8_lossy(extras::split(head.kind, &body).1));
        }
        if given.thread != SeqId(0)
            && let Some(Record { head, body }) = record_at(&shard, conversation, given.thread).await?
        {
            all.thread = ThreadedExtras::root_of(head.kind, &body).unwrap_or(given.thread);
        }
        if all != given {
            *body = extras::join(&all.encode_to_vec(), extras::split(kind, body).1);
        }
        Ok(())
    }

    /// Confirms a message's references, if it was stored. The media sweep settles those that this misses.
    pub(super) async fn settle(&self, (message, media): PendingReferences) {
        if let Ok(Some(seq)) = self.core.shard_of(message.conversation).place_of(message).await {
            self.media.clone().record_send_outcomes(vec![(message, seq, media)]).await;
        }
    }
}
