//! Streamed messages: texts that readers see while they are being written.
//!
//! ```text
//!   open     list the stream, send a placeholder           the log
//!   append   keep the piece, push it to the readers        the memory of the shard's replicas (`relay`, `texts`)
//!   finish   edit the placeholder, unlist the stream       the log (`end`)
//! ```
//!
//! Invariants:
//!
//! - A stream is open while its shard lists it, and its message has been neither edited nor removed. Every request
//!   checks that with a linearizable read, so text that is left in memory is never served.
//! - No text becomes a message's content without passing the pre-send hook. A bot's text passes it before any reader
//!   gets it.
//! - The shard's leader ends every listed stream that gets no append (`sweep`).

mod end;
mod relay;
mod stored;
mod sweep;
mod texts;

use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConversationId, SeqId, UserId};
use prost::Message;
use sequencer::state::OpenStreams;
use sequencer::{Command, MessageName, Record};

use super::message::changes::{as_message, no_such_message};
use super::message::history;
use super::message::send::Sender;
use super::{HistoryQuery, Outgoing, Removals, ServiceContext, check_message};
use crate::read::streams::{PLACEHOLDER, is_placeholder, name_of};
use crate::tail::{StreamPiece, Tails};
use crate::{Code, Extras, RequestError, ThreadedExtras, extras};
use stored::{Phase, StoredStream, text_of};
use texts::StreamTexts;

/// The service for streamed messages.
pub struct Streams {
    core: Arc<ServiceContext>,
    sender: Arc<Sender>,
    removals: Removals,
    texts: StreamTexts,
    tails: OnceLock<Weak<Tails>>,
}

impl Streams {
    pub(super) fn start(core: Arc<ServiceContext>, sender: Arc<Sender>, removals: Removals) -> Arc<Streams> {
        let streams =
            Arc::new(Streams { core, sender, removals, texts: StreamTexts::default(), tails: OnceLock::new() });
        relay::serve(&streams);
        tokio::spawn(sweep::end_abandoned_streams(Arc::downgrade(&streams)));
        streams
    }

    /// Makes this node push pieces to its subscribers. Only the first call has an effect.
    pub fn push_pieces_to(&self, tails: &Arc<Tails>) {
        self.tails.get_or_init(|| Arc::downgrade(tails));
    }

    /// Opens a stream, and returns its message's seq_id.
    pub async fn open(&self, name: MessageName, extras: Extras) -> Result<SeqId, RequestError> {
        self.open_with(name, ThreadedExtras::new(extras, SeqId(0))).await
    }

    /// Like [`Streams::open`], for a message that may be a reply in a thread.
    #[doc(hidden)]
    pub async fn open_with(&self, name: MessageName, extras: ThreadedExtras) -> Result<SeqId, RequestError> {
        let placeholder = |state| text_message(name.conversation, name.id, (extras.clone(), state), PLACEHOLDER);
        if let Some(fault) = check_message(&self.core.limits, name.sender, &placeholder(0)) {
            return Err(fault);
        }
        // A retry must not reopen a stream that has ended.
        let is_new = self.core.shard_of(name.conversation).place_of(name).await?.is_none();
        if is_new {
            self.sender.check_rate(name.conversation).await?;
            self.list(name).await?;
        }
        let sent = self.sender.send_on_behalf(name.sender, placeholder(Extras::STREAM_OPEN)).await;
        if is_new && sent.as_ref().is_err_and(|fault| !may_be_stored(fault)) {
            self.unlist(name).await;
        }
        Ok(sent?.seq)
    }

    /// Ends a stream with its first `last.offset` bytes followed by `last.text`. Returns the edit record's seq_id. Only
    /// with offset 0 may that drop appended text.
    pub async fn finish(&self, writer: UserId, last: StreamPiece) -> Result<SeqId, RequestError> {
        let may_replace = last.offset == 0;
        self.finish_with(writer, last, may_replace).await
    }

    /// Like [`Streams::finish`], but `may_replace` says whether appended text may be dropped.
    #[doc(hidden)]
    pub async fn finish_with(
        &self,
        writer: UserId,
        last: StreamPiece,
        may_replace: bool,
    ) -> Result<SeqId, RequestError> {
        self.check_length(&last)?;
        if last.end() == 0 {
            let why = "the final text is empty: give the whole text, or the length of the appended text as offset";
            return Err(RequestError::new(Code::BadField, why));
        }
        let kept_open = self.keep_open(writer, last.conversation, last.seq).await;
        let stream = StoredStream::read(&self.core, writer, last.conversation, last.seq).await?;
        if let Phase::Edited { edit, state: Extras::STREAM_FINISHED, text } = &stream.phase
            && text.get(last.offset..) == Some(&last.text)
        {
            return Ok(*edit);
        }
        kept_open?;
        let needs_text = last.offset > 0 || !may_replace;
        let appended = if needs_text { self.text_at_leader(stream.name()).await? } else { String::new() };
        let text = [texts::prefix(&appended, last.offset)?, &last.text].concat();
        if !may_replace && !text.starts_with(&appended) {
            return Err(drops_text_error(appended.len()));
        }
        self.end(&stream, Extras::STREAM_FINISHED, &text).await
    }

