//! Entry points for the `peer_frames` fuzz target in `.ci/fuzz-targets`. Not part of the public interface.

use bytes::Bytes;
use logstore::id::{LogId, LogIndex, NodeId, ShardId, Term, UserId};

use super::proposals::ProposalFrame;
use super::query::{Answer, Query, decode_batch, encode_batch};
use super::raft::{Append, ElectionRequest, Heartbeat};
use super::replication::{SessionRequest, SessionResponse, decode_message, encode_message};
use super::{Forwarded, ForwardedAnswer, acknowledged, catch_up, clean_shards, hold, peers, proposals, raft};
use crate::raft::types::{Payload, RaftEntry, RaftPayload, RaftVote, VoteRequest, raft_log_id_of};
use crate::rpc::codec::join::{decode_join_request, encode_join_request};
use crate::rpc::{JoinRequest, Register};
use crate::{Command, Outcome};

/// A function that decodes one kind of RPC message and encodes it again. It returns `None` if the decoder rejects the
/// bytes.
pub type Recode = fn(&Bytes) -> Option<Bytes>;

/// One decode-and-re-encode function for each kind of message that nodes exchange.
pub const CODECS: &[Recode] = &[
    |bytes| raft::decode_append(bytes.clone()).ok().map(|(shard, append)| raft::encode_append(shard, &append)),
    |bytes| raft::decode_append_result(bytes).ok().map(|appended| raft::encode_append_result(&appended)),
    |bytes| ElectionRequest::decode(bytes).ok().map(|(shard, request)| request.encode(shard)),
    |bytes| raft::decode_vote_response(bytes).ok().map(|response| raft::encode_vote_response(&response)),
    |bytes| raft::decode_transfer_response(bytes).ok().map(|response| raft::encode_transfer_response(&response)),
    |bytes| raft::decode_heartbeats(bytes).ok().map(|all| raft::encode_heartbeats(&all)),
    |bytes| raft::decode_heartbeat_responses(bytes).ok().map(|all| raft::encode_heartbeat_responses(&all)),
    |bytes| raft::decode_time(bytes).ok().map(raft::encode_time),
    |bytes| proposals::decode_proposals(bytes).ok().map(|all| proposals::encode_proposals(&all)),
    |bytes| proposals::decode_proposal_answers(bytes).ok().map(|all| proposals::encode_proposal_answers(&all)),
    |bytes| Forwarded::decode(bytes).ok().map(|request| request.encode()),
    |bytes| ForwardedAnswer::decode(bytes).ok().map(|response| response.encode()),
    |bytes| decode_batch::<Query>(bytes).ok().map(|queries| encode_batch(&queries)),
    |bytes| decode_batch::<Answer>(bytes).ok().map(|answers| encode_batch(&answers)),
    |bytes| catch_up::decode_catch_up_request(bytes).ok().map(|(to, it)| catch_up::encode_catch_up_request(to, &it)),
    |bytes| catch_up::decode_catch_up_response(bytes).ok().map(|it| catch_up::encode_catch_up_response(&it)),
    |bytes| acknowledged::decode_ack_query(bytes).ok().map(|(shard, by)| acknowledged::encode_ack_query(shard, by)),
    |bytes| acknowledged::decode_ack_report(bytes).ok().map(acknowledged::encode_ack_report),
    |bytes| {
        clean_shards::decode_shard_erasure_progress(bytes)
            .ok()
            .map(|clean| clean_shards::encode_shard_erasure_progress(&clean))
    },
    |bytes| acknowledged::decode_replica_report(bytes).ok().map(|report| acknowledged::encode_replica_report(&report)),
    |bytes| peers::decode_peer_list(bytes).ok().map(|list| peers::encode_peer_list(&list)),
    |bytes| peers::decode_node_status(bytes).ok().map(|(list, avoids)| peers::encode_node_status(&list, avoids)),
    |bytes| peers::decode_admission_request(bytes).ok().map(|(who, key)| peers::encode_admission_request(&who, key)),
    |bytes| peers::decode_admission(bytes).ok().map(|admission| peers::encode_admission(&admission)),
    |bytes| hold::decode_effect_pause_request(bytes).map(hold::encode_hold),
    |bytes| decode_join_request(bytes).ok().map(|request| encode_join_request(&request)),
    |bytes| Register::decode(bytes).ok().map(|(register, placement)| register.encode(placement.as_ref())),
    |bytes| decode_message::<SessionRequest>(bytes).ok().map(|requests| encode_message(&requests)),
    |bytes| decode_message::<SessionResponse>(bytes).ok().map(|responses| encode_message(&responses)),
];

/// Returns valid sample messages for the fuzzer, of the kinds that are too long for it to discover by itself.
pub fn fuzz_seed_messages() -> Vec<Bytes> {
    let (shard, vote) = (ShardId(1), RaftVote::new_committed(2, 3));
    let id = |index| raft_log_id_of(LogId { term: Term(2), leader: NodeId(0), index: LogIndex(index) });
    let empty = Append { vote, prev_log_id: Some(id(4)), entries: Vec::new(), leader_commit: Some(id(4)) };
    let entry = RaftEntry { log_id: id(5), payload: RaftPayload::Normal(Payload(Bytes::from_static(b"entry"))) };
    let commands = vec![Command::Probe, Command::OpenDirect { initiator: UserId(1), peer: UserId(2) }];
    let proposal = Forwarded::Proposal { commands, pipeline: Vec::new() }.encode();
    let append = Append { entries: vec![entry], ..empty.clone() };
    vec![
        raft::encode_append(shard, &append),
        encode_message(&[
            (1, SessionRequest::Open { shard, generation: 1 }),
            (1, SessionRequest::Append(shard, append)),
        ]),
        raft::encode_heartbeats(&[Heartbeat { number: 1, shard, generation: 1, append: empty }]),
        ElectionRequest::Vote(VoteRequest::new(RaftVote::new(2, 3), Some(id(4)))).encode(shard),
        proposals::encode_proposals(&[ProposalFrame { shard, number: 1, bytes: proposal.clone() }]),
        proposal,
        ForwardedAnswer { leader: Some(NodeId(3)), applied: LogIndex(5), results: vec![Ok(Outcome::Done)] }.encode(),
        encode_join_request(&JoinRequest { key: 7, address: "127.0.0.1:7402".into(), common: "ab".into() }),
    ]
}
