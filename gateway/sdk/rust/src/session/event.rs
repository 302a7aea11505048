//! Session events, and the application's progress in consuming them.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skein_ids::{ConversationId, SeqId, UserId};
use skein_model::Presence;
use skein_protocol::proto;

use crate::{Conversation, Error, Head, Receipt, Record, Redacted, Refusal, Signal, Step, StreamSnapshot, User};

/// An event that a session delivers to the application.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "nearly all events are records, the large variant")]
pub enum Event {
    /// A record. Within a conversation, records arrive in seq_id order, without duplicates or gaps.
    Record(Record),
    /// A conversation's state changed. These events never go back to an older state of the conversation.
    Row(Box<Conversation>),
    /// A receipt: the positions up to which a user has received and read a conversation's messages.
    Receipt(Receipt),
    /// The session cursor (the device's sync position) has advanced for one shard. All events up to the new position
    /// have already been delivered.
    Told(Step),
    /// All records that the server stored before this connection was established have been delivered, except those
    /// of [unreadable conversations](crate::SessionSender::unreadable_conversations).
    CaughtUp,
    /// The server's log was rolled back. The client must discard every conversation that `keep` does not list. In the
    /// listed ones, it must discard the records above the given seq_id. A session lists none. A client with a store
    /// lists what it has kept.
    Reset {
        /// The server's new history id, which identifies a timeline of its data. From now on, the session cursor's
        /// positions refer to that timeline.
        history: Bytes,
        /// The conversations that the client should keep, each with the last seq_id that is still valid on the server.
        keep: Vec<(ConversationId, SeqId)>,
    },
    /// A connection is established.
    Online {
        /// The signed-in user.
        user: User,
        /// The server's history id, which identifies the timeline of data that the session cursor's positions refer to.
        /// Restoring a backup changes it.
        history: Bytes,
    },
    /// The connection closed. The session reconnects automatically, unless it is suspended.
    Offline {
        /// The error that closed the connection.
        error: Error,
        /// The delay until the next attempt to connect. Zero if the session is suspended.
        retry_in: Duration,
    },
    /// The server has been refusing every message for some time, for the given reason. The session keeps resending the
    /// messages automatically.
    Stalled(Refusal),
    /// The server is about to close the connection, for example because it is stopping or has split a shard.
    Draining {
        /// A human-readable reason.
        reason: String,
    },
    /// Another user is typing. The event repeats every few seconds while they are, and nothing marks the end.
    Typing {
        /// The conversation in which the user is typing.
        conversation: ConversationId,
        /// The user who is typing.
        user: UserId,
    },
    /// An erasure or a moderator has removed text that earlier events may have brought. A device that is offline
    /// misses this event.
    Redacted(Redacted),
    /// The presence of a watched user. See [`SessionControl::watch_presence`](crate::SessionControl::watch_presence).
    Presence(Presence),
    /// A notification in the user's system log, decoded. Its [`Event::Record`] follows.
    Signal(Signal),
    /// A conversation outside the session's [`Interest`](crate::Interest) has new messages.
    Head(Head),
    /// The session is offline after [`SessionControl::suspend`](crate::SessionControl::suspend), and makes no
    /// connection until it is resumed.
    Suspended,
    /// A streamed message has grown or ended. The message's [`Event::Record`] came earlier, with a placeholder as its
    /// text. The last of these events has the final state, even if no record of the end reaches this user.
    Stream(StreamSnapshot),
}

/// The application's position in a session's events. Persist it across process restarts.
///
/// Call [`Progress::note`] for each event after handling it. A session resumed from the saved `Progress` never skips a
/// record. If the process dies after handling a record but before calling `Progress::note`, that record may be
/// delivered once more.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The server's history id, in hexadecimal. It identifies the timeline of the server's data that the positions in
    /// `steps` belong to. A restore starts a new timeline.
    #[serde(default)]
    pub history: String,
    /// The session cursor: this device's sync position in each shard, keyed by the shard's slot number.
    #[serde(default)]
    pub steps: BTreeMap<u32, u64>,
    /// The seq_id of the last record handled in each conversation.
    #[serde(default)]
    pub conversations: BTreeMap<String, u64>,
}

impl Progress {
    /// Updates the sync progress after an event has been handled.
    pub fn note(&mut self, event: &Event) {
        match event {
            Event::Record(record) => self.note_record(record.conversation, record.seq_id),
            Event::Told(step) => {
                self.steps.insert(step.slot, step.value);
            }
            Event::Online { history, .. } if self.history.is_empty() => self.history = encode_hex(history),
            Event::Reset { history, keep } => self.apply_cursor_reset(history, keep),
            _ => {}
        }
    }

    /// Marks a record as handled.
    pub fn note_record(&mut self, conversation: ConversationId, seq: SeqId) {
        let last = self.conversations.entry(conversation.to_string()).or_default();
        *last = seq.0.max(*last);
    }

    /// The seq_id of the last record handled in a conversation, or 0 if there is none.
    pub fn last(&self, conversation: ConversationId) -> SeqId {
        SeqId(self.conversations.get(&conversation.to_string()).copied().unwrap_or(0))
    }

    /// The session cursor as received from the server, or `None` if none has been received.
    pub fn cursor(&self) -> Option<proto::Cursor> {
        let history = decode_hex(&self.history).filter(|history| !history.is_empty())?;
        let step = |(&slot, &value): (&u32, &u64)| proto::CursorStep { slot, value };
        Some(proto::Cursor { history: history.into(), steps: self.steps.iter().map(step).collect() })
    }

    fn apply_cursor_reset(&mut self, history: &[u8], keep: &[(ConversationId, SeqId)]) {
        let mut kept = BTreeMap::new();
        for (conversation, fork) in keep {
            let name = conversation.to_string();
            if let Some(&last) = self.conversations.get(&name) {
                kept.insert(name, last.min(fork.0));
            }
        }
        *self = Progress { history: encode_hex(history), steps: BTreeMap::new(), conversations: kept };
    }
}

/// Encodes bytes as hexadecimal.
pub(super) fn encode_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Decodes hexadecimal.
pub(super) fn decode_hex(digits: &str) -> Option<Vec<u8>> {
    if !digits.len().is_multiple_of(2) || !digits.is_ascii() {
        return None;
    }
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).ok()).collect()
}
