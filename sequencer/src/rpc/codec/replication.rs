//! Encoding of the replication stream, which carries the Raft appends of all shards to one peer. Integers are
//! little-endian.
//!
//! ```text
//! requests      version u8 | 0 u8 | any number of (session u64 | kind u8 | ...)
//!               kind 0 (open): shard u16 | generation of the target replica u32
//!               kind 1 (append): bytes u32 | append (`raft.rs`)
//!               kind 2 (close)
//!               kind 3 (tunnel, in session 0): bytes u32 | responses to proposals (`proposals.rs`)
//! responses     version u8 | 0 u8 | any number of (session u64 | kind u8 | ...)
//!               kind 0 (appended): appended (`raft.rs`)
//!               kind 1 (failed): bytes u32 | the reason, in UTF-8
//!               kind 2 (closed)
//!               kind 3 (tunnel, in session 0): bytes u32 | proposals (`proposals.rs`)
//! ```
//!
//! Invariants: decoding never panics on any input, and checks each length before allocating. A decoded append keeps at
//! most twice its own size allocated, so the entry of a quiet shard does not keep those of other shards in memory.

use bytes::{Bytes, BytesMut};
use logstore::id::ShardId;

use super::raft::{Append, AppendResult, decode_append, put_append, put_append_result, read_append_result};
use crate::codec::Malformed;
use crate::codec::field::{Fields, Sink};

const VERSION: u8 = 1;

/// Identifies a session, that is, the appends of one leader to one replica, within its replication stream.
pub(crate) type SessionId = u64;
/// The id under which the tunnel's messages travel. No session has it.
pub(crate) const TUNNEL_SESSION: SessionId = 0;

/// A leader's request in a session.
#[derive(Clone, Debug)]
pub(crate) enum SessionRequest {
    /// Starts a session with a replica. The generation tells apart a node's successive replicas of the shard.
    Open { shard: ShardId, generation: u32 },
    /// The session's next Raft append.
    Append(ShardId, Append),
    /// Says that no more appends follow.
    Close,
    /// Responses to the proposals that came through the tunnel.
    Tunnel(Bytes),
}

/// A follower's response in a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SessionResponse {
    /// The result of an append.
    Appended(AppendResult),
    /// Ends the session with the reason why the replica cannot take appends.
    Failed(String),
    /// Ends the session.
    Closed,
    /// Proposals for the leader.
    Tunnel(Bytes),
}

/// One item of a message on the replication stream.
pub(crate) trait SessionItem: Sized {
    fn put(&self, out: &mut BytesMut);
    /// Reads an item. `message` is the buffer that `fields` reads from.
    fn read(fields: &mut Fields<'_>, message: &Bytes) -> Result<Self, Malformed>;
}

/// Builds a message from the items of any number of sessions.
pub(crate) struct MessageBuilder(BytesMut);

impl MessageBuilder {
    pub(crate) fn new() -> MessageBuilder {
        let mut out = BytesMut::with_capacity(512);
        out.put(&[VERSION, 0]);
        MessageBuilder(out)
    }

    pub(crate) fn push(&mut self, session: SessionId, item: &impl SessionItem) {
        self.0.u64(session);
        item.put(&mut self.0);
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn finish(self) -> Bytes {
        self.0.freeze()
    }
}

pub(crate) fn encode_message<T: SessionItem>(items: &[(SessionId, T)]) -> Bytes {
    let mut message = MessageBuilder::new();
    items.iter().for_each(|(session, item)| message.push(*session, item));
    message.finish()
}

pub(crate) fn decode_message<T: SessionItem>(message: &Bytes) -> Result<Vec<(SessionId, T)>, Malformed> {
    let (mut fields, mut items) = (Fields::of_version_1(message)?, Vec::new());
    while !fields.is_at_end() {
        items.push((fields.u64()?, T::read(&mut fields, message)?));
    }
    Ok(items)
}

impl SessionItem for SessionRequest {
    fn put(&self, out: &mut BytesMut) {
        match self {
            SessionRequest::Open { shard, generation } => {
                out.u8(0);
                out.u16(shard.0);
                out.u32(*generation);
            }
            SessionRequest::Append(shard, append) => {
                out.u8(1);
                out.u32(0);
                let start = out.len();
                put_append(out, *shard, append);
                let len = (out.len() - start) as u32;
                out[start - size_of::<u32>()..start].copy_from_slice(&len.to_le_bytes());
            }
            SessionRequest::Close => out.u8(2),
            SessionRequest::Tunnel(responses) => {
                out.u8(3);
                out.sized_bytes(responses);
            }
        }
    }

