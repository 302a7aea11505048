//! Encoding of the requests that replicas forward to a shard's leader, and of its responses.
//!
//! ```text
//! request:      0        1        2                4
//!               +--------+--------+----------------+------------------------------------------------
//!               | version| kind   | reserved 0     | 1: slots u32, 20 bytes each; an entry's payload
//!               |        |        |                | 2: connection u64 | 3: nothing
//!               +--------+--------+----------------+------------------------------------------------
//! slot:         connection u64 | epoch u32 | n u64
//!
//! response:     0        1                 4              12             20
//!               +--------+-----------------+--------------+--------------+---------------------------
//!               | version| reserved 0      | leader u64   | applied u64  | results u32, a byte and
//!               |        |                 | 0: unknown   |              | fields each
//!               +--------+-----------------+--------------+--------------+---------------------------
//! ```
//!
//! Invariants: decoding never panics on any input, checks each length before allocating, and accepts only what the
//! encoder could have written. The payload's time is 0, because the leader timestamps the entry.

use bytes::{Bytes, BytesMut};
use logstore::id::{ConnectionId, LogIndex, NodeId, SeqId, ServerMsgId, TimeMs, UserId};

use crate::codec::Malformed;
use crate::codec::field::{Fields, Sink, put_users, read_users};
use crate::command::Batch;
use crate::command::BatchBuilder;
use crate::{Command, Outcome, PipelineSlot, ProposalError, ProposalResult, Refusal, Stored};

const VERSION: u8 = 1;
const KIND_PROPOSAL: u8 = 1;
const KIND_CONNECTION_CLOSED: u8 = 2;
const KIND_READ_INDEX: u8 = 3;
const PIPELINE_POSITION_LEN: usize = 20;
/// Written in place of the outcome byte if the command was refused before it was appended to the log.
const OUTCOME_REFUSED: u8 = 255;

/// A request forwarded to the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Forwarded {
    /// Commands to propose. `pipeline` holds each command's position in its connection's ordered sequence of sends, or
    /// is empty if the commands have no such position.
    Proposal { commands: Vec<Command>, pipeline: Vec<PipelineSlot> },
    /// A client connection has closed, so the leader can drop the state that keeps that connection's sends in order.
    Closed(ConnectionId),
    /// Requests a read index, which covers everything acknowledged so far. A replica that has applied up to it can
    /// serve a linearizable read.
    Read,
}

/// The response to a forwarded request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ForwardedAnswer {
    /// The leader, as far as the responder knows.
    pub(crate) leader: Option<NodeId>,
    /// The index of the last log entry that the responding node has applied. The results do not depend on any later
    /// entry.
    pub(crate) applied: LogIndex,
    /// The result of each forwarded command.
    pub(crate) results: ProposalResult,
}

impl Forwarded {
    /// Encodes the message.
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        match self {
            Forwarded::Proposal { commands, pipeline } => {
                out.put(&[VERSION, KIND_PROPOSAL, 0, 0]);
                out.list(pipeline, |out, slot| {
                    out.u64(slot.connection.0);
                    out.u32(slot.epoch);
                    out.u64(slot.n);
                });
                let mut batch = BatchBuilder::new();
                for command in commands {
                    batch.add(command);
                }
                out.put(&batch.finish(TimeMs(0)));
            }
            Forwarded::Closed(connection) => {
                out.put(&[VERSION, KIND_CONNECTION_CLOSED, 0, 0]);
                out.u64(connection.0);
            }
            Forwarded::Read => out.put(&[VERSION, KIND_READ_INDEX, 0, 0]),
        }
        out.freeze()
    }

    /// Decodes a request. Message bodies are slices of `bytes`.
    pub(crate) fn decode(bytes: &Bytes) -> Result<Forwarded, Malformed> {
        let mut fields = Fields::new(bytes, 0);
        match fields.array("a version byte and a message kind byte")? {
            [VERSION, KIND_PROPOSAL, 0, 0] => {
                let pipeline = fields.list(PIPELINE_POSITION_LEN, |fields| {
                    let connection = ConnectionId(fields.u64()?);
                    Ok(PipelineSlot { connection, epoch: fields.u32()?, n: fields.u64()? })
                })?;
                let at = fields.at();
                let commands = Batch::decode(&bytes.slice(at..))?;
                let has_time = commands.time != TimeMs(0) || crate::command::batch::idle_ms_of(&bytes[at..]).is_some();
                if has_time || (!pipeline.is_empty() && pipeline.len() != commands.commands.len()) {
                    return Err(Malformed {
                        offset: at,
                        what: "a forwarded proposal with no timestamp, and with a send-order position for every \
                             command or for none",
                    });
                }
                Ok(Forwarded::Proposal { commands: commands.commands, pipeline })
            }
            [VERSION, KIND_CONNECTION_CLOSED, 0, 0] => {
                let connection = ConnectionId(fields.u64()?);
                fields.finish()?;
                Ok(Forwarded::Closed(connection))
            }
            [VERSION, KIND_READ_INDEX, 0, 0] => fields.finish().map(|()| Forwarded::Read),
            _ => Err(Malformed {
                offset: 0,
                what: "a forwarded request of version 1: a proposal, a connection-closed notice or a read index request",
            }),
        }
    }
}

