//! The checkpoint: the last Raft log position that a replica's segment files cover. After a restart, replay begins
//! there.
//!
//! Invariants: decoding never panics, and checks each length before allocating.
//!
//! ```text
//! checkpoint  0   1        9        17           18        26        34
//!             +---+--------+--------+------------+---------+---------+------------------+
//!             | 1 | term   | index  | flags      | term    | index   | membership:      |    of the Seal, then of the membership
//!             | u8| u64    | u64    | u8         | u64     | u64     | see `membership` |    in force there, if flag 1 is set
//!             +---+--------+--------+------------+---------+---------+------------------+
//! ```
//!
//! The flag with value 1 means that a Raft membership is present. The flag with value 2 means that the segments came
//! from another replica, so this node's journal may end before the segments do. Numbers are little-endian. Indexes
//! start at 1, as everywhere in Skein's log.

use bytes::{Buf, BufMut};
use logstore::id::{LogId, LogIndex, NodeId, Term};
use openraft::alias::StoredMembershipOf;

use crate::raft::membership::{decode_membership, encode_membership};
use crate::raft::types::{RaftLogId, TypeConfig, log_id_from_raft, raft_log_id_of};

/// A Raft membership configuration, with the id of the log entry that set it.
pub(crate) type Membership = StoredMembershipOf<TypeConfig>;

const CHECKPOINT_FORMAT_VERSION: u8 = 1;
const FLAG_HAS_MEMBERSHIP: u8 = 1;
const FLAG_INSTALLED_FROM_PEER: u8 = 2;
const FLAGS_OFFSET: usize = 17;

/// The log position of a `Seal` command (which moves entries to a segment file), and the Raft membership at that
/// position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    /// The log id of the entry with the `Seal` command, the last entry that the segments cover.
    pub(crate) sealed: RaftLogId,
    /// The Raft membership in force at the checkpoint's log entry.
    pub(crate) membership: Membership,
}

impl Checkpoint {
    /// Encodes the checkpoint in the layout shown in the module header.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![CHECKPOINT_FORMAT_VERSION];
        put_log_id(&mut out, &self.sealed);
        match self.membership.log_id() {
            None => out.put_u8(0),
            Some(id) => {
                out.put_u8(FLAG_HAS_MEMBERSHIP);
                put_log_id(&mut out, id);
                out.put_slice(&encode_membership(self.membership.membership()));
            }
        }
        out
    }

    /// Encodes the checkpoint, flagged as installed from another replica.
    pub(crate) fn encode_as_installed_from_peer(&self) -> Vec<u8> {
        let mut out = self.encode();
        out[FLAGS_OFFSET] |= FLAG_INSTALLED_FROM_PEER;
        out
    }

    /// Whether an encoded checkpoint is flagged as installed from another replica.
    pub(crate) fn is_installed(bytes: &[u8]) -> bool {
        bytes.first() == Some(&CHECKPOINT_FORMAT_VERSION)
            && bytes.get(FLAGS_OFFSET).is_some_and(|flags| flags & FLAG_INSTALLED_FROM_PEER != 0)
    }

    /// Decodes a checkpoint. Returns `None` if the bytes are not a valid checkpoint.
    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Checkpoint> {
        if bytes.try_get_u8().ok()? != CHECKPOINT_FORMAT_VERSION {
            return None;
        }
        let sealed = read_log_id(&mut bytes)?;
        let membership = match bytes.try_get_u8().ok()? & !FLAG_INSTALLED_FROM_PEER {
            0 if bytes.is_empty() => Membership::default(),
            FLAG_HAS_MEMBERSHIP => Membership::new(Some(read_log_id(&mut bytes)?), decode_membership(bytes)?),
            _ => return None,
        };
        Some(Checkpoint { sealed, membership })
    }

    /// The log index of the last entry that the segments cover, which is a `Seal` command.
    pub(crate) fn index(&self) -> LogIndex {
        log_id_from_raft(&self.sealed).index
    }
}

fn put_log_id(out: &mut Vec<u8>, id: &RaftLogId) {
    let id = log_id_from_raft(id);
    out.put_u64_le(id.term.0);
    out.put_u64_le(id.index.0);
}

fn read_log_id(bytes: &mut &[u8]) -> Option<RaftLogId> {
    let (term, index) = (bytes.try_get_u64_le().ok()?, bytes.try_get_u64_le().ok()?);
    (index > 0).then(|| raft_log_id_of(LogId { term: Term(term), leader: NodeId(0), index: LogIndex(index) }))
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use openraft::BasicNode;
    use proptest::prelude::*;

    use super::*;
    use crate::raft::types::RaftMembership;

    fn log_id(term: u64, index: u64) -> RaftLogId {
        raft_log_id_of(LogId { term: Term(term), leader: NodeId(0), index: LogIndex(index) })
    }

    fn sample_checkpoints() -> [Checkpoint; 2] {
        let nodes = BTreeMap::from([(7, BasicNode { addr: "10.0.0.7:7400".to_owned() })]);
        let members = RaftMembership::new(vec![BTreeSet::from([7])], nodes).unwrap();
        let membership = Membership::new(Some(log_id(1, 1)), members);
        [
            Checkpoint { sealed: log_id(3, 41), membership: Membership::default() },
            Checkpoint { sealed: log_id(3, 41), membership },
        ]
    }

    #[test]
    fn a_checkpoint_round_trips() {
        for checkpoint in sample_checkpoints() {
            let (made, installed) = (checkpoint.encode(), checkpoint.encode_as_installed_from_peer());
            assert!(!Checkpoint::is_installed(&made) && Checkpoint::is_installed(&installed));
            assert_eq!(Checkpoint::decode(&made), Some(checkpoint.clone()));
            assert_eq!(Checkpoint::decode(&installed), Some(checkpoint));
        }
    }

    #[test]
    fn a_truncated_checkpoint_is_refused() {
        for bytes in sample_checkpoints().map(|checkpoint| checkpoint.encode()) {
            for cut in 0..bytes.len() {
                assert_eq!(Checkpoint::decode(&bytes[..cut]), None, "cut at {cut}");
            }
        }
    }

    proptest! {
        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = Checkpoint::decode(&bytes);
        }
    }
}