    fn read(fields: &mut Fields<'_>, message: &Bytes) -> Result<SessionRequest, Malformed> {
        match fields.u8()? {
            0 => Ok(SessionRequest::Open { shard: ShardId(fields.u16()?), generation: fields.u32()? }),
            1 => {
                let bytes = fields.sized_bytes()?;
                let is_most = bytes.len() * 2 >= message.len();
                let bytes = if is_most { message.slice_ref(bytes) } else { Bytes::copy_from_slice(bytes) };
                decode_append(bytes).map(|(shard, append)| SessionRequest::Append(shard, append))
            }
            2 => Ok(SessionRequest::Close),
            3 => Ok(SessionRequest::Tunnel(message.slice_ref(fields.sized_bytes()?))),
            _ => fields.expected("a known request of a replication session"),
        }
    }
}

impl SessionItem for SessionResponse {
    fn put(&self, out: &mut BytesMut) {
        match self {
            SessionResponse::Appended(result) => {
                out.u8(0);
                put_append_result(out, result);
            }
            SessionResponse::Failed(reason) => {
                out.u8(1);
                out.text(reason);
            }
            SessionResponse::Closed => out.u8(2),
            SessionResponse::Tunnel(proposals) => {
                out.u8(3);
                out.sized_bytes(proposals);
            }
        }
    }

    fn read(fields: &mut Fields<'_>, message: &Bytes) -> Result<SessionResponse, Malformed> {
        match fields.u8()? {
            0 => read_append_result(fields).map(SessionResponse::Appended),
            1 => fields.text().map(SessionResponse::Failed),
            2 => Ok(SessionResponse::Closed),
            3 => Ok(SessionResponse::Tunnel(message.slice_ref(fields.sized_bytes()?))),
            _ => fields.expected("a known response of a replication session"),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::raft::tests::append_at;
    use crate::raft::types::{RaftPayload, StreamAppendError};

    #[test]
    fn requests_and_responses_round_trip() {
        let requests = [
            (7, SessionRequest::Open { shard: ShardId(3), generation: 2 }),
            (7, SessionRequest::Append(ShardId(3), append_at(5, Some(b"first")))),
            (u64::MAX, SessionRequest::Append(ShardId(4), append_at(9, None))),
            (7, SessionRequest::Close),
            (TUNNEL_SESSION, SessionRequest::Tunnel("responses".into())),
        ];
        let decoded = decode_message::<SessionRequest>(&encode_message(&requests)).unwrap();
        assert_eq!(format!("{decoded:?}"), format!("{requests:?}"));
        assert_eq!(encode_message(&decoded), encode_message(&requests));

        let request = append_at(5, None);
        let responses = vec![
            (7, SessionResponse::Appended(Ok(request.prev_log_id))),
            (8, SessionResponse::Appended(Err(StreamAppendError::HigherVote(request.vote)))),
            (9, SessionResponse::Failed("no such replica".into())),
            (7, SessionResponse::Closed),
            (TUNNEL_SESSION, SessionResponse::Tunnel("proposals".into())),
        ];
        assert_eq!(decode_message(&encode_message(&responses)), Ok(responses));
    }

    #[test]
    fn a_small_entry_does_not_keep_a_large_message_allocated() {
        let append = |shard, payload| (1, SessionRequest::Append(ShardId(shard), append_at(5, Some(payload))));
        let message = encode_message(&[append(1, b"small"), append(2, &[7; 4096])]);
        let shares_message = |(_, request): (SessionId, SessionRequest)| {
            let SessionRequest::Append(_, append) = request else { panic!("not an append") };
            let RaftPayload::Normal(payload) = &append.entries[0].payload else { panic!("not a normal entry") };
            message.as_ptr_range().contains(&payload.0.as_ptr())
        };
        assert_eq!(
            decode_message(&message).unwrap().into_iter().map(shares_message).collect::<Vec<_>>(),
            [false, true]
        );
    }

    proptest! {
        #[test]
        fn garbage_never_panics(kind in 0..5u8, bytes in vec(any::<u8>(), 0..200)) {
            // Try the random bytes both alone and as the contents of an item.
            for bytes in [bytes.clone(), [&[VERSION, 0][..], &[0; 8], &[kind], &bytes].concat()].map(Bytes::from) {
                let _ = (decode_message::<SessionRequest>(&bytes), decode_message::<SessionResponse>(&bytes));
            }
        }
    }
}