impl ForwardedAnswer {
    /// Encodes the message.
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put(&[VERSION, 0, 0, 0]);
        out.u64(self.leader.map_or(0, |leader| leader.0));
        out.u64(self.applied.0);
        out.list(&self.results, |out, result| match result {
            Ok(outcome) => put_outcome(out, outcome),
            Err(capacity) => out.put(&[OUTCOME_REFUSED, proposal_error_code(*capacity)]),
        });
        out.freeze()
    }

    /// Decodes a response.
    pub(crate) fn decode(bytes: &[u8]) -> Result<ForwardedAnswer, Malformed> {
        let mut fields = Fields::new(bytes, 0);
        let [VERSION, 0, 0, 0] = fields.array("a version")? else {
            return Err(Malformed { offset: 0, what: "version 1" });
        };
        let leader = Some(NodeId(fields.u64()?)).filter(|leader| leader.0 != 0);
        let applied = LogIndex(fields.u64()?);
        let results = fields.list(1, read_result)?;
        fields.finish()?;
        Ok(ForwardedAnswer { leader, applied, results })
    }
}

fn put_outcome(out: &mut BytesMut, outcome: &Outcome) {
    match outcome {
        Outcome::Done => out.u8(0),
        Outcome::Sent(Stored { seq, server_msg_id, time, duplicate }) => {
            out.u8(1);
            out.u64(seq.0);
            out.u64(server_msg_id.0);
            out.u64(time.0);
            out.bool(*duplicate);
        }
        Outcome::Claimed { user, confirmed } => {
            out.u8(2);
            out.u64(user.0);
            out.bool(*confirmed);
        }
        Outcome::Session => out.u8(3),
        Outcome::Group { seq, added, removed } => {
            out.u8(4);
            out.u64(seq.0);
            put_users(out, added);
            put_users(out, removed);
        }
        Outcome::Effects { last } => {
            out.u8(5);
            out.u64(*last);
        }
        Outcome::Refused(refusal) => {
            out.put(&[6, refusal.wire_code()]);
            if let Some(field) = refusal.wire_field() {
                out.u32(field);
            }
        }
    }
}

fn read_result(fields: &mut Fields<'_>) -> Result<Result<Outcome, ProposalError>, Malformed> {
    let outcome = match fields.u8()? {
        0 => Outcome::Done,
        1 => Outcome::Sent(Stored {
            seq: SeqId(fields.u64()?),
            server_msg_id: ServerMsgId(fields.u64()?),
            time: TimeMs(fields.u64()?),
            duplicate: fields.bool()?,
        }),
        2 => Outcome::Claimed { user: UserId(fields.u64()?), confirmed: fields.bool()? },
        3 => Outcome::Session,
        4 => Outcome::Group { seq: SeqId(fields.u64()?), added: read_users(fields)?, removed: read_users(fields)? },
        5 => Outcome::Effects { last: fields.u64()? },
        6 => Outcome::Refused(read_refusal(fields)?),
        OUTCOME_REFUSED => {
            return Ok(Err(read_enum_by_index_byte(fields, &PROPOSAL_ERRORS, "a known proposal error")?));
        }
        _ => return fields.expected("a known command outcome"),
    };
    Ok(Ok(outcome))
}

