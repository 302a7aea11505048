//! Encoding of peer lists, and of a join of a running cluster. Integers are little-endian. A text is its length as a
//! u32, then UTF-8. An option is a byte, 0 or 1, then the value if there is one.
//!
//! ```text
//! list          list version u64 | count u32 x (node u64 | key u128 | address text) | count u32 x removed node u64
//!               | count u32 x moved node u64
//!
//! peer list     version u8 | 0 u8 | list
//! node status   version u8 | 0 u8 | list | avoids leadership u8
//!
//! request       version u8 | 0 u8 | key u128 | address text | common text | option(former key u128)
//! admission     version u8 | 0 u8 | cluster u128 | history u128 | node u64 | generation u32 | shards u16 | level u16 | list
//!               | [count u32 x split shard u16], only after a split
//! ```

use bytes::{Bytes, BytesMut};
use logstore::id::{HistoryId, NodeId, ShardId};

use super::join::{put_nodes, read_nodes};
use crate::Level;
use crate::codec::Malformed;
use crate::codec::field::{Fields, Sink};
use crate::rpc::codec::join::encode_join_request;
use crate::rpc::{Admission, JoinRequest, PeerList};

const VERSION: u8 = 1;

pub(crate) fn encode_peer_list(list: &PeerList) -> Bytes {
    let mut out = BytesMut::new();
    out.put(&[VERSION, 0]);
    put_list(&mut out, list);
    out.freeze()
}

pub(crate) fn decode_peer_list(bytes: &[u8]) -> Result<PeerList, Malformed> {
    let mut fields = Fields::of_version_1(bytes)?;
    let list = read_list(&mut fields)?;
    fields.finish().map(|()| list)
}

pub(crate) fn encode_node_status(list: &PeerList, avoids_leadership: bool) -> Bytes {
    let mut out = BytesMut::from(&encode_peer_list(list)[..]);
    out.bool(avoids_leadership);
    out.freeze()
}

pub(crate) fn decode_node_status(bytes: &[u8]) -> Result<(PeerList, bool), Malformed> {
    let mut fields = Fields::of_version_1(bytes)?;
    let status = (read_list(&mut fields)?, fields.bool()?);
    fields.finish().map(|()| status)
}

pub(crate) fn encode_admission_request(who: &JoinRequest, former_key: Option<u128>) -> Bytes {
    let mut out = BytesMut::from(&encode_join_request(who)[..]);
    out.option(former_key.as_ref(), |out, key| out.u128(*key));
    out.freeze()
}

pub(crate) fn decode_admission_request(bytes: &[u8]) -> Result<(JoinRequest, Option<u128>), Malformed> {
    let mut fields = Fields::of_version_1(bytes)?;
    let who = JoinRequest { key: fields.u128()?, address: fields.text()?, common: fields.text()? };
    let former_key = fields.option(|fields| fields.u128())?;
    fields.finish().map(|()| (who, former_key))
}

pub(crate) fn encode_admission(admission: &Admission) -> Bytes {
    let mut out = BytesMut::new();
    out.put(&[VERSION, 0]);
    out.u128(admission.cluster.0);
    out.u128(admission.history.0);
    out.u64(admission.node.0);
    out.u32(admission.generation);
    out.u16(admission.shards);
    out.u16(admission.level.0);
    put_list(&mut out, &admission.peers);
    if !admission.splits.is_empty() {
        out.list(&admission.splits, |out, parent| out.u16(parent.0));
    }
    out.freeze()
}

pub(crate) fn decode_admission(bytes: &[u8]) -> Result<Admission, Malformed> {
    let mut fields = Fields::of_version_1(bytes)?;
    let admission = Admission {
        cluster: HistoryId(fields.u128()?),
        history: HistoryId(fields.u128()?),
        node: NodeId(fields.u64()?),
        generation: fields.u32()?,
        shards: fields.u16()?,
        level: Level(fields.u16()?),
        peers: read_list(&mut fields)?,
        splits: if fields.is_at_end() { Vec::new() } else { fields.list(2, |fields| fields.u16().map(ShardId))? },
    };
    fields.finish().map(|()| admission)
}

fn put_list(out: &mut BytesMut, list: &PeerList) {
    out.u64(list.version);
    put_nodes(out, &list.nodes);
    out.list(&list.removed, |out, node| out.u64(node.0));
    out.list(&list.moved, |out, node| out.u64(node.0));
}

fn read_list(fields: &mut Fields<'_>) -> Result<PeerList, Malformed> {
    Ok(PeerList {
        version: fields.u64()?,
        nodes: read_nodes(fields)?,
        removed: fields.list(8, |fields| fields.u64().map(NodeId))?,
        moved: fields.list(8, |fields| fields.u64().map(NodeId))?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::ClusterNode;

    #[test]
    fn messages_round_trip_and_truncated_ones_are_refused() {
        let nodes = vec![ClusterNode { node: NodeId(4), address: "n4.example:7402".into(), key: 44 }];
        let peers = PeerList { version: 9, nodes, removed: vec![NodeId(1), NodeId(2)], moved: vec![NodeId(4)] };
        assert_eq!(decode_peer_list(&encode_peer_list(&peers)), Ok(peers.clone()));
        assert_eq!(decode_node_status(&encode_node_status(&peers, true)), Ok((peers.clone(), true)));
        let who = JoinRequest { key: 7, address: "n5:1".into(), common: "ab".into() };
        assert_eq!(decode_admission_request(&encode_admission_request(&who, Some(6))), Ok((who, Some(6))));
        let (cluster, history) = (HistoryId(1), HistoryId(2));
        let admission = Admission {
            cluster,
            history,
            node: NodeId(5),
            generation: 3,
            shards: 8,
            splits: Vec::new(),
            level: Level::FIFTH,
            peers,
        };
        let bytes = encode_admission(&admission);
        assert_eq!(decode_admission(&bytes), Ok(admission));
        assert!((0..bytes.len()).all(|cut| decode_admission(&bytes[..cut]).is_err()));
    }
}
