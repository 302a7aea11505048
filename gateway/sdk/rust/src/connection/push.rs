//! Pushes: frames that the server sends without a request.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use skein_ids::{ConversationId, SeqId, UserId};
use skein_model::Presence;
use skein_protocol::convert::presence;
use skein_protocol::frame::Frame;
use skein_protocol::operation::Operation;
use skein_protocol::proto;
use skein_protocol::thread::Threaded;
use tokio::sync::mpsc;

use crate::convert::{decode_conversation_id, try_convert_all};
use crate::{Conversation, Error, Head, Receipt, Record, Redacted, Refusal, Step, StreamPiece, ThreadRoots};

/// A frame that the server sent without a request. Those about calls come from
/// [`Connection::call_pushes`](crate::Connection::call_pushes).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Push {
    /// Records from one shard, in order. Once the device has stored them, it can advance its sync position (session
    /// cursor) to `step`.
    Deliver {
        /// The delivered records, in order.
        records: Vec<Record>,
        /// The device's new sync position after these records.
        step: Option<Step>,
    },
    /// The conversations that changed since the session cursor that the device sent in `hello`.
    Attached {
        /// The current state of each changed conversation.
        rows: Vec<Conversation>,
        /// The shard that these conversations belong to. The client protocol calls a shard a slot.
        slot: u32,
    },
    /// The server has sent all of one shard's missed records. The `step` field gives the sync position that the client
    /// has reached in that shard.
    CaughtUp {
        /// The position in this shard's log that the client's sync cursor has reached.
        step: Step,
        /// Whether the client has now caught up on every shard (called a slot in the client protocol).
        all: bool,
    },
    /// The session cursor no longer matches the server's data, as after a restore from backup. Keep only the listed
    /// conversations, each up to the given seq_id.
    CursorReset {
        /// The id of the server's new data history, to use in the session cursor from now on.
        history: Bytes,
        /// The conversations that the client should keep, each with the last seq_id that is still valid on the server.
        forks: Vec<(ConversationId, SeqId)>,
    },
    /// The gateway has accepted the messages of a send. They are not durable yet.
    Accepted {
        /// The id of the `Send` request.
        request_id: u32,
        /// Number of messages accepted.
        messages: u32,
    },
    /// Other users' delivered and read positions.
    Receipts(Vec<Receipt>),
    /// The current presence of users that this user watches.
    Presences(Vec<Presence>),
    /// The server is about to stop.
    Drain {
        /// Delay before reconnecting.
        reconnect_after: Duration,
        /// Addresses of other available servers.
        alternatives: Vec<String>,
        /// A human-readable reason.
        reason: String,
    },
    /// The reason that the server is about to close this connection.
    Closing(Refusal),
    /// Another user is typing.
    Typing {
        /// The conversation in which the user is typing.
        conversation: ConversationId,
        /// The user who is typing.
        user: UserId,
    },
    /// Text was removed without a record.
    Redacted(Redacted),
    /// The newest records of conversations that the connection's [`Interest`](crate::Interest) does not include.
    Heads(Vec<Head>),
    /// A piece of a streamed message.
    Stream(StreamPiece),
}

/// A connection's pushes, in order. Yields `None` once the connection has closed.
///
/// Keep consuming the pushes: while their queue is full, nothing is read from the connection, including responses. Drop
/// this value to discard pushes.
pub struct Pushes {
    pub(super) receiver: mpsc::Receiver<(Push, ThreadRoots)>,
}

impl Pushes {
    /// The next push.
    pub async fn next(&mut self) -> Option<Push> {
        self.next_with_threads().await.map(|(push, _)| push)
    }

    /// The next push, with the roots of the replies that it delivers.
    pub async fn next_with_threads(&mut self) -> Option<(Push, ThreadRoots)> {
        self.receiver.recv().await
    }
}

/// The message `Deliver`, with the threads of its records.
#[derive(Message)]
struct ThreadedDeliver {
    #[prost(message, repeated, tag = "1")]
    records: Vec<Threaded<proto::Record>>,
    #[prost(message, optional, tag = "2")]
    step: Option<proto::CursorStep>,
}

/// Decodes a push, and adds its replies to `roots`. Returns `None` for types this client does not know.
pub(super) fn decode_push(
    frame: Frame,
    roots: &mut ThreadRoots,
    note_rows: impl Fn(&[proto::Conversation]),
) -> Result<Option<Push>, Error> {
    let body = frame.body;
    let Some(operation) = Operation::from_number(frame.header.operation) else { return Ok(None) };
    Ok(Some(match operation {
        Operation::Deliver => deliver_from_wire(decode_body(body)?, roots)?,
        Operation::Attached => {
            let attached: proto::Attached = decode_body(body)?;
            note_rows(&attached.conversations);
            Push::Attached { rows: try_convert_all(attached.conversations)?, slot: attached.slot }
        }
        Operation::CaughtUp => {
            let caught_up: proto::CaughtUp = decode_body(body)?;
            Push::CaughtUp { step: caught_up.step.unwrap_or_default().into(), all: caught_up.all }
        }
        Operation::CursorReset => cursor_reset_from_wire(decode_body(body)?)?,
        Operation::Accepted => {
            let accepted: proto::Accepted = decode_body(body)?;
            Push::Accepted { request_id: accepted.request_id, messages: accepted.messages }
        }
        Operation::Receipts => Push::Receipts(try_convert_all(decode_body::<proto::Receipts>(body)?.receipts)?),
        Operation::PresenceHint => {
            Push::Presences(decode_body::<proto::Presences>(body)?.presences.iter().map(presence::from_wire).collect())
        }
        Operation::TypingHint => {
            let typing: proto::Typing = decode_body(body)?;
            Push::Typing { conversation: decode_conversation_id(&typing.conversation)?, user: UserId(typing.user) }
        }
        Operation::RedactedHint => Push::Redacted(decode_body::<proto::Redacted>(body)?.try_into()?),
        Operation::Heads => Push::Heads(try_convert_all(decode_body::<proto::Heads>(body)?.heads)?),
        Operation::StreamHint => Push::Stream(decode_body::<proto::StreamPiece>(body)?.try_into()?),
        Operation::Drain => drain_from_wire(decode_body(body)?),
        Operation::Closing => Push::Closing(decode_body::<proto::Error>(body)?.into()),
        _ => return Ok(None),
    }))
}

/// Decodes a frame body.
pub(crate) fn decode_body<T: Message + Default>(body: Bytes) -> Result<T, Error> {
    T::decode(body).map_err(|error| Error::Protocol(error.to_string()))
}

fn deliver_from_wire(deliver: ThreadedDeliver, roots: &mut ThreadRoots) -> Result<Push, Error> {
    let records = deliver.records.into_iter().map(|wire| roots.decode_with_call(wire));
    Ok(Push::Deliver { records: records.collect::<Result<_, _>>()?, step: deliver.step.map(Step::from) })
}

fn cursor_reset_from_wire(reset: proto::CursorReset) -> Result<Push, Error> {
    let fork = |fork: proto::CursorMove| Ok((decode_conversation_id(&fork.conversation)?, SeqId(fork.seq_id)));
    let forks = reset.forks.into_iter().map(fork).collect::<Result<_, Error>>()?;
    Ok(Push::CursorReset { history: reset.history, forks })
}

fn drain_from_wire(drain: proto::Drain) -> Push {
    Push::Drain {
        reconnect_after: Duration::from_millis(drain.reconnect_after_ms),
        alternatives: drain.alternatives,
        reason: drain.reason,
    }
}
