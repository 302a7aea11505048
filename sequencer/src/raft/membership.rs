//! Encoding of votes and membership entries in the journal.
//!
//! Invariants: decoding never panics, and checks each length before allocating.
//!
//! ```text
//! vote        0   1       2         10        18
//!             +---+-------+---------+---------+     committed: 1 once a quorum has granted it
//!             | 1 | commi | term    | node    |     (version, then little-endian)
//!             | u8| tted  | u64     | u64     |
//!             +---+-------+---------+---------+
//!
//! kept vote   a vote, and behind it, only while the replica owes entries:
//!             18        26        34
//!             +---------+---------+                 in which term it acknowledged them, and the last one
//!             | term    | index   |                 (see `lost_entries`)
//!             | u64     | u64     |
//!             +---------+---------+
//!
//! kept vote of a replica whose generation is not 0 (from format level 5):
//!             0   1            5
//!             +---+------------+------------------+
//!             | 2 | generation | kept vote        |
//!             | u8| u32        |                  |
//!             +---+------------+------------------+
//!
//! membership  0   1          3         5
//!             +---+----------+---------+---------------------------------+--------------------------------------+
//!             | 1 | configs  | nodes   | configs x { voters u16,         | nodes x { id u64, addr_len u16,      |
//!             | u8| u16      | u16     |             voters x id u64 }   |           addr UTF-8 }               |
//!             +---+----------+---------+---------------------------------+--------------------------------------+
//! ```
//!
//! A membership with two voter sets (configs) is a Raft joint configuration. A node in no voter set is a learner. All
//! ids are replica ids, in ascending order.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes};
use logstore::ShardLog;
use logstore::id::{LogIndex, NodeId, Term};
use openraft::BasicNode;

use crate::raft::acknowledged::ReplicaAck;
use crate::raft::types::{RaftMembership, RaftVote};

const ENCODING_VERSION: u8 = 1;
/// The version byte that starts a stored vote whose first field is the replica's generation (which distinguishes it
/// from earlier replicas with the same node id).
const VERSION_WITH_GENERATION: u8 = 2;
/// Encoded size of a vote: version, committed flag, term and node id.
pub(crate) const VOTE_BYTES: usize = 18;
/// Encoded size of the log position (term and index) that a replica must recover after losing entries.
const RECOVERY_POSITION_BYTES: usize = 16;

/// Encodes a vote.
pub(crate) fn encode_vote(vote: &RaftVote) -> Bytes {
    let mut out = Vec::with_capacity(VOTE_BYTES);
    out.put_u8(ENCODING_VERSION);
    out.put_u8(u8::from(vote.committed));
    out.put_u64_le(vote.leader_id.term);
    out.put_u64_le(vote.leader_id.voted_for);
    Bytes::from(out)
}

/// Decodes a vote. Returns `None` if the bytes are not a valid vote.
pub(crate) fn decode_vote(mut bytes: &[u8]) -> Option<RaftVote> {
    if bytes.len() != VOTE_BYTES || bytes.get_u8() != ENCODING_VERSION {
        return None;
    }
    let committed = match bytes.get_u8() {
        0 => false,
        1 => true,
        _ => return None,
    };
    let (term, node) = (bytes.get_u64_le(), bytes.get_u64_le());
    Some(if committed { RaftVote::new_committed(term, node) } else { RaftVote::new(term, node) })
}

/// A Raft vote as stored in the journal. If the replica has lost entries, this also holds the log position that it must
/// reach before it votes again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StoredVote {
    pub(crate) vote: RaftVote,
    /// Set if the replica has lost data: the log position that it must reach again before it may vote.
    pub(crate) owed: Option<ReplicaAck>,
    /// The generation number of the replica that this vote and log belong to. It distinguishes the replica from earlier
    /// ones on the same node.
    pub(crate) generation: u32,
}

impl StoredVote {
    /// Encodes the vote in the layout shown in the module header.
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        if self.generation != 0 {
            out.put_u8(VERSION_WITH_GENERATION);
            out.put_u32_le(self.generation);
        }
        out.put_slice(&encode_vote(&self.vote));
        if let Some(ReplicaAck { term, last }) = self.owed {
            out.put_u64_le(term.0);
            out.put_u64_le(last.0);
        }
        Bytes::from(out)
    }

    /// Decodes a stored vote. Returns `None` if the bytes are invalid.
    pub(crate) fn decode(mut bytes: &[u8]) -> Option<StoredVote> {
        let mut generation = 0;
        if bytes.first() == Some(&VERSION_WITH_GENERATION) {
            bytes.advance(1);
            generation = bytes.try_get_u32_le().ok().filter(|generation| *generation != 0)?;
        }
        let (vote, mut owed) = bytes.split_at_checked(VOTE_BYTES)?;
        let vote = decode_vote(vote)?;
        let owed = match owed.len() {
            0 => None,
            RECOVERY_POSITION_BYTES => {
                Some(ReplicaAck { term: Term(owed.get_u64_le()), last: LogIndex(owed.get_u64_le()) })
            }
            _ => return None,
        };
        Some(StoredVote { vote, owed, generation })
    }

    /// Returns the Raft vote that is stored with a shard's log, or `None` if there is no valid one.
    pub(crate) fn of(log: &ShardLog) -> Option<StoredVote> {
        StoredVote::decode(&log.vote.as_ref()?.0)
    }
}

