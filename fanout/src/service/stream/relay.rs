//! The path of a piece: to the shard's leader, which checks it, and from there to the other replicas. Each replica keeps
//! the text and pushes it to its own subscribers.
//!
//! Invariants: a replica that has missed pieces gets them with the next one. An append never fails because of a follower.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{join, join_all};
use logstore::id::{ClientMsgId, NodeId, SeqId, UserId};
use prost::Message;
use sequencer::{MessageName, Shard};

use super::Streams;
use super::stored::{Phase, StoredStream, ended_error};
use crate::query::wire::Id128;
use crate::query::{self, Answer, Query, QueryKind};
use crate::tail::StreamPiece;
use crate::{Code, Extras, RequestError};

/// How long an append waits for a follower.
const FOLLOWER_TIMEOUT: Duration = Duration::from_millis(500);

/// A writer's append, at the leader. The reply is the text's length.
#[derive(Clone, Message)]
struct Append {
    #[prost(message, required, tag = "1")]
    conversation: Id128,
    #[prost(uint64, tag = "2")]
    seq: u64,
    #[prost(fixed64, tag = "3")]
    writer: u64,
    #[prost(uint64, tag = "4")]
    offset: u64,
    #[prost(string, tag = "5")]
    text: String,
    /// Whether the pre-send hook must allow the text before readers get it.
    #[prost(bool, tag = "6")]
    needs_check: bool,
}

/// An append that the leader has accepted, at a follower. The reply is the length of the follower's text.
#[derive(Clone, Message)]
struct Relay {
    #[prost(message, required, tag = "1")]
    append: Append,
    #[prost(message, required, tag = "2")]
    client_msg_id: Id128,
}

/// A request for a stream's text so far. The asking node has checked that its caller may read it.
#[derive(Clone, Message)]
struct ReadText {
    #[prost(message, required, tag = "1")]
    conversation: Id128,
    #[prost(fixed64, tag = "2")]
    writer: u64,
    #[prost(message, required, tag = "3")]
    client_msg_id: Id128,
}

/// Answers this module's queries for as long as `streams` exists.
pub(super) fn serve(streams: &Arc<Streams>) {
    query::serve::<Append>(&streams.core.sequencer, streams);
    query::serve::<Relay>(&streams.core.sequencer, streams);
    query::serve::<ReadText>(&streams.core.sequencer, streams);
}

impl Streams {
    /// Adds a piece to an open stream, and returns the length of its text.
    pub async fn append(&self, writer: UserId, piece: StreamPiece) -> Result<u64, RequestError> {
        self.send_to_leader(writer, piece, false).await
    }

    /// Like [`Streams::append`], but the pre-send hook first checks the text so far, with the piece.
    #[doc(hidden)]
    pub async fn append_checked(&self, writer: UserId, piece: StreamPiece) -> Result<u64, RequestError> {
        self.send_to_leader(writer, piece, true).await
    }

    async fn send_to_leader(&self, writer: UserId, piece: StreamPiece, needs_check: bool) -> Result<u64, RequestError> {
        self.check_length(&piece)?;
        let StreamPiece { conversation: to, seq, offset, text } = piece;
        let (conversation, offset) = (Id128::new(to.0), offset as u64);
        let append = Append { conversation, seq: seq.0, writer: writer.0, offset, text, needs_check };
        query::ask_leader(&self.core.sequencer, to, append).await
    }

    pub(super) async fn text_at_leader(&self, name: MessageName) -> Result<String, RequestError> {
        let (conversation, client_msg_id) = (Id128::new(name.conversation.0), Id128::new(name.id.0));
        let read = ReadText { conversation, writer: name.sender.0, client_msg_id };
        query::ask_leader(&self.core.sequencer, name.conversation, read).await
    }

    async fn append_at_leader(&self, shard: &Shard, append: Append) -> Result<u64, RequestError> {
        let conversation = append.conversation.conversation();
        let stream = StoredStream::read(&self.core, UserId(append.writer), conversation, SeqId(append.seq)).await?;
        self.check_may_continue(&stream).await?;
        if append.needs_check && self.core.before_send.get().is_some() {
            Box::pin(self.check_with_hook(&stream, &append)).await?;
        }
        let name = stream.name();
        let new = self.keep(name, &append)?;
        let relays: Vec<_> = query::other_replica_nodes(&self.core.sequencer, conversation)
            .into_iter()
            .filter(|node| Some(*node) != shard.leader())
            .map(|node| tokio::time::timeout(FOLLOWER_TIMEOUT, self.relay(node, name, append.clone())))
            .collect();
        join(self.push(shard, new), join_all(relays)).await;
        Ok(self.texts.length(name) as u64)
    }

