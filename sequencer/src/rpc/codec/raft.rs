//! Encoding of the Raft messages between a shard's replicas. Integers are little-endian. A "beat" is a heartbeat.
//!
//! ```text
//! a log id      term u64 | index u64 (from 1; all 0: none)
//! a vote        18 bytes, as the journal keeps it (`raft/membership.rs`)
//!
//! append        version u8 | 0 u8 | shard u16 | vote | before: log id | committed: log id | entries, as frames of the journal
//! appended      a byte and what it says: 0 up to: log id | 1 conflict at: log id | 2 higher: vote
//!
//! ask           version u8 | kind u8 | shard u16 | 1, 2 (vote, pre-vote): vote | last: log id | by transfer u8
//!                                                  3 (take the lead): from: vote | to u64 | last: log id
//! answer        1: vote | granted u8 | last: log id
//!               3: 0 | 1 vote changed: expected, is | 2 not synced: expected, is (log ids)
//!
//! beats         version u8 | 0 u8 | count u32 x (number u64 | shard u16 | vote | before: log id | committed: log id)
//!               then, only if any is not 0: count x generation of the target replica u32
//! beats' answer version u8 | 0 u8 | count u32 x (number u64 | taken u8 | appended, if it is 1)
//!
//! time          version u8 | 0 u8 | what the clock shows u64, ms since 1970
//! ```
//!
//! Invariants:
//!
//! - Decoding never panics on any input, and checks each length before allocating.
//! - Each entry carries its CRC, so decoded entries are the ones that were sent.
//! - An append that no leader could have sent is rejected, because Raft would treat it as an internal bug.

use bytes::{Bytes, BytesMut};
use logstore::Entry;
use logstore::id::{LogId, LogIndex, NodeId, ShardId, Term, TimeMs};

use crate::codec::Malformed;
use crate::codec::field::{Fields, Sink};
use crate::raft::log_store::{journal_entry, raft_entry};
use crate::raft::membership::{VOTE_BYTES, decode_vote, encode_vote};
use crate::raft::types::{
    AppendEntriesRequest, RaftLogId, RaftVote, StreamAppendError, StreamAppendResult, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, TypeConfig, VoteRequest, VoteResponse, log_id_from_raft,
    raft_log_id_of,
};

const VERSION: u8 = 1;
const LOG_ID_LEN: usize = 16;
const HEARTBEAT_LEN: usize = 10 + VOTE_BYTES + 2 * LOG_ID_LEN;
const KIND_VOTE: u8 = 1;
const KIND_PRE_VOTE: u8 = 2;
const KIND_TRANSFER_LEADER: u8 = 3;

pub(crate) type Append = AppendEntriesRequest<TypeConfig>;
pub(crate) type AppendResult = StreamAppendResult<TypeConfig>;

/// An election or leadership transfer request from one replica to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ElectionRequest {
    Vote(VoteRequest<TypeConfig>),
    PreVote(VoteRequest<TypeConfig>),
    Transfer(TransferLeaderRequest<TypeConfig>),
}

/// A leader's heartbeat, with a sequence number that matches it to its response.
#[derive(Clone, Debug)]
pub(crate) struct Heartbeat {
    pub(crate) number: u64,
    pub(crate) shard: ShardId,
    /// The generation of the target replica, which rises each time its node joins the cluster.
    pub(crate) generation: u32,
    /// The heartbeat itself: a Raft append request with no entries.
    pub(crate) append: Append,
}

/// The response to one heartbeat.
#[derive(Clone, Debug)]
pub(crate) struct HeartbeatResponse {
    pub(crate) number: u64,
    /// The result of the heartbeat's append request. `None` if the peer has no replica of this shard that accepts
    /// heartbeats.
    pub(crate) appended: Option<AppendResult>,
}

pub(crate) fn encode_append(shard: ShardId, append: &Append) -> Bytes {
    let mut out = BytesMut::new();
    put_append(&mut out, shard, append);
    out.freeze()
}

