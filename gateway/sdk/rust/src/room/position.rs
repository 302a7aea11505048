//! Turns the frames of a watch into batches, without I/O.
//!
//! Invariant: each record is in one batch, unless a later one has `restarted` set. A reply can be to another reader of
//! the same watch, so it is accepted only for what it covers.

use bytes::Bytes;
use prost::Message;
use skein_ids::SeqId;
use skein_protocol::proto;
use skein_protocol::proto::group_edited::What;
use skein_protocol::thread::Threaded;

use super::{RoomBatch, RoomSender, RoomSettings};
use crate::Error;
use crate::connection::{WatchFrame, decode_body};

/// How far a room has been read.
#[derive(Default)]
pub(super) struct Position {
    /// The server's history id, for which `upto` holds.
    history: Bytes,
    /// The newest record that has been yielded or skipped, or 0 before the first batch.
    upto: u64,
    /// The number of skipped records that no batch has reported.
    skipped: u64,
    settings: RoomSettings,
}

/// The result of a frame.
#[derive(Debug, PartialEq)]
pub(super) enum Progress {
    Batch(Box<RoomBatch>),
    Unchanged,
    /// Records are missing before the frame, so the room must watch again.
    Gap,
}

/// The message `Watched`, with the threads of its records.
#[derive(Message)]
struct ThreadedWatched {
    #[prost(message, repeated, tag = "1")]
    records: Vec<Threaded<proto::Record>>,
    #[prost(uint64, tag = "3")]
    upto_seq: u64,
    #[prost(uint64, tag = "4")]
    skipped: u64,
    #[prost(message, repeated, tag = "5")]
    senders: Vec<proto::RoomSender>,
    #[prost(bool, tag = "6")]
    restarted: bool,
    #[prost(message, optional, tag = "7")]
    ended: Option<proto::Error>,
    #[prost(message, optional, tag = "8")]
    room: Option<proto::GroupSet>,
    #[prost(uint64, tag = "9")]
    opened_seq: u64,
    #[prost(uint64, repeated, tag = "12")]
    removed_seqs: Vec<u64>,
}

impl Position {
    /// Returns the `after_seq` for a server with this history id. It is 0 after a restore.
    pub(super) fn resume_in(&mut self, history: Bytes) -> SeqId {
        if self.history != history {
            *self = Position { history, ..Position::default() };
        }
        SeqId(self.upto)
    }

    /// Handles a frame. An error is the server's refusal of the watch, or its reason for ending it.
    pub(super) fn advance(&mut self, frame: WatchFrame) -> Result<Progress, Error> {
        let (after, body) = match frame {
            WatchFrame::Reply { after, body } => (after.0, body?),
            WatchFrame::Push(body) => (self.upto, body),
        };
        let mut watched: ThreadedWatched = decode_body(body)?;
        if let Some(reason) = watched.ended {
            (self.upto, self.skipped) = (self.upto.max(watched.upto_seq), self.skipped + watched.skipped);
            return Err(Error::Refused(reason.into()));
        }
        let records = Vec::from_iter(std::mem::take(&mut watched.records).into_iter().map(Threaded::into_parts));
        let before_first = records.first().map_or(watched.upto_seq, |(first, _)| first.seq_id.saturating_sub(1));
        let covered_after = if watched.restarted { before_first } else { after };
        let is_continued = (covered_after.max(watched.opened_seq).max(1)..=watched.upto_seq).contains(&self.upto);
        if !is_continued && !watched.restarted {
            return Ok(Progress::Gap);
        }
        if !is_continued {
            (self.upto, self.skipped) = (0, 0);
        }
        self.take_batch(watched, records, !is_continued)
    }

