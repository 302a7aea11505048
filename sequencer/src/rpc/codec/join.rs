//! Encoding of a join request and of its response, the node list. Integers are little-endian. A text is its length as a
//! u32, then UTF-8.
//!
//! ```text
//! request       version u8 | 0 u8 | key u128 | address text | common text
//! node list     version u8 | 0 u8 | cluster u128 | shards u16 | wanted u16 | count u32 x (node u64 | key u128 | address text)
//!               | [replicas u8 | count u32 x (node u64 | zone text)]
//! ```
//!
//! The last part of the node list is present only if the cluster is founded with a replica count, which needs format
//! level 6 on every founder.
//!
//! The node list's format level and the joining node's zone are sent in headers, because the first release rejects
//! unknown bytes in the body.

use bytes::{Bytes, BytesMut};
use logstore::id::{HistoryId, NodeId};

use crate::Level;
use crate::cluster::FoundingPlacement;
use crate::codec::Malformed;
use crate::codec::field::{Fields, Sink};
use crate::rpc::{ClusterNode, JoinRequest, Register};

const VERSION: u8 = 1;
/// Encoded length of a node with an empty address.
const NODE_LEN_MIN: usize = 8 + 16 + 4;

pub(crate) fn encode_join_request(request: &JoinRequest) -> Bytes {
    let mut out = BytesMut::new();
    out.put(&[VERSION, 0]);
    out.u128(request.key);
    out.text(&request.address);
    out.text(&request.common);
    out.freeze()
}

pub(crate) fn decode_join_request(bytes: &[u8]) -> Result<JoinRequest, Malformed> {
    let mut fields = Fields::of_version_1(bytes)?;
    let request = JoinRequest { key: fields.u128()?, address: fields.text()?, common: fields.text()? };
    fields.finish().map(|()| request)
}

impl Register {
    pub(crate) fn encode(&self, placement: Option<&FoundingPlacement>) -> Bytes {
        let mut out = BytesMut::new();
        out.put(&[VERSION, 0]);
        out.u128(self.cluster.0);
        out.u16(self.shards);
        out.u16(self.wanted);
        put_nodes(&mut out, &self.nodes);
        if let Some(placement) = placement {
            out.u8(placement.replicas);
            out.field(&placement.zones);
        }
        out.freeze()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<(Register, Option<FoundingPlacement>), Malformed> {
        let mut fields = Fields::of_version_1(bytes)?;
        let (cluster, shards, wanted) = (HistoryId(fields.u128()?), fields.u16()?, fields.u16()?);
        let nodes = read_nodes(&mut fields)?;
        let placement = match fields.is_at_end() {
            true => None,
            false => Some(FoundingPlacement::unchecked(fields.u8()?, fields.field()?)),
        };
        fields.finish().map(|()| (Register { cluster, shards, wanted, nodes, level: Level::FIRST }, placement))
    }
}

pub(super) fn put_nodes(out: &mut BytesMut, nodes: &[ClusterNode]) {
    out.list(nodes, |out, one| {
        out.u64(one.node.0);
        out.u128(one.key);
        out.text(&one.address);
    });
}

pub(super) fn read_nodes(fields: &mut Fields<'_>) -> Result<Vec<ClusterNode>, Malformed> {
    fields.list(NODE_LEN_MIN, |fields| {
        let (node, key) = (NodeId(fields.u64()?), fields.u128()?);
        Ok(ClusterNode { node, key, address: fields.text()? })
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn join_messages_round_trip_and_truncated_ones_are_refused() {
        let applicant = JoinRequest { key: 7, address: "n1.example:7402".into(), common: "ab".into() };
        let node = |n: u64| ClusterNode { node: NodeId(n), address: format!("n{n}:1"), key: u128::from(n) };
        let register = Register {
            cluster: HistoryId(1),
            shards: 64,
            wanted: 3,
            nodes: vec![node(1), node(3)],
            level: Level::FIRST,
        };
        let (one, other) = (encode_join_request(&applicant), register.encode(None));
        let placement = FoundingPlacement::unchecked(3, vec![(NodeId(1), "a".into()), (NodeId(3), String::new())]);
        assert_eq!(Register::decode(&register.encode(Some(&placement))), Ok((register.clone(), Some(placement))));
        assert_eq!((decode_join_request(&one), Register::decode(&other)), (Ok(applicant), Ok((register, None))));
        assert!((0..one.len()).all(|cut| decode_join_request(&one[..cut]).is_err()));
        assert!((0..other.len()).all(|cut| Register::decode(&other[..cut]).is_err()));
    }

    proptest! {
        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = (decode_join_request(&bytes), Register::decode(&bytes));
        }
    }
}
