//! Ends a stream: with an edit that stores its text, or with a recall if that text may not be stored.
//!
//! Invariant: the edit's id is derived from the message. If the writer and the sweep both end a stream, deduplication
//! therefore stores only the first edit. A recall claims that id first, so a late refusal never removes a finished text.

use logstore::RecordHead;
use logstore::id::{ClientMsgId, SeqId};
use sequencer::{Command, Edit, Outcome};

use super::stored::StoredStream;
use super::{Streams, text_message};
use crate::read::streams::PLACEHOLDER;
use crate::service::Outgoing;
use crate::service::account::unexpected_outcome_error;
use crate::{Code, Extras, RequestError, ThreadedExtras};

impl Streams {
    /// Ends an open stream in `state`, and returns the edit record's seq_id. An empty `text` keeps the placeholder.
    pub(super) async fn end(&self, stream: &StoredStream, state: u32, text: &str) -> Result<SeqId, RequestError> {
        match self.store_text(stream, state, text).await {
            Ok(edit) => {
                self.unlist(stream.name()).await;
                Ok(edit)
            }
            Err(fault) if fault.code == Code::IdempotencyConflict => Err(already_ended()),
            Err(fault) if forbids_text(&fault) => Err(self.remove(stream, fault).await),
            Err(fault) => Err(fault),
        }
    }

    /// Ends an open stream on the leader's own initiative. The text so far is dropped if the hook cannot check it.
    pub(super) async fn interrupt(&self, stream: &StoredStream) -> Result<(), RequestError> {
        match self.end(stream, Extras::STREAM_INTERRUPTED, &self.texts.get(stream.name())).await {
            Err(fault) if fault.code == Code::Unchecked => {
                self.end(stream, Extras::STREAM_INTERRUPTED, "").await.map(drop)
            }
            Err(fault) if forbids_text(&fault) => Ok(()),
            ended => ended.map(drop),
        }
    }

    /// Recalls a stream's message because of `cause`, and returns the error for its writer.
    pub(super) async fn remove(&self, stream: &StoredStream, cause: RequestError) -> RequestError {
        match self.store_text(stream, Extras::STREAM_INTERRUPTED, "").await {
            Err(fault) if fault.code == Code::IdempotencyConflict => return already_ended(),
            Err(fault) if !forbids_text(&fault) => return fault,
            _ => {}
        }
        let RecordHead { conversation, seq, .. } = stream.message.head;
        if let Err(fault) = self.removals.recall_as_operator(conversation, seq, self.core.new_request_id()).await {
            return fault;
        }
        self.unlist(stream.name()).await;
        let why = match cause.code {
            Code::Declined => return cause,
            Code::NotAllowed => "you may no longer write to this user, or the message lifetime has changed",
            _ => &cause.message,
        };
        RequestError::new(Code::NotAllowed, format!("the stream has ended, and its message was removed: {why}"))
    }

    /// Asks the pre-send hook about a stream's text, as an edit of its message.
    pub(super) async fn check_text(&self, stream: &StoredStream, state: u32, text: &str) -> Result<(), RequestError> {
        let head = &stream.message.head;
        self.sender.check_edit(head.sender, head.seq, &version_of(stream, state, text)).await
    }

    async fn store_text(&self, stream: &StoredStream, state: u32, text: &str) -> Result<SeqId, RequestError> {
        if !text.is_empty() {
            self.check_text(stream, state, text).await?;
        }
        let (head, version) = (&stream.message.head, version_of(stream, state, text));
        match self.edit(head, version.clone()).await {
            // A trim or a corrected clock has made ids of the message's time unusable.
            Err(fault) if matches!(fault.code, Code::Expired | Code::ClockSkew) => {
                self.edit(head, Outgoing { client_msg_id: self.core.new_request_id(), ..version }).await
            }
            stored => stored,
        }
    }

    /// Stores a new version of `message`. Unlike a user's edit, it has no deadline other than the message's expiry.
    async fn edit(&self, message: &RecordHead, version: Outgoing) -> Result<SeqId, RequestError> {
        let RecordHead { conversation, sender: actor, seq, expires: until, .. } = *message;
        let Outgoing { client_msg_id: request, kind, body: content, .. } = version;
        let edit = Edit { conversation, actor, request, checked_upto: 0, until, seq, kind, content };
        match self.core.execute(self.core.shard_of(conversation), Command::Edit(Box::new(edit))).await? {
            Outcome::Sent(stored) => Ok(stored.seq),
            other => Err(unexpected_outcome_error(&other)),
        }
    }
}

fn version_of(stream: &StoredStream, state: u32, text: &str) -> Outgoing {
    let head = &stream.message.head;
    let extras = ThreadedExtras::of(head.kind, &stream.message.body);
    text_message(head.conversation, ending_id(head), (extras, state), if text.is_empty() { PLACEHOLDER } else { text })
}

fn already_ended() -> RequestError {
    RequestError::new(Code::NotAllowed, "the stream has just ended with another text")
}

/// Whether `fault` is the hook's or the conversation's refusal of the writer's text.
fn forbids_text(fault: &RequestError) -> bool {
    use Code::{AdminsPost, BadRange, Declined, Dissolved, Muted, NotAllowed, NotMember};
    matches!(fault.code, Declined | NotMember | NotAllowed | Muted | AdminsPost | Dissolved | BadRange)
}

/// The id of the edit that ends a stream: a UUIDv7 made of the message's time and server id.
fn ending_id(message: &RecordHead) -> ClientMsgId {
    let unique = u128::from(message.server_msg_id.0);
    ClientMsgId(
        u128::from(message.time.0) << 80 | 7 << 76 | (unique >> 62) << 64 | 0b10 << 62 | (unique & ((1 << 62) - 1)),
    )
}