    fn take_batch(
        &mut self,
        watched: ThreadedWatched,
        records: Vec<(proto::Record, SeqId)>,
        restarted: bool,
    ) -> Result<Progress, Error> {
        let mut batch = RoomBatch { restarted, settings: self.settings.clone(), ..RoomBatch::default() };
        for (wire, root) in records.into_iter().filter(|(wire, _)| wire.seq_id > self.upto) {
            if let Some(proto::GroupEdited { what: Some(What::Set(set)) }) = &wire.group {
                batch.settings.update(set);
            }
            batch.records.push(batch.roots.decode(wire, root)?);
        }
        watched.room.iter().for_each(|set| batch.settings.update(set));
        let absent = watched.upto_seq.saturating_sub(self.upto).saturating_sub(batch.records.len() as u64);
        batch.skipped = std::mem::take(&mut self.skipped) + watched.skipped.min(absent);
        batch.senders = watched.senders.into_iter().map(RoomSender::from_wire).collect();
        batch.removed = watched.removed_seqs.into_iter().map(SeqId).collect();
        let is_unchanged = !restarted && batch.records.is_empty() && batch.removed.is_empty() && batch.skipped == 0;
        (self.upto, self.settings) = (watched.upto_seq, batch.settings.clone());
        Ok(if is_unchanged { Progress::Unchanged } else { Progress::Batch(Box::new(batch)) })
    }
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use skein_ids::ConversationId;
    use skein_model::Code;

    use super::*;
    use crate::convert::conversation_id_to_wire;

    fn watched(seqs: RangeInclusive<u64>) -> proto::Watched {
        let conversation = conversation_id_to_wire(ConversationId::group(1));
        let record = |seq_id| proto::Record { conversation: conversation.clone(), seq_id, ..Default::default() };
        proto::Watched { upto_seq: *seqs.end(), records: seqs.map(record).collect(), ..Default::default() }
    }

    fn reply(after: u64, body: proto::Watched) -> WatchFrame {
        WatchFrame::Reply { after: SeqId(after), body: Ok(body.encode_to_vec().into()) }
    }

    fn newest(seqs: RangeInclusive<u64>, opened_seq: u64) -> WatchFrame {
        reply(0, proto::Watched { restarted: true, opened_seq, ..watched(seqs) })
    }

    /// The seq_ids, the number skipped and `restarted`.
    fn batch_of(position: &mut Position, frame: WatchFrame) -> (Vec<u64>, u64, bool) {
        let Ok(Progress::Batch(batch)) = position.advance(frame) else { panic!("expected a batch") };
        (batch.records.iter().map(|record| record.seq_id.0).collect(), batch.skipped, batch.restarted)
    }

    #[test]
    fn another_readers_reply_counts_only_for_what_it_covers() {
        let mut position = Position::default();
        assert_eq!(position.advance(reply(3, watched(4..=5))), Ok(Progress::Gap));
        assert_eq!(batch_of(&mut position, newest(4..=5, 2)), (vec![4, 5], 0, true));
        assert_eq!(position.advance(newest(4..=5, 2)), Ok(Progress::Unchanged));
        assert_eq!(batch_of(&mut position, newest(5..=6, 2)), (vec![6], 0, false));
        assert_eq!(position.advance(reply(7, watched(8..=9))), Ok(Progress::Gap));
        let from_earlier = reply(2, proto::Watched { skipped: 5, ..watched(8..=9) });
        assert_eq!(batch_of(&mut position, from_earlier), (vec![8, 9], 1, false));
        assert_eq!(batch_of(&mut position, newest(11..=12, 2)), (vec![11, 12], 0, true));
    }

    #[test]
    fn a_watch_resumes_after_a_slow_end_and_starts_over_after_a_reopening_or_a_restore() {
        let mut position = Position::default();
        batch_of(&mut position, newest(2..=3, 2));
        let ended = Some(proto::Error { code: Code::Busy.number(), retry_after_ms: 1, ..Default::default() });
        let last = proto::Watched { upto_seq: 7, skipped: 4, ended, ..Default::default() };
        let refused = position.advance(WatchFrame::Push(last.encode_to_vec().into()));
        assert_eq!((refused.unwrap_err().code(), position.resume_in(Bytes::new())), (Some(Code::Busy), SeqId(7)));
        assert_eq!(batch_of(&mut position, reply(7, watched(8..=8))), (vec![8], 4, false));
        assert_eq!(batch_of(&mut position, newest(9..=9, 9)), (vec![9], 0, true));
        assert_eq!(position.resume_in("restored".into()), SeqId(0));
        assert_eq!(batch_of(&mut position, newest(9..=10, 9)), (vec![9, 10], 0, true));
    }
}