fn read_refusal(fields: &mut Fields<'_>) -> Result<Refusal, Malformed> {
    let code = fields.u8()?;
    match Refusal::from_wire(code, || fields.u32())? {
        Some(refusal) => Ok(refusal),
        None => fields.expected("a refusal"),
    }
}

fn read_enum_by_index_byte<T: Copy>(fields: &mut Fields<'_>, all: &[T], what: &'static str) -> Result<T, Malformed> {
    match all.get(usize::from(fields.u8()?)) {
        Some(found) => Ok(*found),
        None => fields.expected(what),
    }
}

/// Proposal errors, indexed by wire code.
const PROPOSAL_ERRORS: [ProposalError; 7] = [
    ProposalError::QueueFull,
    ProposalError::NoSpace,
    ProposalError::PredecessorFailed,
    ProposalError::NotLeading,
    ProposalError::ReadOnly,
    ProposalError::Damaged,
    ProposalError::Retired,
];

fn proposal_error_code(capacity: ProposalError) -> u8 {
    match capacity {
        ProposalError::QueueFull => 0,
        // The other node would report a full disk. It should rather retry, because this one is giving up its leaderships.
        ProposalError::NoSpace if logstore::DescriptorShortage::exists() => {
            proposal_error_code(ProposalError::NotLeading)
        }
        ProposalError::NoSpace => 1,
        ProposalError::PredecessorFailed => 2,
        ProposalError::NotLeading => 3,
        ProposalError::ReadOnly => 4,
        ProposalError::Damaged => 5,
        ProposalError::Retired => 6,
    }
}

#[cfg(test)]
mod tests {
    use logstore::RecordKind;
    use logstore::id::{ClientMsgId, ConversationId};
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::Send;

    fn any_outcome() -> impl Strategy<Value = Outcome> {
        let users = || vec(any::<u64>().prop_map(UserId), 0..5);
        prop_oneof![
            Just(Outcome::Done),
            Just(Outcome::Session),
            any::<(u64, u64, u64, bool)>().prop_map(|(seq, id, time, duplicate)| {
                let (seq, server_msg_id, time) = (SeqId(seq), ServerMsgId(id), TimeMs(time));
                Outcome::Sent(Stored { seq, server_msg_id, time, duplicate })
            }),
            any::<(u64, bool)>().prop_map(|(user, confirmed)| Outcome::Claimed { user: UserId(user), confirmed }),
            (any::<u64>(), users(), users()).prop_map(|(seq, added, removed)| Outcome::Group {
                seq: SeqId(seq),
                added,
                removed
            }),
            any::<u64>().prop_map(|last| Outcome::Effects { last }),
            (0..Refusal::ALL.len()).prop_map(|place| Outcome::Refused(Refusal::ALL[place])),
            any::<u32>().prop_map(|wait_ms| Outcome::Refused(Refusal::TooSoon { wait_ms })),
        ]
    }

    fn any_command() -> impl Strategy<Value = Command> {
        let send = any::<(u128, u64, u64, u128, u8, u64)>();
        prop_oneof![
            Just(Command::Probe),
            any::<[u64; 2]>().prop_map(|[a, b]| Command::OpenDirect { initiator: UserId(a), peer: UserId(b) }),
            (send, vec(any::<u8>(), 0..40)).prop_map(|((to, sender, origin, id, kind, hash), body)| {
                Command::Send(Send {
                    conversation: ConversationId(to),
                    sender: UserId(sender),
                    origin: ConnectionId(origin),
                    client_msg_id: ClientMsgId(id),
                    kind: RecordKind(kind),
                    body_hash: logstore::id::BodyHash(hash),
                    checked_upto: 0,
                    body: body.into(),
                })
            }),
        ]
    }