pub(super) fn put_append(out: &mut BytesMut, shard: ShardId, append: &Append) {
    let entries: Vec<Entry> = append.entries.iter().cloned().map(journal_entry).collect();
    let frames: usize = entries.iter().map(Entry::frame_len).sum();
    out.reserve(4 + VOTE_BYTES + 2 * LOG_ID_LEN + frames);
    out.put(&[VERSION, 0]);
    out.u16(shard.0);
    put_append_header(out, append);
    entries.iter().for_each(|entry| entry.put_frame(shard, out));
}

pub(crate) fn decode_append(mut bytes: Bytes) -> Result<(ShardId, Append), Malformed> {
    let mut fields = Fields::of_version_1(&bytes)?;
    let shard = ShardId(fields.u16()?);
    let mut append = read_append_header(&mut fields)?;
    let at = fields.at();
    let total = bytes.len();
    let _ = bytes.split_to(at);
    let (leads, mut last) = (Term(append.vote.leader_id.term), log_id_or_zero(append.prev_log_id.as_ref()));
    while !bytes.is_empty() {
        let wrong = Malformed { offset: total - bytes.len(), what: "a complete frame of the shard's next entry" };
        let next = Entry::take_frame(shard, &mut bytes).filter(|entry| is_valid_next_entry(entry.id, last, leads));
        let entry = next.ok_or(wrong)?;
        last = entry.id;
        append.entries.push(raft_entry(entry).map_err(|_| wrong)?);
    }
    Ok((shard, append))
}

/// Whether `entry` can follow `last` in the log of the leader of term `leads`: it has the next index, and its term is
/// between `last`'s and the leader's.
fn is_valid_next_entry(entry: LogId, last: LogId, leads: Term) -> bool {
    entry.index.0.checked_sub(1) == Some(last.index.0) && (last.term..=leads).contains(&entry.term)
}

pub(crate) fn encode_append_result(appended: &AppendResult) -> Bytes {
    let mut out = BytesMut::new();
    put_append_result(&mut out, appended);
    out.freeze()
}

pub(crate) fn decode_append_result(bytes: &[u8]) -> Result<AppendResult, Malformed> {
    let mut fields = Fields::new(bytes, 0);
    let appended = read_append_result(&mut fields)?;
    fields.finish().map(|()| appended)
}

impl ElectionRequest {
    pub(crate) fn encode(&self, shard: ShardId) -> Bytes {
        let mut out = BytesMut::new();
        out.put(&[VERSION, self.kind()]);
        out.u16(shard.0);
        match self {
            ElectionRequest::Vote(request) | ElectionRequest::PreVote(request) => {
                put_vote(&mut out, &request.vote);
                put_log_id(&mut out, request.last_log_id.as_ref());
                out.bool(request.leadership_transfer_from.is_some());
            }
            ElectionRequest::Transfer(request) => {
                put_vote(&mut out, request.from_leader());
                out.u64(*request.to_node_id());
                put_log_id(&mut out, request.last_log_id());
            }
        }
        out.freeze()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<(ShardId, ElectionRequest), Malformed> {
        let mut fields = Fields::new(bytes, 0);
        let [VERSION, kind] = fields.array("a version byte and a message kind byte")? else {
            return Err(Malformed { offset: 0, what: "version 1" });
        };
        let shard = ShardId(fields.u16()?);
        let vote = read_vote(&mut fields)?;
        let ask = match kind {
            KIND_VOTE | KIND_PRE_VOTE => {
                let mut request = VoteRequest::new(vote, read_log_id(&mut fields)?);
                // The candidate's vote is a placeholder, which the voter replaces with its leader's.
                request.leadership_transfer_from = fields.bool()?.then_some(vote);
                if kind == KIND_VOTE { ElectionRequest::Vote(request) } else { ElectionRequest::PreVote(request) }
            }
            KIND_TRANSFER_LEADER => {
                let to = fields.u64()?;
                ElectionRequest::Transfer(TransferLeaderRequest::new(vote, to, read_log_id(&mut fields)?))
            }
            _ => return Err(Malformed { offset: 1, what: "a known Raft request" }),
        };
        fields.finish().map(|()| (shard, ask))
    }

    fn kind(&self) -> u8 {
        match self {
            ElectionRequest::Vote(_) => KIND_VOTE,
            ElectionRequest::PreVote(_) => KIND_PRE_VOTE,
            ElectionRequest::Transfer(_) => KIND_TRANSFER_LEADER,
        }
    }
}

pub(crate) fn encode_vote_response(voted: &VoteResponse<TypeConfig>) -> Bytes {
    let mut out = BytesMut::new();
    put_vote(&mut out, &voted.vote);
    out.bool(voted.vote_granted);
    put_log_id(&mut out, voted.last_log_id.as_ref());
    out.freeze()
}

pub(crate) fn decode_vote_response(bytes: &[u8]) -> Result<VoteResponse<TypeConfig>, Malformed> {
    let mut fields = Fields::new(bytes, 0);
    let (vote, granted) = (read_vote(&mut fields)?, fields.bool()?);
    let last = read_log_id(&mut fields)?;
    fields.finish().map(|()| VoteResponse::new(vote, last, granted))
}

pub(crate) fn encode_transfer_response(transferred: &TransferLeaderResponse<TypeConfig>) -> Bytes {
    let mut out = BytesMut::new();
    match transferred {
        Ok(()) => out.u8(0),
        Err(TransferLeaderError::VoteChanged { expected, actual }) => {
            out.u8(1);
            put_vote(&mut out, expected);
            put_vote(&mut out, actual);
        }
        Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
            out.u8(2);
            put_log_id(&mut out, expected.as_ref());
            put_log_id(&mut out, actual.as_ref());
        }
    }
    out.freeze()
}

