//! Encoding of queries to the replicas on another node, and of their answers.
//!
//! ```text
//! queries   version u8 | 0 u8 | count u32 x (shard u16 | kind u8 | freshness u8 | applied u64 | bytes u32 | request)
//! answers   version u8 | 0 u8 | count u32 x (tag u8 | the fields of that `Answer`)
//! ```
//!
//! Invariants: there is one answer per query, in the same order. Decoding never panics on any input, and checks each
//! length before allocating.

use bytes::{Bytes, BytesMut};
use logstore::id::{LogIndex, NodeId, ShardId, TimeMs};
use skein_model::RequestError;

use crate::ShardTable;
use crate::codec::{Fields, ListItem, Malformed, Sink, SizedBytes, layout, layouts};

const VERSION: u8 = 1;

/// How recent a replica's state must be for it to answer a query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Freshness {
    /// The state includes everything that this node has written to the shard or read from it. Needs no quorum.
    #[default]
    Monotonic,
    /// The state includes everything that was acknowledged before the query began. Needs a quorum.
    Linearizable,
    /// Like `Monotonic`, but only a replica that considers itself the leader answers.
    Leader,
}

/// A query to one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Query {
    pub(crate) shard: ShardId,
    /// Selects the handler that interprets `request`.
    pub(crate) kind: u8,
    pub(crate) freshness: Freshness,
    /// The log index that the replica must have applied before it answers.
    pub(crate) applied_min: LogIndex,
    pub(crate) request: Bytes,
}

/// A node's answer to one query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The handler's response.
    Done { replica: ReplicaState, response: Bytes },
    /// The handler's error.
    Failed { replica: ReplicaState, error: RequestError },
    /// The node has no replica of the shard that serves this kind of query.
    NotHere,
    /// The node's replica cannot meet the query's freshness now.
    NotFresh { leader: Option<NodeId> },
    /// The response did not fit beside the other answers, so the query must be sent again.
    Deferred,
    /// The shard has been split, as this table shows.
    Retired { table: ShardTable },
}

/// The state of a replica just after it has answered a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReplicaState {
    pub(crate) applied: LogIndex,
    /// The shard's log time.
    pub(crate) time: TimeMs,
    /// The number of the shard's format level.
    pub(crate) level: u16,
    pub(crate) leader: Option<NodeId>,
    /// Whether the replica is undamaged and in contact with the shard's leader.
    pub(crate) is_current: bool,
}

layouts! {
    Freshness, unknown "a known freshness";
    since FIRST {
        0 => Freshness::Monotonic;
        1 => Freshness::Linearizable;
        2 => Freshness::Leader;
    }
}

layouts! {
    Answer, unknown "a known answer to a query";
    since FIRST {
        0 => Answer::Done { replica, response: SizedBytes };
        1 => Answer::Failed { replica, error };
        2 => Answer::NotHere;
        3 => Answer::NotFresh { leader };
        4 => Answer::Deferred;
    }
    since NINTH {
        5 => Answer::Retired { table };
    }
}

layout!(Query { shard, kind, freshness, applied_min, request: SizedBytes });
layout!(ReplicaState { applied, time, level, leader, is_current });

impl ListItem for Query {
    const LEN_MIN: usize = 16;
}

impl ListItem for Answer {
    const LEN_MIN: usize = 1;
}

/// Encodes queries or answers.
pub(crate) fn encode_batch<T: ListItem>(items: &[T]) -> Bytes {
    let mut out = BytesMut::new();
    out.put(&[VERSION, 0]);
    out.list(items, |out, item| out.field(item));
    out.freeze()
}

/// Decodes queries or answers.
pub(crate) fn decode_batch<T: ListItem>(bytes: &[u8]) -> Result<Vec<T>, Malformed> {
    let mut fields = Fields::of_version_1(bytes)?;
    let items = fields.field()?;
    fields.finish().map(|()| items)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::collection::vec;
    use proptest::prelude::*;
    use skein_model::Code;

    use super::*;

    #[test]
    fn queries_and_answers_round_trip_and_are_refused_if_truncated() {
        let request = Bytes::from_static(b"request");
        let query = |freshness| Query {
            shard: ShardId(7),
            kind: 40,
            freshness,
            applied_min: LogIndex(9),
            request: request.clone(),
        };
        let queries = [Freshness::Monotonic, Freshness::Linearizable, Freshness::Leader].map(query);
        assert_eq!(decode_batch(&encode_batch(&queries)), Ok(queries.to_vec()));

        let leader = Some(NodeId(2));
        let replica = ReplicaState { applied: LogIndex(11), time: TimeMs(5), level: 6, leader, is_current: true };
        let answers = [
            Answer::Done { replica, response: Bytes::from_static(b"response") },
            Answer::Failed { replica, error: RequestError::later(Code::Busy, "later", Duration::from_millis(50)) },
            Answer::NotHere,
            Answer::NotFresh { leader },
            Answer::Deferred,
        ];
        let bytes = encode_batch(&answers);
        assert_eq!(decode_batch(&bytes), Ok(answers.to_vec()));
        assert!((0..bytes.len()).all(|len| decode_batch::<Answer>(&bytes[..len]).is_err()));
    }

    proptest! {
        #[test]
        fn arbitrary_queries_are_refused_or_canonical(count in 0u8..3, bytes in vec(0u8..4, 0..60)) {
            let bytes = [&[VERSION, 0, count, 0, 0, 0][..], &bytes].concat();
            if let Ok(queries) = decode_batch::<Query>(&bytes) {
                prop_assert_eq!(encode_batch(&queries), bytes);
            }
        }
    }
}