    fn any_forwarded_request() -> impl Strategy<Value = Forwarded> {
        let slot = any::<(u64, u32, u64)>().prop_map(|(connection, epoch, n)| PipelineSlot {
            connection: ConnectionId(connection),
            epoch,
            n,
        });
        let proposal = (vec((any_command(), slot), 0..8), any::<bool>()).prop_map(|(both, is_pipelined)| {
            let (commands, pipeline): (_, Vec<_>) = both.into_iter().unzip();
            Forwarded::Proposal { commands, pipeline: if is_pipelined { pipeline } else { Vec::new() } }
        });
        prop_oneof![proposal, any::<u64>().prop_map(|id| Forwarded::Closed(ConnectionId(id))), Just(Forwarded::Read)]
    }

    fn any_forwarded_response() -> impl Strategy<Value = ForwardedAnswer> {
        let refused = (0..PROPOSAL_ERRORS.len()).prop_map(|code| Err(PROPOSAL_ERRORS[code]));
        let result = prop_oneof![any_outcome().prop_map(Ok), refused];
        (any::<[u64; 2]>(), vec(result, 0..8)).prop_map(|([leader, applied], results)| ForwardedAnswer {
            leader: (leader != 0).then_some(NodeId(leader)),
            applied: LogIndex(applied),
            results,
        })
    }

    proptest! {
        #[test]
        fn forwarded_requests_round_trip(forwarded in any_forwarded_request()) {
            prop_assert_eq!(Forwarded::decode(&forwarded.encode()), Ok(forwarded));
        }

        #[test]
        fn forwarded_responses_round_trip(answer in any_forwarded_response()) {
            prop_assert_eq!(ForwardedAnswer::decode(&answer.encode()), Ok(answer));
        }

        #[test]
        fn truncated_or_extended_messages_are_refused(forwarded in any_forwarded_request(), answer in any_forwarded_response(), cut in any::<prop::sample::Index>()) {
            let bytes = forwarded.encode();
            prop_assert!(Forwarded::decode(&bytes.slice(..cut.index(bytes.len()))).is_err());
            let longer = [&bytes[..], &[0]].concat();
            prop_assert!(Forwarded::decode(&longer.into()).is_err());
            let bytes = answer.encode();
            prop_assert!(ForwardedAnswer::decode(&bytes[..cut.index(bytes.len())]).is_err());
            prop_assert!(ForwardedAnswer::decode(&[&bytes[..], &[0]].concat()).is_err());
        }

        #[test]
        fn arbitrary_bytes_are_rejected_or_canonical(mut bytes in vec(any::<u8>(), 0..80), kind in 1u8..4) {
            let at = bytes.len().min(4);
            bytes[..at].copy_from_slice(&[VERSION, kind, 0, 0][..at]);
            if let Ok(decoded) = Forwarded::decode(&bytes.clone().into()) {
                prop_assert_eq!(decoded.encode(), bytes.clone());
            }
            if let Ok(decoded) = ForwardedAnswer::decode(&bytes) {
                prop_assert_eq!(decoded.encode(), bytes);
            }
        }
    }

    #[test]
    fn a_refusal_is_sent_as_its_number_and_its_field() {
        let slow = Refusal::TooSoon { wait_ms: 0x0102 };
        for (refusal, bytes) in [(Refusal::Banned, &[6, 30][..]), (slow, &[6, 27, 2, 1, 0, 0])] {
            let mut out = BytesMut::new();
            put_outcome(&mut out, &Outcome::Refused(refusal));
            assert_eq!(out, bytes);
        }
    }

    #[test]
    fn every_code_has_exactly_one_reason() {
        assert!(Refusal::ALL.is_sorted_by(|one, next| one.wire_code() < next.wire_code()));
        assert!(PROPOSAL_ERRORS.iter().enumerate().all(|(code, why)| usize::from(proposal_error_code(*why)) == code));
    }
}