pub(crate) fn decode_transfer_response(bytes: &[u8]) -> Result<TransferLeaderResponse<TypeConfig>, Malformed> {
    let mut fields = Fields::new(bytes, 0);
    let transferred = match fields.u8()? {
        0 => Ok(()),
        1 => {
            Err(TransferLeaderError::VoteChanged { expected: read_vote(&mut fields)?, actual: read_vote(&mut fields)? })
        }
        2 => Err(TransferLeaderError::LogNotFlushed {
            expected: read_log_id(&mut fields)?,
            actual: read_log_id(&mut fields)?,
        }),
        _ => return Err(Malformed { offset: 0, what: "a leadership transfer result" }),
    };
    fields.finish().map(|()| transferred)
}

pub(crate) fn encode_heartbeats(beats: &[Heartbeat]) -> Bytes {
    let mut out = BytesMut::with_capacity(6 + beats.len() * HEARTBEAT_LEN);
    out.put(&[VERSION, 0]);
    out.list(beats, |out, beat| {
        out.u64(beat.number);
        out.u16(beat.shard.0);
        put_append_header(out, &beat.append);
    });
    if beats.iter().any(|beat| beat.generation != 0) {
        beats.iter().for_each(|beat| out.u32(beat.generation));
    }
    out.freeze()
}

pub(crate) fn decode_heartbeats(bytes: &[u8]) -> Result<Vec<Heartbeat>, Malformed> {
    let mut fields = Fields::of_version_1(bytes)?;
    let mut beats = fields.list(HEARTBEAT_LEN, |fields| {
        let (number, shard) = (fields.u64()?, ShardId(fields.u16()?));
        Ok(Heartbeat { number, shard, generation: 0, append: read_append_header(fields)? })
    })?;
    if !fields.is_at_end() {
        for beat in &mut beats {
            beat.generation = fields.u32()?;
        }
    }
    fields.finish().map(|()| beats)
}

pub(crate) fn encode_heartbeat_responses(answers: &[HeartbeatResponse]) -> Bytes {
    let mut out = BytesMut::new();
    out.put(&[VERSION, 0]);
    out.list(answers, |out, answer| {
        out.u64(answer.number);
        out.option(answer.appended.as_ref(), put_append_result);
    });
    out.freeze()
}

pub(crate) fn decode_heartbeat_responses(bytes: &[u8]) -> Result<Vec<HeartbeatResponse>, Malformed> {
    let mut fields = Fields::of_version_1(bytes)?;
    let answers = fields.list(9, |fields| {
        Ok(HeartbeatResponse { number: fields.u64()?, appended: fields.option(read_append_result)? })
    })?;
    fields.finish().map(|()| answers)
}

