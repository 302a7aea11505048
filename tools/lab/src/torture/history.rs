//! The history of a run: everything that its clients did and observed, as one list of events. docs/torture.md describes
//! the output format.
//!
//! Invariants: events are in recording order, and their times never decrease. An `invoke` event is recorded before the
//! request is sent, and every other event after the response arrives. So if the times say that one operation ended
//! before another began, it really did.
//!
//! Each event takes [`EVENT_BYTES`] of memory, and a run holds at most [`EVENTS_MAX`].

use std::io::Write;

use logstore::id::{ClientMsgId, ConversationId, SeqId, ShardId, UserId};
use sequencer::ShardTable;
use serde::Serialize;

use super::fault::FaultKind;

/// Maximum events per run, about 2 GiB. A run that exceeds this fails with an error.
pub const EVENTS_MAX: usize = 24_000_000;
/// Memory used by one event, in bytes. A membership change needs extra memory for its list of users.
pub const EVENT_BYTES: usize = 96;

const _: () = assert!(std::mem::size_of::<Event>() <= EVENT_BYTES);

/// A node number: 1, 2, 3, ..., or 0 for all nodes. Standalone gateways are numbered after the nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct Replica(pub u16);

impl Replica {
    /// A special value that stands for all nodes, used as the target of a fault that affects all of them.
    pub const ALL: Replica = Replica(0);

    /// Returns a name for display: "all nodes", or "node" followed by the node's number.
    pub fn name(self) -> String {
        if self == Replica::ALL { "all nodes".to_owned() } else { format!("node {}", self.0) }
    }
}

/// One thing that a client did or observed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Time since the run began.
    pub t_ns: u64,
    /// The client's user.
    pub user: UserId,
    /// The conversation.
    pub conversation: ConversationId,
    /// Id of the message or membership change; 0 for a read.
    pub client_msg_id: ClientMsgId,
    /// The record's seq_id, or 0 if unknown. For a read, the latest seq_id that the server returned.
    pub seq_id: SeqId,
    /// The kind of event.
    pub op: Op,
}

/// The kind of an event in a run's recorded history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// A message or membership change is about to be sent for the first time. Messages of one user, conversation and
    /// pipeline (an ordered stream of sends) must be stored in the order of these events. Pipeline 0 has no order
    /// guarantee.
    Invoke {
        /// Identifies the pipeline (a stream of sends that must stay in order) among those of the user. 0 if the send
        /// belongs to none.
        pipeline: u32,
    },
    /// The message was acknowledged as durable.
    Ack,
    /// The message was refused: it is not in the log and never will be.
    Refuse,
    /// The client restarted before learning the message's outcome, and the message is never retried.
    Gone,
    /// A record arrived in a `deliver` frame.
    Push {
        /// The id of the connection, unique within the run.
        connection: u64,
        /// The node or gateway that sent the frame.
        replica: Replica,
    },
    /// The client library delivered a record.
    Deliver(RecordChange),
    /// A replica returned a record when a member read the conversation back at the end of the run, after all faults
    /// were healed.
    Final(Replica, RecordChange),
    /// A read in which a replica returned the latest seq_id that this user can see in the conversation.
    Read {
        /// When the request was sent.
        since_ns: u64,
        /// The replica that answered.
        replica: Replica,
    },
    /// A replica returned a member's final unread count. The event's seq_id is the newest record counted.
    Unread {
        /// The replica that answered.
        replica: Replica,
        /// The last seq_id that the user has read. Only later messages count as unread.
        above: SeqId,
        /// The number of unread messages.
        messages: u64,
    },
}

/// The change of group membership that a record describes, if any.
pub type RecordChange = Option<Box<MembershipChange>>;

/// A membership change: the users whom one record adds to or removes from a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MembershipChange {
    /// The users who joined. They are members from this record on.
    pub joined: Vec<UserId>,
    /// The users who left the group. The record of this change is the last one that they may see.
    pub left: Vec<UserId>,
}

/// An injected fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The kind of fault.
    pub kind: FaultKind,
    /// The process that the fault targets.
    pub replica: Replica,
    /// When the fault took effect.
    pub from_ns: u64,
    /// When the node had recovered, or `None` if it never did.
    pub healed_ns: Option<u64>,
    /// The shards that the targeted node led when the fault began.
    pub shards: Vec<u16>,
}

/// The complete record of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The events, in recording order.
    pub events: Vec<Event>,
    /// The faults, in order of their start.
    pub faults: Vec<Fault>,
    /// Number of shards at the start. Conversations are spread evenly over them by hash bucket.
    pub shards: u16,
    /// Number of splits that the run plans. Split `k` is that of shard `k`.
    pub splits: u16,
    /// When the test started its clients, in nanoseconds. Earlier events belong to the set-up.
    pub begin_ns: u64,
    /// When the test stopped generating load, in nanoseconds.
    pub end_ns: u64,
}

impl History {
    /// The shard of a conversation, after all planned splits.
    pub fn shard_of(&self, conversation: ConversationId) -> u16 {
        self.shards_of(conversation)[0]
    }

    /// Every shard that holds a conversation at some time in the run, the last one first.
    pub fn shards_of(&self, conversation: ConversationId) -> Vec<u16> {
        let parents: Vec<ShardId> = (0..self.splits).map(ShardId).collect();
        let table = ShardTable::from_splits(self.shards.max(1), &parents).expect("the oldest shard can be split");
        let last = table.owner(conversation.bucket());
        std::iter::successors(Some(last), |shard| table.parent(*shard)).map(|shard| shard.0).collect()
    }