/// Encodes a membership.
pub(crate) fn encode_membership(membership: &RaftMembership) -> Bytes {
    let mut out = Vec::with_capacity(64);
    let configs = membership.get_joint_config();
    out.put_u8(ENCODING_VERSION);
    put_len(&mut out, configs.len());
    put_len(&mut out, membership.nodes().count());
    for voters in configs {
        put_len(&mut out, voters.len());
        voters.iter().for_each(|id| out.put_u64_le(*id));
    }
    for (id, node) in membership.nodes() {
        out.put_u64_le(*id);
        put_len(&mut out, node.addr.len());
        out.put_slice(node.addr.as_bytes());
    }
    Bytes::from(out)
}

fn put_len(out: &mut Vec<u8>, len: usize) {
    out.put_u16_le(u16::try_from(len).expect("node counts and address lengths are below 65536"));
}

/// Decodes a Raft membership. Returns `None` if the bytes are invalid.
pub(crate) fn decode_membership(mut bytes: &[u8]) -> Option<RaftMembership> {
    if bytes.try_get_u8().ok()? != ENCODING_VERSION {
        return None;
    }
    let (configs, nodes) = (bytes.try_get_u16_le().ok()?, bytes.try_get_u16_le().ok()?);
    let configs = (0..configs).map(|_| read_voters(&mut bytes)).collect::<Option<Vec<_>>>()?;
    let nodes = (0..nodes).map(|_| read_node(&mut bytes)).collect::<Option<BTreeMap<_, _>>>()?;
    if !bytes.is_empty() {
        return None;
    }
    RaftMembership::new(configs, nodes).ok()
}

fn read_voters(bytes: &mut &[u8]) -> Option<BTreeSet<u64>> {
    let count = bytes.try_get_u16_le().ok()?;
    (0..count).map(|_| bytes.try_get_u64_le().ok()).collect()
}

fn read_node(bytes: &mut &[u8]) -> Option<(u64, BasicNode)> {
    let id = bytes.try_get_u64_le().ok()?;
    let len = usize::from(bytes.try_get_u16_le().ok()?);
    let addr = String::from_utf8(bytes.get(..len)?.to_vec()).ok()?;
    bytes.advance(len);
    Some((id, BasicNode { addr }))
}

/// The membership of a group whose only voter is `node`.
pub(crate) fn single_voter_membership(node: NodeId) -> RaftMembership {
    founding_membership(&[node])
}

/// The membership of a group whose voters are the first replicas on `nodes`, which must not be empty.
pub(crate) fn founding_membership(nodes: &[NodeId]) -> RaftMembership {
    let nodes: BTreeMap<_, _> = nodes.iter().map(|node| (node.0, BasicNode::default())).collect();
    RaftMembership::new(vec![nodes.keys().copied().collect()], nodes).expect("every voter is in the node list")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn membership(voters: &[&[u64]], learners: &[u64]) -> RaftMembership {
        let configs: Vec<BTreeSet<u64>> = voters.iter().map(|c| c.iter().copied().collect()).collect();
        let ids = configs.iter().flatten().chain(learners).copied();
        let nodes: BTreeMap<_, _> = ids.map(|id| (id, BasicNode { addr: format!("10.0.0.{id}:7400") })).collect();
        RaftMembership::new(configs, nodes).expect("every voter has a node")
    }

    #[test]
    fn a_membership_round_trips() {
        for m in [membership(&[&[1]], &[]), membership(&[&[1, 2, 3], &[2, 3, 4]], &[9]), membership(&[], &[])] {
            assert_eq!(decode_membership(&encode_membership(&m)), Some(m));
        }
    }

    #[test]
    fn a_truncated_membership_is_refused() {
        let bytes = encode_membership(&membership(&[&[1, 2, 3], &[4]], &[5]));
        for cut in 0..bytes.len() {
            assert_eq!(decode_membership(&bytes[..cut]), None, "cut at {cut}");
        }
    }

    #[test]
    fn a_vote_round_trips() {
        for vote in [RaftVote::new(0, 0), RaftVote::new(3, 7), RaftVote::new_committed(u64::MAX, 1)] {
            assert_eq!(decode_vote(&encode_vote(&vote)), Some(vote));
            for owed in [None, Some(ReplicaAck { term: Term(4), last: LogIndex(900) })] {
                let kept = StoredVote { vote, owed, generation: 0 };
                assert_eq!(kept.encode()[..VOTE_BYTES], encode_vote(&vote), "the layout of the first release");
                let joined = StoredVote { generation: 7, ..kept };
                assert_eq!(StoredVote::decode(&joined.encode()), Some(joined));
                assert_eq!(StoredVote::decode(&kept.encode()), Some(kept));
                assert_eq!(StoredVote::decode(&kept.encode()[1..]), None);
            }
        }
    }

    proptest! {
        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = (decode_membership(&bytes), decode_vote(&bytes), StoredVote::decode(&bytes));
        }
    }
}