pub(crate) fn encode_time(shown: TimeMs) -> Bytes {
    let mut out = BytesMut::with_capacity(10);
    out.put(&[VERSION, 0]);
    out.u64(shown.0);
    out.freeze()
}

pub(crate) fn decode_time(bytes: &[u8]) -> Result<TimeMs, Malformed> {
    let mut fields = Fields::of_version_1(bytes)?;
    let shown = TimeMs(fields.u64()?);
    fields.finish().map(|()| shown)
}

/// Writes an append request without its entries.
fn put_append_header(out: &mut BytesMut, append: &Append) {
    put_vote(out, &append.vote);
    put_log_id(out, append.prev_log_id.as_ref());
    put_log_id(out, append.leader_commit.as_ref());
}

/// Reads an append request without its entries, and checks that it can come from a leader. The sender must have been
/// elected, because a candidate never appends. The previous entry's term must not exceed the sender's term.
fn read_append_header(fields: &mut Fields<'_>) -> Result<Append, Malformed> {
    let vote = read_vote(fields)?;
    let prev_log_id = read_log_id(fields)?;
    if !vote.committed || log_id_or_zero(prev_log_id.as_ref()).term.0 > vote.leader_id.term {
        return fields.expected(
            "an append from an elected leader (a committed vote), with a log id no newer than that leader's term",
        );
    }
    Ok(Append { vote, prev_log_id, entries: Vec::new(), leader_commit: read_log_id(fields)? })
}

pub(super) fn put_append_result(out: &mut BytesMut, appended: &AppendResult) {
    match appended {
        Ok(upto) => {
            out.u8(0);
            put_log_id(out, upto.as_ref());
        }
        Err(StreamAppendError::Conflict(at)) => {
            out.u8(1);
            put_log_id(out, Some(at));
        }
        Err(StreamAppendError::HigherVote(vote)) => {
            out.u8(2);
            put_vote(out, vote);
        }
    }
}

pub(super) fn read_append_result(fields: &mut Fields<'_>) -> Result<AppendResult, Malformed> {
    match fields.u8()? {
        0 => Ok(Ok(read_log_id(fields)?)),
        1 => match read_log_id(fields)? {
            Some(at) => Ok(Err(StreamAppendError::Conflict(at))),
            None => fields.expected("the conflicting log id in a rejected append's response"),
        },
        2 => Ok(Err(StreamAppendError::HigherVote(read_vote(fields)?))),
        _ => fields.expected("a known result of a Raft append request"),
    }
}

/// Converts an openraft log id to a `LogId`. `None` becomes a log id whose fields are all zero.
fn log_id_or_zero(id: Option<&RaftLogId>) -> LogId {
    id.map(log_id_from_raft).unwrap_or_default()
}

fn put_log_id(out: &mut BytesMut, id: Option<&RaftLogId>) {
    let id = log_id_or_zero(id);
    out.u64(id.term.0);
    out.u64(id.index.0);
}

fn read_log_id(fields: &mut Fields<'_>) -> Result<Option<RaftLogId>, Malformed> {
    match (fields.u64()?, fields.u64()?) {
        (0, 0) => Ok(None),
        (_, 0) => fields.expected("a nonzero entry index in the log id"),
        (term, index) => {
            Ok(Some(raft_log_id_of(LogId { term: Term(term), leader: NodeId(0), index: LogIndex(index) })))
        }
    }
}

pub(super) fn put_vote(out: &mut BytesMut, vote: &RaftVote) {
    out.put(&encode_vote(vote));
}

