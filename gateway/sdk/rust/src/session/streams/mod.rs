//! Assembles streamed messages from their pieces, without I/O. Pieces may be lost, repeated or reordered, and may
//! overtake their message. Whatever they leave in doubt is read from the server.
//!
//! Invariants:
//!
//! - The text of an open stream only grows, and has no gaps.
//! - A stream's snapshots follow its message's record. The last one, and no other, has a state other than `Open`.

use std::collections::{BTreeMap, VecDeque};

use skein_ids::{ConversationId, SeqId};

use crate::{Event, MessageChange, Record, StreamPiece, StreamSnapshot, StreamState};

/// Maximum number of streams that are followed. Any further message gets its text when its stream ends.
pub(crate) const FOLLOWED_STREAMS_MAX: usize = 256;
/// Maximum number of pieces that are kept until their message, or the text before them, arrives.
const EARLY_PIECES_MAX: usize = 64;
/// Maximum number of reads in flight.
const READS_MAX: usize = 4;
/// A text stops growing at this size, which no message can have.
const TEXT_BYTES_MAX: usize = skein_protocol::frame::SERVER_FRAME_BYTES_MAX;
/// The time for which a missing piece is awaited before the text is read.
const GAP_GRACE_MS: u64 = 100;
/// The delay before a failed read is repeated.
const RETRY_MS: u64 = 1_000;
/// A stream is read after this long without new text. Its last piece may be lost, and a former member gets no record
/// of its end.
const SILENCE_MS: u64 = 10_000;

/// The position of a streamed message.
pub(super) type StreamId = (ConversationId, SeqId);

/// The open streams that a session follows.
#[derive(Default)]
pub(super) struct Streams {
    open: BTreeMap<StreamId, OpenStream>,
    early: VecDeque<StreamPiece>,
}

struct OpenStream {
    text: String,
    /// The time of the next read. `None` while one is in flight.
    read_at_ms: Option<u64>,
}

impl Streams {
    /// Follows a stream, unless it is followed already.
    pub fn follow(&mut self, id: StreamId, read_at_ms: u64) {
        if self.open.len() < FOLLOWED_STREAMS_MAX {
            self.open.entry(id).or_insert(OpenStream { text: String::new(), read_at_ms: Some(read_at_ms) });
        }
    }

    /// Makes all streams due for a read on the next connection.
    pub fn disconnected(&mut self) {
        self.early.clear();
        self.open.values_mut().for_each(|stream| stream.read_at_ms = Some(0));
    }

    /// Handles an event of the inbox. `is_live` means that the connection was already receiving pieces when the
    /// event's record was stored.
    pub fn observe(&mut self, event: &Event, is_live: bool, now_ms: u64, out: &mut Vec<Event>) {
        match event {
            Event::Record(record) if record.change.is_none() && record.stream_state() == Some(StreamState::Open) => {
                let id = (record.conversation, record.seq_id);
                self.follow(id, if is_live { now_ms + SILENCE_MS } else { now_ms });
                self.assemble(id, "", now_ms, out);
            }
            Event::Record(record) if !self.open.is_empty() => self.end_if_changed(record, out),
            Event::Reset { keep, .. } => {
                let is_lost = |id: &StreamId| !keep.iter().any(|kept| kept.0 == id.0 && kept.1 >= id.1);
                let lost: Vec<StreamId> = self.open.keys().copied().filter(is_lost).collect();
                lost.into_iter().for_each(|id| self.removed(id, out));
            }
            _ => {}
        }
    }

    /// Handles a pushed piece.
    pub fn pushed(&mut self, piece: StreamPiece, now_ms: u64, out: &mut Vec<Event>) {
        let id = id_of(&piece);
        self.early.push_back(piece);
        self.assemble(id, "", now_ms, out);
        if self.early.len() > EARLY_PIECES_MAX {
            self.early.pop_front();
        }
    }

    /// The time at which [`Streams::take_read`] will next return a stream.
    pub fn next_due_ms(&self) -> Option<u64> {
        let reads = self.open.values().filter(|stream| stream.read_at_ms.is_none()).count();
        self.open.values().filter_map(|stream| stream.read_at_ms).min().filter(|_| reads < READS_MAX)
    }