    /// Fails unless a stream may get more pieces. Ends an open stream that may not.
    async fn check_may_continue(&self, stream: &StoredStream) -> Result<(), RequestError> {
        if !matches!(stream.phase, Phase::Open) {
            return Err(ended_error(&stream.phase));
        }
        if let Err(refusal) = stream.may_write {
            return Err(Box::pin(self.remove(stream, refusal.into())).await);
        }
        let (head, most) = (&stream.message.head, self.core.limits.stream_seconds);
        if self.core.shard_of(head.conversation).now().0.saturating_sub(head.time.0) / 1000 >= most {
            Box::pin(self.interrupt(stream)).await?;
            return Err(RequestError::new(
                Code::NotAllowed,
                format!("the stream has ended: it can stay open for at most {most} seconds"),
            ));
        }
        Ok(())
    }

    /// Shows the hook the whole text, because a refused word may span pieces. A refusal removes the stream.
    async fn check_with_hook(&self, stream: &StoredStream, append: &Append) -> Result<(), RequestError> {
        let Some(text) = self.texts.extended(stream.name(), append.offset as usize, &append.text)? else {
            return Ok(());
        };
        match self.check_text(stream, Extras::STREAM_OPEN, &text).await {
            Err(fault) if fault.code == Code::Declined => Err(self.remove(stream, fault).await),
            // The stream may have ended while the hook was deciding.
            Ok(()) => {
                let head = &stream.message.head;
                self.check_may_continue(
                    &StoredStream::read(&self.core, head.sender, head.conversation, head.seq).await?,
                )
                .await
            }
            unchecked => unchecked,
        }
    }

    /// Adds a piece to this node's text, and returns the part of it that is new.
    fn keep(&self, name: MessageName, append: &Append) -> Result<StreamPiece, RequestError> {
        let text = self.texts.append(name, append.offset as usize, &append.text)?.to_owned();
        let offset = append.offset as usize + append.text.len() - text.len();
        Ok(StreamPiece { conversation: name.conversation, seq: SeqId(append.seq), offset, text })
    }

    async fn push(&self, shard: &Shard, piece: StreamPiece) {
        if let Some(tails) = self.tails.get().and_then(Weak::upgrade).filter(|_| !piece.text.is_empty()) {
            tails.push_piece(shard.id(), piece).await;
        }
    }

    /// Sends a follower a piece, and the whole text if it has missed an earlier one.
    async fn relay(&self, node: NodeId, name: MessageName, append: Append) -> Result<(), RequestError> {
        let shard = self.core.sequencer.handle_of(name.conversation);
        let send = |append| query::ask_node(shard, node, Relay { append, client_msg_id: Id128::new(name.id.0) });
        if send(append.clone()).await? < append.offset {
            send(Append { offset: 0, text: self.texts.get(name), ..append }).await?;
        }
        Ok(())
    }
}

impl Query for Append {
    const KIND: QueryKind = QueryKind::AppendPiece;
    type Context = Streams;
    type Reply = u64;

    fn answer<'a>(self, streams: &'a Arc<Streams>, shard: &'a Shard) -> Answer<'a, u64> {
        streams.append_at_leader(shard, self).boxed()
    }
}

impl Query for Relay {
    const KIND: QueryKind = QueryKind::RelayPiece;
    type Context = Streams;
    type Reply = u64;

    fn answer<'a>(self, streams: &'a Arc<Streams>, shard: &'a Shard) -> Answer<'a, u64> {
        let name = decode_name(self.append.conversation, self.append.writer, self.client_msg_id);
        async move {
            if let Ok(new) = streams.keep(name, &self.append) {
                streams.push(shard, new).await;
            }
            Ok(streams.texts.length(name) as u64)
        }
        .boxed()
    }
}

impl Query for ReadText {
    const KIND: QueryKind = QueryKind::StreamText;
    type Context = Streams;
    type Reply = String;

    fn answer<'a>(self, streams: &'a Arc<Streams>, _: &'a Shard) -> Answer<'a, String> {
        let name = decode_name(self.conversation, self.writer, self.client_msg_id);
        std::future::ready(Ok(streams.texts.get(name))).boxed()
    }
}

fn decode_name(conversation: Id128, writer: u64, client_msg_id: Id128) -> MessageName {
    MessageName {
        conversation: conversation.conversation(),
        sender: UserId(writer),
        id: ClientMsgId(client_msg_id.get()),
    }
}