pub(super) fn read_vote(fields: &mut Fields<'_>) -> Result<RaftVote, Malformed> {
    let at = fields.at();
    let bytes = fields.take(VOTE_BYTES, "a vote")?;
    decode_vote(bytes).ok_or(Malformed { offset: at, what: "a vote" })
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::option;
    use proptest::prelude::*;

    use super::*;
    use crate::raft::types::{Payload, RaftEntry, RaftPayload};

    fn vote() -> impl Strategy<Value = RaftVote> {
        any::<(u64, u64, bool)>().prop_map(|(term, node, committed)| {
            if committed { RaftVote::new_committed(term, node) } else { RaftVote::new(term, node) }
        })
    }

    fn log_id() -> impl Strategy<Value = RaftLogId> {
        (any::<u64>(), 1..u64::MAX - 4).prop_map(|(term, index)| {
            raft_log_id_of(LogId { term: Term(term), leader: NodeId(0), index: LogIndex(index) })
        })
    }

    /// Generates an append request without entries that a leader could have sent.
    fn any_empty_append() -> impl Strategy<Value = Append> {
        let all = (any::<(u64, u64)>(), option::of(log_id()), option::of(log_id()));
        all.prop_map(|((term, node), prev_log_id, leader_commit)| {
            let term = term.max(log_id_or_zero(prev_log_id.as_ref()).term.0);
            let vote = RaftVote::new_committed(term, node);
            Append { vote, prev_log_id, entries: Vec::new(), leader_commit }
        })
    }

    fn append() -> impl Strategy<Value = Append> {
        let payload = prop_oneof![
            Just(RaftPayload::Blank),
            vec(any::<u8>(), 0..60).prop_map(|bytes| RaftPayload::Normal(Payload(bytes.into()))),
        ];
        (any_empty_append(), vec((any::<bool>(), payload), 0..4)).prop_map(|(position, payloads)| {
            let mut last = log_id_or_zero(position.prev_log_id.as_ref());
            let entries = payloads.into_iter().map(|(is_of_this_term, payload)| {
                let term = if is_of_this_term { Term(position.vote.leader_id.term) } else { last.term };
                last = LogId { term, index: last.index.next(), ..last };
                RaftEntry { log_id: raft_log_id_of(last), payload }
            });
            Append { entries: entries.collect(), ..position }
        })
    }

    fn any_append_result() -> impl Strategy<Value = AppendResult> {
        prop_oneof![
            option::of(log_id()).prop_map(Ok),
            log_id().prop_map(|at| Err(StreamAppendError::Conflict(at))),
            vote().prop_map(|vote| Err(StreamAppendError::HigherVote(vote))),
        ]
    }

    fn election_request() -> impl Strategy<Value = ElectionRequest> {
        (vote(), option::of(log_id()), any::<bool>(), any::<u64>(), 0..3).prop_map(|(vote, last, by, to, kind)| {
            let request = VoteRequest { leadership_transfer_from: by.then_some(vote), ..VoteRequest::new(vote, last) };
            match kind {
                0 => ElectionRequest::Vote(request),
                1 => ElectionRequest::PreVote(request),
                _ => ElectionRequest::Transfer(TransferLeaderRequest::new(vote, to, last)),
            }
        })
    }

    fn any_transfer_response() -> impl Strategy<Value = TransferLeaderResponse<TypeConfig>> {
        prop_oneof![
            Just(Ok(())),
            (vote(), vote()).prop_map(|(expected, actual)| Err(TransferLeaderError::VoteChanged { expected, actual })),
            (option::of(log_id()), option::of(log_id()))
                .prop_map(|(expected, actual)| Err(TransferLeaderError::LogNotFlushed { expected, actual })),
        ]
    }

    /// Runs every decoder on the bytes.
    fn run_all_decoders(bytes: &Bytes) {
        let _ = (
            decode_append(bytes.clone()),
            decode_append_result(bytes),
            ElectionRequest::decode(bytes),
            decode_vote_response(bytes),
        );
        let _ = (
            decode_transfer_response(bytes),
            decode_heartbeats(bytes),
            decode_heartbeat_responses(bytes),
            decode_time(bytes),
        );
    }

    proptest! {
        #[test]
        fn appends_round_trip(append in append(), shard in any::<u16>(), bit in any::<prop::sample::Index>()) {
            let bytes = encode_append(ShardId(shard), &append);
            let (of, arrived) = decode_append(bytes.clone()).unwrap();
            prop_assert_eq!((of, &arrived.entries), (ShardId(shard), &append.entries));
            prop_assert_eq!(encode_append(of, &arrived), bytes.clone());
            run_all_decoders(&bytes.slice(..bit.index(bytes.len())));
            let frames = bytes.len() - (4 + VOTE_BYTES + 2 * LOG_ID_LEN);
            if frames > 0 {
                let mut wrong = bytes.to_vec();
                let bit = bit.index(frames * 8) + (bytes.len() - frames) * 8;
                wrong[bit / 8] ^= 1 << (bit % 8);
                prop_assert!(decode_append(wrong.into()).is_err(), "an entry corrupted in transit was accepted");
            }
        }

        #[test]
        fn an_append_that_no_leader_could_send_is_refused(append in append(), at in any::<prop::sample::Index>()) {
            let refuses = |append: &Append| decode_append(encode_append(ShardId(1), append)).is_err();
            prop_assert!(!refuses(&append));
            let (term, node) = (append.vote.leader_id.term, append.vote.leader_id.voted_for);
            prop_assert!(refuses(&Append { vote: RaftVote::new(term, node), ..append.clone() }), "a candidate's");
            let last = append.entries.last().map(|entry| entry.log_id).or(append.prev_log_id);
            if let Some(earlier) = log_id_or_zero(last.as_ref()).term.0.checked_sub(1) {
                prop_assert!(refuses(&Append { vote: RaftVote::new_committed(earlier, node), ..append.clone() }), "of a later term");
            }
            if !append.entries.is_empty() {
                let at = at.index(append.entries.len());
                let (mut twice, mut gap) = (append.clone(), append);
                twice.entries.insert(at, twice.entries[at].clone());
                prop_assert!(refuses(&twice), "an entry twice");
                gap.entries.remove(at);
                prop_assert!(refuses(&gap) || at == gap.entries.len(), "an entry is missing");
            }
        }

        #[test]
        fn responses_round_trip(appended in any_append_result(), transferred in any_transfer_response(), vote in vote(), granted in any::<bool>(), last in option::of(log_id()), ms in any::<u64>()) {
            prop_assert_eq!(decode_time(&encode_time(TimeMs(ms))), Ok(TimeMs(ms)));
            prop_assert_eq!(format!("{:?}", decode_append_result(&encode_append_result(&appended))), format!("{:?}", Ok::<_, Malformed>(appended)));
            prop_assert_eq!(format!("{:?}", decode_transfer_response(&encode_transfer_response(&transferred))), format!("{:?}", Ok::<_, Malformed>(transferred)));
            let voted = VoteResponse::new(vote, last, granted);
            prop_assert_eq!(decode_vote_response(&encode_vote_response(&voted)), Ok(voted));
        }

        #[test]
        fn election_requests_round_trip(ask in election_request(), shard in any::<u16>()) {
            prop_assert_eq!(ElectionRequest::decode(&ask.encode(ShardId(shard))), Ok((ShardId(shard), ask)));
        }

        #[test]
        fn heartbeats_and_responses_round_trip(of in vec((any::<(u64, u16)>(), any_empty_append(), option::of(any_append_result())), 0..5)) {
            let beats: Vec<_> = of.iter().map(|((number, shard), append, _)| Heartbeat { number: *number, shard: ShardId(*shard), generation: u32::from(*shard % 3), append: append.clone() }).collect();
            prop_assert_eq!(format!("{:?}", decode_heartbeats(&encode_heartbeats(&beats))), format!("{:?}", Ok::<_, Malformed>(beats)));
            let answers: Vec<_> = of.into_iter().map(|((number, _), _, appended)| HeartbeatResponse { number, appended }).collect();
            prop_assert_eq!(format!("{:?}", decode_heartbeat_responses(&encode_heartbeat_responses(&answers))), format!("{:?}", Ok::<_, Malformed>(answers)));
        }

        #[test]
        fn garbage_never_panics(bytes in vec(any::<u8>(), 0..200)) {
            run_all_decoders(&bytes.clone().into());
            // Decode the same random bytes again, this time preceded by a valid header.
            run_all_decoders(&[&[VERSION, 0, 0, 0][..], &bytes].concat().into());
        }
    }
}