    /// Writes the history as JSON lines: events in order, then faults.
    pub fn write(&self, mut out: impl Write) -> std::io::Result<()> {
        for event in &self.events {
            serde_json::to_writer(&mut out, &SerializableEvent(event))?;
            out.write_all(b"\n")?;
        }
        for fault in &self.faults {
            serde_json::to_writer(&mut out, &FaultLine::of(fault))?;
            out.write_all(b"\n")?;
        }
        out.flush()
    }
}

/// The JSON form of an event.
#[derive(Serialize)]
struct EventLine<'a> {
    t_ns: u64,
    op: &'static str,
    user: u64,
    conversation: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    client_msg_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    seq_id: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replica: Option<Replica>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pipeline: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    connection: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    since_ns: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    above: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    messages: Option<u64>,
    #[serde(skip_serializing_if = "<[u64]>::is_empty")]
    joined: &'a [u64],
    #[serde(skip_serializing_if = "<[u64]>::is_empty")]
    left: &'a [u64],
}

/// Wraps an event to serialize it as a [`EventLine`].
struct SerializableEvent<'a>(&'a Event);

impl Serialize for SerializableEvent<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let event = self.0;
        let (op, replica, pipeline, since_ns, told) = match &event.op {
            Op::Invoke { pipeline } => ("invoke", None, Some(*pipeline), None, None),
            Op::Ack => ("ack", None, None, None, None),
            Op::Refuse => ("refuse", None, None, None, None),
            Op::Gone => ("gone", None, None, None, None),
            Op::Push { replica, .. } => ("push", Some(*replica), None, None, None),
            Op::Deliver(told) => ("deliver", None, None, None, told.as_deref()),
            Op::Final(replica, told) => ("final", Some(*replica), None, None, told.as_deref()),
            Op::Read { since_ns, replica } => ("read", Some(*replica), None, Some(*since_ns), None),
            Op::Unread { replica, .. } => ("unread", Some(*replica), None, None, None),
        };
        let unread = match event.op {
            Op::Unread { above, messages, .. } => Some((above.0, messages)),
            _ => None,
        };
        let connection = match event.op {
            Op::Push { connection, .. } => Some(connection),
            _ => None,
        };
        let id = event.client_msg_id.0;
        let numbers = |users: &[UserId]| users.iter().map(|user| user.0).collect::<Vec<_>>();
        let (joined, left) = told.map_or_else(Default::default, |told| (numbers(&told.joined), numbers(&told.left)));
        EventLine {
            t_ns: event.t_ns,
            op,
            user: event.user.0,
            conversation: event.conversation.to_string(),
            client_msg_id: (id != 0).then(|| uuid::Uuid::from_u128(id).to_string()),
            seq_id: (event.seq_id.0 != 0).then_some(event.seq_id.0),
            replica,
            pipeline,
            connection,
            since_ns,
            above: unread.map(|(above, _)| above),
            messages: unread.map(|(_, messages)| messages),
            joined: &joined,
            left: &left,
        }
        .serialize(serializer)
    }
}

/// The JSON form of a fault.
#[derive(Serialize)]
struct FaultLine<'a> {
    t_ns: u64,
    op: &'static str,
    fault: &'static str,
    replica: Replica,
    healed_ns: Option<u64>,
    shards: &'a [u16],
}

impl FaultLine<'_> {
    fn of(fault: &Fault) -> FaultLine<'_> {
        let Fault { kind, replica, from_ns, healed_ns, shards } = fault;
        let (replica, healed_ns) = (*replica, *healed_ns);
        FaultLine { t_ns: *from_ns, op: "fault", fault: kind.name(), replica, healed_ns, shards }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_line_omits_unknown_fields() {
        let of = |op, seq| Event {
            t_ns: 7,
            user: UserId(3),
            conversation: ConversationId::group(5),
            client_msg_id: ClientMsgId(1),
            seq_id: SeqId(seq),
            op,
        };
        let change = MembershipChange { joined: vec![UserId(4)], left: Vec::new() };
        let fault = Fault { kind: FaultKind::Kill, replica: Replica(1), from_ns: 9, healed_ns: None, shards: vec![0] };
        let events = vec![of(Op::Invoke { pipeline: 2 }, 0), of(Op::Final(Replica(1), Some(Box::new(change))), 6)];
        let mut out = Vec::new();
        History { events, faults: vec![fault], shards: 4, splits: 0, begin_ns: 0, end_ns: 10 }.write(&mut out).unwrap();
        let lines: Vec<serde_json::Value> =
            String::from_utf8(out).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let (conversation, id) = ("80000000000000000000000000000005", "00000000-0000-0000-0000-000000000001");
        assert_eq!(
            lines,
            [
                serde_json::json!({"t_ns": 7, "op": "invoke", "user": 3, "conversation": conversation, "client_msg_id": id, "pipeline": 2}),
                serde_json::json!({"t_ns": 7, "op": "final", "user": 3, "conversation": conversation, "client_msg_id": id, "seq_id": 6, "replica": 1, "joined": [4]}),
                serde_json::json!({"t_ns": 9, "op": "fault", "fault": "kill", "replica": 1, "healed_ns": null, "shards": [0]}),
            ]
        );
    }

    #[test]
    fn conversations_are_mapped_to_shards_by_equal_bucket_ranges() {
        for shards in [1u16, 3, 4, 64] {
            let history = History { shards, ..History::default() };
            for number in 0..200 {
                let conversation = ConversationId::group(number);
                let bucket = usize::from(conversation.bucket().0);
                let expected = (0..usize::from(shards)).rfind(|s| s * 65536 / usize::from(shards) <= bucket).unwrap();
                assert_eq!(usize::from(history.shard_of(conversation)), expected);
            }
        }
    }
}