    /// Returns a stream to read from the server now.
    pub fn take_read(&mut self, now_ms: u64) -> Option<StreamId> {
        let due_ms = self.next_due_ms().filter(|&due_ms| due_ms <= now_ms)?;
        let (&id, stream) = self.open.iter_mut().find(|(_, stream)| stream.read_at_ms == Some(due_ms))?;
        stream.read_at_ms = None;
        // The answer covers these pieces, unless the server has lost them. They would then cause reads without end.
        self.early.retain(|piece| id_of(piece) != id);
        Some(id)
    }

    /// Handles the answer to a read.
    pub fn answered(&mut self, answer: &StreamSnapshot, now_ms: u64, out: &mut Vec<Event>) {
        let id = (answer.conversation, answer.seq_id);
        if answer.state == StreamState::Open {
            self.schedule_read(id, now_ms + SILENCE_MS);
            self.assemble(id, &answer.text, now_ms, out);
        } else {
            self.end(id, answer.state, &answer.text, out);
        }
    }

    /// Handles a read that has failed for now.
    pub fn unanswered(&mut self, id: StreamId, now_ms: u64) {
        self.schedule_read(id, now_ms + RETRY_MS);
    }

    /// Ends a stream whose message the user can no longer see.
    pub fn removed(&mut self, id: StreamId, out: &mut Vec<Event>) {
        self.end(id, StreamState::Removed, "", out);
    }

    /// Extends a stream's text by `beginning`, which starts at offset 0, and by the pieces that then fit.
    fn assemble(&mut self, id: StreamId, beginning: &str, now_ms: u64, out: &mut Vec<Event>) {
        let Some(stream) = self.open.get_mut(&id) else { return };
        let known = stream.text.len();
        stream.extend(0, beginning);
        while let Some(at) = self.early.iter().position(|piece| id_of(piece) == id && piece.offset <= stream.text.len())
            && let Some(piece) = self.early.remove(at)
        {
            stream.extend(piece.offset, &piece.text);
        }
        if stream.text.len() > known {
            stream.read_at_ms = stream.read_at_ms.map(|_| now_ms + SILENCE_MS);
            out.push(snapshot(id, StreamState::Open, &stream.text));
        }
        if self.early.iter().any(|piece| id_of(piece) == id) {
            stream.read_at_ms = stream.read_at_ms.map(|at_ms| at_ms.min(now_ms + GAP_GRACE_MS));
        }
    }

    /// Ends the stream whose message `record` recalls or edits, if any.
    fn end_if_changed(&mut self, record: &Record, out: &mut Vec<Event>) {
        if let Some(recalled) = record.recalled {
            self.removed((record.conversation, recalled.seq_id), out);
        } else if let Some(MessageChange::Edited { seq_id, .. }) = record.change {
            let id = (record.conversation, seq_id);
            match (record.text(), record.stream_state()) {
                (Some(text), Some(StreamState::Interrupted)) => self.end(id, StreamState::Interrupted, text, out),
                (Some(text), _) => self.end(id, StreamState::Finished, text, out),
                (None, _) => self.schedule_read(id, 0),
            }
        }
    }

    fn end(&mut self, id: StreamId, state: StreamState, text: &str, out: &mut Vec<Event>) {
        if self.open.remove(&id).is_some() {
            self.early.retain(|piece| id_of(piece) != id);
            out.push(snapshot(id, state, text));
        }
    }

    fn schedule_read(&mut self, id: StreamId, at_ms: u64) {
        self.open.entry(id).and_modify(|stream| stream.read_at_ms = Some(at_ms));
    }
}

impl OpenStream {
    /// Appends the part of `text` that is new. `offset` must not lie beyond the known text.
    fn extend(&mut self, offset: usize, text: &str) {
        if offset + text.len() <= TEXT_BYTES_MAX {
            self.text.push_str(text.get(self.text.len() - offset..).unwrap_or_default());
        }
    }
}

fn id_of(piece: &StreamPiece) -> StreamId {
    (piece.conversation, piece.seq_id)
}

fn snapshot((conversation, seq_id): StreamId, state: StreamState, text: &str) -> Event {
    Event::Stream(StreamSnapshot { conversation, seq_id, state, text: text.into() })
}

#[cfg(test)]
mod tests;
