//! The send path of messages that refer to media.
//!
//! Invariants:
//!
//! - A message refers only to uploaded media that its sender has access to.
//! - The message's reference to a file is recorded on the file's shard before the message is proposed. The file
//!   therefore cannot be garbage collected while the send is in progress.
//! - After the send, the file's shard records whether the message was accepted. If a crash prevents that, the media
//!   garbage collector records it later.

use std::sync::Arc;

use futures::future::join_all;
use hashbrown::HashMap;
use logstore::RecordKind;
use logstore::id::{ConversationId, MediaId, SeqId, TimeMs, UserId};
use sequencer::{MediaStep, MessageName, Record};
use skein_model::MediaAbout;
use tokio::runtime::Handle;

use super::{Media, metadata, no_such_media};
use crate::service::message::send::Done;
use crate::service::message::{Outgoing, SendOutcome};
use crate::{Code, RequestError, extras};

/// A message whose media references have been recorded: its index in the request, its idempotency key, and its media
/// ids.
type MessageWithMedia = (usize, MessageName, Vec<MediaId>);

/// The result of recording which uploaded files a send request's messages refer to.
#[derive(Default)]
struct RecordedReferences {
    referring: Vec<MessageWithMedia>,
    /// The messages whose media references were permanently refused, each as its index in the send request and the
    /// error.
    refused: Vec<(usize, RequestError)>,
    /// For each conversation, the temporary error that prevented its messages' media references from being recorded.
    failed: HashMap<ConversationId, RequestError>,
}

impl Media {
    /// Records the media references of a request's messages, before they are proposed.
    ///
    /// A message with a forbidden media reference is altered so that the state machine refuses it. That way it keeps
    /// its position in the connection's send order and does not block later messages. The result includes the
    /// conversations for which references could not be recorded because of a temporary failure. The caller must send no
    /// message to those conversations.
    pub(in crate::service) async fn record_media_references(
        self: &Arc<Self>,
        sender: UserId,
        messages: &mut [Outgoing],
        done: Done,
    ) -> (Done, HashMap<ConversationId, RequestError>) {
        let noted = self.record_pending_media_references(sender, messages).await;
        let RecordedReferences { referring, refused, failed } = noted;
        if referring.is_empty() && refused.is_empty() {
            return (done, failed);
        }
        let (media, runtime) = (Arc::clone(self), Handle::current());
        let settling = move |mut outcomes: Vec<SendOutcome>| {
            refused.into_iter().for_each(|(position, fault)| outcomes[position] = Err(fault));
            let settled = referring.into_iter().filter_map(|(position, message, media)| {
                let place = seq_id_if_outcome_is_final(&outcomes[position])?;
                Some((message, place, media))
            });
            runtime.spawn(media.record_send_outcomes(settled.collect()));
            done(outcomes);
        };
        (Box::new(settling), failed)
    }

    async fn record_pending_media_references(&self, sender: UserId, messages: &mut [Outgoing]) -> RecordedReferences {
        let mut noted = RecordedReferences::default();
        for (position, message) in messages.iter_mut().enumerate() {
            let conversation = message.conversation;
            let media = extras::media_of(message.kind, &message.body);
            if media.is_empty() || noted.failed.contains_key(&conversation) {
                continue;
            }
            let name = MessageName { conversation, sender, id: message.client_msg_id };
            let (referred, why_not) = self.record_message_references(name, media).await;
            noted.referring.push((position, name, referred));
            match why_not {
                None => {}
                Some(fault) if fault.retry_after.is_zero() => {
                    message.kind = RecordKind::NOTE;
                    noted.refused.push((position, fault));
                }
                Some(fault) => drop(noted.failed.insert(conversation, fault)),
            }
        }
        noted
    }

    /// Records all of a message's media references concurrently, so an album takes no longer to commit than one
    /// picture. Returns the media ids that were recorded, and an error if any failed. A retry of an accepted message
    /// gets its original outcome, even if its files were since deleted.
    pub(in crate::service) async fn record_message_references(
        &self,
        message: MessageName,
        media: Vec<MediaId>,
    ) -> (Vec<MediaId>, Option<RequestError>) {
        let noted = join_all(media.iter().copied().map(|media| self.record_reference(message, media))).await;
        let (mut referred, mut faults) = (Vec::with_capacity(media.len()), Vec::new());
        for (media, noted) in media.into_iter().zip(noted) {
            match noted {
                Ok(()) => referred.push(media),
                Err(fault) => faults.push(fault),
            }
        }
        // Report a permanent failure in preference to a temporary one, since a retry could not succeed anyway.
        let why_not = faults.into_iter().min_by_key(|fault| fault.retry_after);
        match why_not {
            Some(fault) if fault.retry_after.is_zero() => {
                (referred, self.error_unless_already_accepted(message, fault).await)
            }
            why_not => (referred, why_not),
        }
    }

