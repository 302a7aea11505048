//! Reads a stream's stored state on behalf of its writer.

use logstore::id::{ConversationId, SeqId, UserId};
use logstore::{BodyPlace, RecordKind};
use sequencer::state::{ChangesRow, EditBody};
use sequencer::{BucketOwner, MessageName, Record, Refusal};

use crate::read::streams::{is_placeholder, name_of};
use crate::service::{ServiceContext, no_such_conversation, parse_conversation_id};
use crate::{Code, Extras, RequestError, extras};

/// A streamed message as the log has it.
pub(super) struct StoredStream {
    /// The placeholder.
    pub message: Record,
    pub phase: Phase,
    /// Whether the writer may still send to the conversation.
    pub may_write: Result<(), Refusal>,
}

/// Whether a stream has ended, and how.
pub(super) enum Phase {
    Open,
    /// Ended by the message's first edit, whose [`Extras::stream`] is `state`.
    Edited {
        edit: SeqId,
        state: u32,
        text: String,
    },
    /// Ended without a record, as by an export and import.
    Unlisted,
    /// Recalled, erased or expired.
    Removed,
}

impl StoredStream {
    /// Reads one of `writer`'s streams, with every change that was acknowledged before the call.
    pub async fn read(
        core: &ServiceContext,
        writer: UserId,
        conversation: ConversationId,
        seq: SeqId,
    ) -> Result<StoredStream, RequestError> {
        parse_conversation_id(conversation)?;
        let shard = core.shard_of(conversation);
        let looked = shard.read_linearizable(|state| {
            let changed = state.changes(conversation, ChangesRow::page_of(seq)).and_then(|row| row.get(seq));
            let first_edit = changed.and_then(|changed| changed.edits.first().copied());
            let may_write = state.check_may_write(conversation, writer);
            // A watcher's stream must still be ended after the room has closed.
            let was_room = state.conversation(conversation).is_some_and(|row| row.room().is_some());
            (was_room || state.member(conversation, writer).is_some())
                .then(|| (first_edit, state.open_streams().clone(), may_write))
        });
        let (first_edit, listed, may_write) = looked.await?.ok_or_else(no_such_conversation)?;
        let unknown = || RequestError::new(Code::BadRange, format!("you have no streamed message {seq}"));
        let message = read_record(shard, conversation, seq).await?;
        let mut message = message.filter(|record| record.head.sender == writer).ok_or_else(unknown)?;
        // The edit that ends the stream repeats these extras.
        if let Some(body) = core.reply_to_store(message.head.kind, &message.body) {
            message.body = body;
        }
        let phase = match first_edit {
            _ if message.head.body == BodyPlace::Removed || message.head.has_expired(shard.now()) => Phase::Removed,
            _ if !is_placeholder(&message) => return Err(unknown()),
            Some(edit) => read_record(shard, conversation, edit).await?.and_then(phase_after).unwrap_or(Phase::Removed),
            None if listed.contains(name_of(&message)) => Phase::Open,
            None => Phase::Unlisted,
        };
        Ok(StoredStream { message, phase, may_write })
    }

    pub fn name(&self) -> MessageName {
        name_of(&self.message)
    }
}

async fn read_record(
    shard: BucketOwner<'_>,
    conversation: ConversationId,
    seq: SeqId,
) -> Result<Option<Record>, RequestError> {
    Ok(shard.history(conversation, seq, seq, 1, usize::MAX).await?.pop().filter(|record| record.head.seq == seq))
}

fn phase_after(edit: Record) -> Option<Phase> {
    let EditBody { kind, content, .. } = EditBody::decode(&edit.body)?;
    Some(Phase::Edited { edit: edit.head.seq, state: Extras::stream_of(kind, content), text: text_of(kind, content) })
}

/// The content of a text message's body.
pub(super) fn text_of(kind: RecordKind, body: &[u8]) -> String {
    String::from_utf8_lossy(extras::split(kind, body).1).into_owned()
}

/// The error for a request that needs an open stream.
pub(super) fn ended_error(phase: &Phase) -> RequestError {
    let how = match phase {
        Phase::Edited { state: Extras::STREAM_FINISHED, .. } => "it was finished",
        Phase::Edited { state: 0, .. } => "its message was edited",
        Phase::Removed => "its message was removed",
        _ => "it was interrupted",
    };
    RequestError::new(Code::NotAllowed, format!("the stream has ended: {how}"))
}