    /// Ends a stream as interrupted, with the text so far. Returns the edit record's seq_id.
    pub async fn abort(&self, writer: UserId, conversation: ConversationId, seq: SeqId) -> Result<SeqId, RequestError> {
        let kept_open = self.keep_open(writer, conversation, seq).await;
        let stream = StoredStream::read(&self.core, writer, conversation, seq).await?;
        if let Phase::Edited { edit, state: Extras::STREAM_INTERRUPTED, .. } = stream.phase {
            return Ok(edit);
        }
        kept_open?;
        self.end(&stream, Extras::STREAM_INTERRUPTED, &self.text_at_leader(stream.name()).await?).await
    }

    /// Returns a stream's state, as in [`Extras::stream`], and its text. Any other text message counts as finished.
    pub async fn get(
        &self,
        reader: UserId,
        conversation: ConversationId,
        seq: SeqId,
    ) -> Result<(u32, String), RequestError> {
        let query = HistoryQuery { conversation, from: seq, to: seq, limit: 1, newest_first: false };
        let found = history(&self.core, reader, query).await?.records.pop().filter(|record| record.head.seq == seq);
        let message = as_message(found.ok_or_else(|| no_such_message(seq))?)?;
        let kind = message.head.kind;
        if kind.plain() != RecordKind::TEXT {
            return Err(RequestError::new(Code::NotAllowed, "that message is not a text"));
        }
        Ok(match Extras::stream_of(kind, &message.body) {
            Extras::STREAM_OPEN => (Extras::STREAM_OPEN, self.text_at_leader(name_of(&message)).await?),
            Extras::STREAM_INTERRUPTED => (Extras::STREAM_INTERRUPTED, text_of(kind, &message.body)),
            _ => (Extras::STREAM_FINISHED, text_of(kind, &message.body)),
        })
    }

    /// Gives an open stream's placeholder the text so far, and leaves any other record as it is.
    pub(super) async fn fill_placeholder(&self, message: &mut Record) -> Result<(), RequestError> {
        let text = if is_placeholder(message) { self.text_at_leader(name_of(message)).await? } else { String::new() };
        if !text.is_empty() {
            message.body = extras::join(extras::split(message.head.kind, &message.body).0, text.as_bytes());
        }
        Ok(())
    }

    /// Restarts a stream's idle period, so that its writer can wait for the hook. Fails if the stream has ended.
    async fn keep_open(&self, writer: UserId, conversation: ConversationId, seq: SeqId) -> Result<(), RequestError> {
        self.append(writer, StreamPiece { conversation, seq, offset: 0, text: String::new() }).await.map(drop)
    }

    fn check_length(&self, piece: &StreamPiece) -> Result<(), RequestError> {
        let most = self.core.limits.text_bytes;
        if piece.end() as u64 > most {
            return Err(RequestError::new(Code::TooLong, format!("the message is too long: at most {most} bytes")));
        }
        Ok(())
    }

    async fn list(&self, name: MessageName) -> Result<(), RequestError> {
        match self.core.execute(self.core.shard_of(name.conversation), Command::BeginStream(name)).await {
            Err(fault) if fault.code == Code::LimitReached => {
                let (all, own) = (OpenStreams::MAX, OpenStreams::PER_WRITER_MAX);
                let why = format!("too many open streams: a shard has at most {all}, and {own} of one writer");
                Err(RequestError::new(fault.code, why))
            }
            listed => listed.map(drop),
        }
    }

    /// Removes a stream from its shard's list. If that fails, the sweep does it later.
    async fn unlist(&self, name: MessageName) {
        if let Err(fault) = self.core.execute(self.core.shard_of(name.conversation), Command::EndStream(name)).await {
            tracing::debug!(conversation = %name.conversation, %fault, "cannot unlist an ended stream; will retry");
        }
    }
}

fn drops_text_error(length: usize) -> RequestError {
    let why = format!(
        "this finish would drop text that readers have seen: set `offset` to its length, {length} UTF-8 bytes, or set `replace`"
    );
    RequestError::new(Code::IdempotencyConflict, why)
}

/// Whether a send that failed with `fault` may have left a message with its id in the log.
fn may_be_stored(fault: &RequestError) -> bool {
    matches!(fault.code, Code::Timeout | Code::Unavailable | Code::Draining | Code::IdempotencyConflict)
}

/// Builds a text message whose [`Extras::stream`] is `state`.
fn text_message(
    conversation: ConversationId,
    client_msg_id: ClientMsgId,
    (mut extras, state): (ThreadedExtras, u32),
    text: &str,
) -> Outgoing {
    extras.extras.stream = state;
    let (kind, body) = match extras.encoded_len() == 0 {
        true => (RecordKind::TEXT, Bytes::copy_from_slice(text.as_bytes())),
        false => (RecordKind::TEXT.with_extras(), extras::join(&extras.encode_to_vec(), text.as_bytes())),
    };
    Outgoing { conversation, client_msg_id, kind, body, epoch: 0, n: 0 }
}