    async fn error_unless_already_accepted(&self, message: MessageName, fault: RequestError) -> Option<RequestError> {
        match self.core.shard_of(message.conversation).place_of(message).await {
            Ok(Some(_)) => None,
            Ok(None) => Some(fault),
            Err(error) => Some(error.into()),
        }
    }

    /// Refuses an encrypted file in a plain conversation, where no message would have its key.
    async fn check_readable_in(&self, conversation: ConversationId, about: &MediaAbout) -> Result<(), RequestError> {
        let may_be_encrypted = ![conversation, ConversationId::default()].contains(&about.conversation)
            && !metadata::is_described(about)
            && self.core.is_encrypted(about.conversation).await?;
        if !may_be_encrypted {
            return Ok(());
        }
        let why = "the file is encrypted, and this conversation is not: upload the file again";
        self.core.require_encrypted(conversation, RequestError::new(Code::NotAllowed, why)).await
    }

    async fn record_reference(&self, message: MessageName, media: MediaId) -> Result<(), RequestError> {
        let row = self.require_media_row(media).await?;
        if !self.may_attach_media_to_message(message.sender, media, &row).await? {
            return Err(no_such_media());
        }
        self.check_uploaded(media, &row).await?;
        self.check_readable_in(message.conversation, &row.about).await?;
        let messages_max = u32::try_from(self.core.limits.media_messages).unwrap_or(u32::MAX);
        let refer = MediaStep::Refer { media, owner: row.owner, message, messages_max };
        let mut noted = self.execute_media_command(refer.clone()).await;
        if noted.as_ref().is_err_and(|fault| fault.code == Code::LimitReached) {
            Box::pin(self.make_room_for_reference(media)).await?;
            noted = self.execute_media_command(refer).await;
        }
        noted.map_err(|fault| match fault.code {
            Code::LimitReached => RequestError::new(
                Code::LimitReached,
                format!("this file is already attached to {messages_max} messages; upload a new copy"),
            ),
            _ => fault,
        })
    }

    /// Records the outcome of sending each message in the state rows of the media files attached to that message.
    pub(in crate::service) async fn record_send_outcomes(
        self: Arc<Self>,
        messages: Vec<(MessageName, SeqId, Vec<MediaId>)>,
    ) {
        for (message, seq, media) in messages {
            join_all(media.into_iter().map(|media| self.record_send_outcome(media, message, seq))).await;
        }
    }

    async fn record_send_outcome(&self, media: MediaId, message: MessageName, seq: SeqId) {
        if let Err(fault) = self.execute_media_command(MediaStep::Settle { media, message, seq }).await {
            tracing::info!(%fault, %media, "cannot confirm a message's media reference; will retry");
        }
    }

    /// Releases a recalled message's media. Files that nothing else refers to are removed.
    pub(in crate::service) async fn release(self: &Arc<Self>, recalled: &Record) {
        let head = &recalled.head;
        let message = MessageName { conversation: head.conversation, sender: head.sender, id: head.client_msg_id };
        let media = extras::media_of(head.kind, &recalled.body);
        join_all(media.into_iter().map(|media| self.release_reference(media, message, head.seq))).await;
    }

    async fn release_reference(self: &Arc<Self>, media: MediaId, message: MessageName, seq: SeqId) {
        let messages = vec![(message.conversation, seq)];
        // Record the send's outcome in the media row first, because the message may have been recalled before that
        // outcome was recorded.
        let settled = self.execute_media_command(MediaStep::Settle { media, message, seq }).await;
        let released = MediaStep::Release { media, messages, idle_before: TimeMs(u64::MAX) };
        match settled.and(self.execute_media_command(released).await) {
            Ok(()) => drop(tokio::spawn(Arc::clone(self).remove_if_abandoned(media))),
            Err(fault) => tracing::info!(%fault, %media, "cannot release a recalled message's media; will retry"),
        }
    }
}

/// Returns a sent message's seq_id, or 0 if it was permanently refused. Returns `None` if it may still be resent.
fn seq_id_if_outcome_is_final(outcome: &SendOutcome) -> Option<SeqId> {
    match outcome {
        Ok(stored) => Some(stored.seq),
        Err(fault) if !fault.is_of_the_moment() => Some(SeqId(0)),
        Err(_) => None,
    }
}
