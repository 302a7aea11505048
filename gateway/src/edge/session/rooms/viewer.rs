//! Writes a room's batches to one viewer, at the pace at which the viewer reads.
//!
//! Invariant: a viewer who is behind waits for the newest batch, and gets only the essential records of older ones.

use std::sync::Arc;

use bytes::BytesMut;
use fanout::{Code, RequestError};
use logstore::id::{SeqId, UserId};

use super::RETRY_AFTER;
use super::batch::{Batch, Part};
use crate::edge::connection::Connection;
use crate::wire::frame::{self, FLAG_PUSH};
use crate::wire::operation::Operation;

/// A viewer is behind while more than this is queued for its connection.
const BEHIND_BYTES: usize = 16 << 10;

pub(super) struct Viewer {
    pub connection: Arc<Connection>,
    pub position: Position,
}

/// How far a viewer has got.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Position {
    /// The newest record that has been queued or skipped.
    pub upto: SeqId,
    /// The number of skipped records that the viewer has not been told of.
    pub skipped: u64,
}

/// What decides how much a viewer gets.
#[derive(Clone, Copy)]
pub(super) struct Terms {
    pub user: Option<UserId>,
    /// Whether the viewer counts as behind, whatever is queued.
    pub is_shed: bool,
    /// The watch ends if an essential record finds more than this queued.
    pub queue_bytes_max: usize,
}

impl Viewer {
    pub fn new(connection: Arc<Connection>, upto: SeqId) -> Viewer {
        Viewer { connection, position: Position { upto, skipped: 0 } }
    }
}

impl Position {
    /// Appends the pushes for consecutive batches to the connection's output. An error ends the watch.
    pub fn advance(&mut self, batches: &[Arc<Batch>], terms: Terms, out: &mut BytesMut) -> Result<(), RequestError> {
        for (index, batch) in batches.iter().enumerate() {
            if batch.upto <= self.upto {
                continue;
            }
            let ban = terms.user.and_then(|user| batch.bans.get(&user).copied()).filter(|ban| *ban > self.upto);
            let is_behind = terms.is_shed || out.len() > BEHIND_BYTES;
            let part = Part { after: self.upto, upto: ban.unwrap_or(batch.upto), is_essential_only: is_behind };
            let has_records = batch.has_records_in(part);
            if is_behind && !has_records && index + 1 == batches.len() {
                break;
            }
            if has_records && out.len() > terms.queue_bytes_max {
                return Err(RequestError::later(Code::Busy, "the connection is too slow for this room", RETRY_AFTER));
            }
            self.write(batch, part, has_records || !is_behind, out);
            if ban.is_some() {
                return Err(RequestError::new(Code::Banned, "you are banned from this group"));
            }
        }
        Ok(())
    }

    fn write(&mut self, batch: &Batch, part: Part, is_pushed: bool, out: &mut BytesMut) {
        let is_whole = (part.after, part.upto, self.skipped) == (batch.after, batch.upto, 0) && !part.is_essential_only;
        if is_pushed {
            let own = (!is_whole).then(|| batch.encode(part, self.skipped));
            let body = own.as_ref().unwrap_or(&batch.whole);
            frame::encode_with(out, FLAG_PUSH, Operation::Watched.number(), 0, |out| out.extend_from_slice(body));
        }
        *self =
            Position { upto: part.upto, skipped: if is_pushed { 0 } else { self.skipped + batch.skipped_in(part) } };
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::wire::proto;

    const BANNED: UserId = UserId(9);
    const TERMS: Terms = Terms { user: Some(UserId(1)), is_shed: false, queue_bytes_max: 2 * BEHIND_BYTES };

    /// A batch of the ten records after `after`, of which the core has skipped the first two. Record 25 is a ban.
    fn batch(after: u64, essential_seqs: &[u64]) -> Arc<Batch> {
        let bans = Some(Box::new(proto::BanChange { users: vec![BANNED.0], ..Default::default() }));
        let ban = proto::Membership { bans, ..Default::default() };
        let record =
            |seq_id| proto::Record { seq_id, membership: (seq_id == 25).then(|| ban.clone()), ..Default::default() };
        let (records, essential_seqs) = ((after + 3..=after + 10).map(record).collect(), essential_seqs.to_vec());
        let reply = proto::Watched { records, essential_seqs, upto_seq: after + 10, skipped: 2, ..Default::default() };
        Arc::new(Batch::decode(SeqId(after), reply.encode_to_vec().into()).unwrap())
    }

    /// Advances a viewer with `queued` bytes of output. Returns each push's records and skipped count, and any error.
    fn advance(position: &mut Position, queued: usize, terms: Terms) -> (Vec<(Vec<u64>, u64)>, Option<Code>) {
        let mut out = BytesMut::zeroed(queued);
        let ended =
            position.advance(&[batch(0, &[]), batch(10, &[14]), batch(20, &[25]), batch(30, &[])], terms, &mut out);
        let (mut out, mut pushes) = (out.split_off(queued), Vec::new());
        while let Some(push) = frame::decode(&mut out, frame::SERVER_FRAME_BYTES_MAX).unwrap() {
            let push = proto::Watched::decode(push.body).unwrap();
            pushes.push((push.records.iter().map(|record| record.seq_id).collect(), push.skipped));
        }
        (pushes, ended.err().map(|fault| fault.code))
    }

    #[test]
    fn a_slow_or_shed_viewer_gets_what_is_essential_and_later_the_newest_with_a_count() {
        for (queued, is_shed) in [(BEHIND_BYTES + 1, false), (0, true)] {
            let mut position = Position::default();
            let pushes = vec![(vec![14], 19), (vec![25], 9)];
            assert_eq!(advance(&mut position, queued, Terms { is_shed, ..TERMS }), (pushes, None));
            assert_eq!(advance(&mut position, 0, TERMS), (vec![((33..=40).collect(), 2)], None));
        }
    }

    #[test]
    fn a_watch_ends_rather_than_skip_an_essential_record() {
        let mut position = Position::default();
        assert_eq!(advance(&mut position, 3 * BEHIND_BYTES, TERMS), (vec![], Some(Code::Busy)));
        assert_eq!(position, Position { upto: SeqId(10), skipped: 10 });
    }

    #[test]
    fn a_viewer_starts_within_a_batch_and_ends_at_their_ban() {
        let mut position = Position { upto: SeqId(18), skipped: 0 };
        let pushes = vec![(vec![19, 20], 0), (vec![23, 24, 25], 2)];
        assert_eq!(advance(&mut position, 0, Terms { user: Some(BANNED), ..TERMS }), (pushes, Some(Code::Banned)));
    }
}
