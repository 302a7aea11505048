//! The protobuf form in which a conversation's summary is sent between nodes. It is never stored.
//!
//! Invariant: converting a summary to its message and back gives the same summary.

use bytes::Bytes;
use logstore::id::{
    BodyHash, ClientMsgId, ConversationId, LogIndex, Ordinal, SeqId, ServerMsgId, ShardId, TimeMs, UserId,
};
use logstore::{BodyPlace, RecordHead, RecordKind};
use prost::Message;
use sequencer::{Marks, Record};

use crate::query::wire::Id128;
use crate::read::summary::ConversationSummary;

/// A [`ConversationSummary`], without its shard.
#[derive(Message)]
pub(crate) struct WireSummary {
    #[prost(message, required, tag = "1")]
    conversation: Id128,
    #[prost(uint64, tag = "2")]
    head_seq: u64,
    #[prost(uint64, tag = "3")]
    head_ordinal: u64,
    #[prost(uint64, tag = "4")]
    last_time: u64,
    #[prost(uint64, tag = "5")]
    read_seq: u64,
    #[prost(uint64, tag = "6")]
    delivered_seq: u64,
    #[prost(uint64, tag = "7")]
    unread: u64,
    #[prost(uint64, tag = "8")]
    mentions: u64,
    #[prost(bool, tag = "9")]
    active: bool,
    #[prost(uint64, tag = "10")]
    visible_from: u64,
    #[prost(string, tag = "11")]
    title: String,
    #[prost(uint64, tag = "12")]
    peer: u64,
    #[prost(uint32, tag = "13")]
    member_count: u32,
    #[prost(uint64, tag = "14")]
    as_of: u64,
    #[prost(message, optional, tag = "15")]
    last: Option<WireRecord>,
    #[prost(message, required, tag = "16")]
    marks: WireMarks,
    #[prost(uint64, repeated, tag = "17")]
    hidden: Vec<u64>,
    #[prost(uint64, tag = "18")]
    lifetime_ms: u64,
    #[prost(string, optional, tag = "19")]
    draft: Option<String>,
    #[prost(uint64, tag = "20")]
    encrypted_from: u64,
}

impl From<ConversationSummary> for WireSummary {
    fn from(summary: ConversationSummary) -> WireSummary {
        WireSummary {
            conversation: Id128::new(summary.conversation.0),
            head_seq: summary.head_seq.0,
            head_ordinal: summary.head_ordinal.0,
            last_time: summary.last_time.0,
            read_seq: summary.read_seq.0,
            delivered_seq: summary.delivered_seq.0,
            unread: summary.unread,
            mentions: summary.mentions,
            active: summary.active,
            visible_from: summary.visible_from.0,
            title: summary.title,
            peer: summary.peer.0,
            member_count: summary.member_count,
            as_of: summary.as_of.0,
            last: summary.last.map(|record| WireRecord::from(*record)),
            marks: summary.marks.into(),
            hidden: summary.hidden.iter().map(|seq| seq.0).collect(),
            lifetime_ms: summary.lifetime_ms,
            draft: summary.draft.as_deref().map(str::to_owned),
            encrypted_from: summary.encrypted_from.0,
        }
    }
}

impl WireSummary {
    /// Converts a summary that `shard` has returned.
    pub fn into_summary(self, shard: ShardId) -> ConversationSummary {
        let conversation = self.conversation.conversation();
        ConversationSummary {
            conversation,
            head_seq: SeqId(self.head_seq),
            head_ordinal: Ordinal(self.head_ordinal),
            last_time: TimeMs(self.last_time),
            read_seq: SeqId(self.read_seq),
            delivered_seq: SeqId(self.delivered_seq),
            unread: self.unread,
            mentions: self.mentions,
            active: self.active,
            visible_from: SeqId(self.visible_from),
            title: self.title,
            peer: UserId(self.peer),
            member_count: self.member_count,
            as_of: LogIndex(self.as_of),
            shard,
            last: self.last.map(|record| Box::new(record.into_record(conversation))),
            marks: self.marks.into(),
            hidden: self.hidden.into_iter().map(SeqId).collect(),
            lifetime_ms: self.lifetime_ms,
            draft: self.draft.map(Into::into),
            encrypted_from: SeqId(self.encrypted_from),
        }
    }
}

#[derive(Message)]
struct WireMarks {
    #[prost(bool, tag = "1")]
    pinned: bool,
    #[prost(uint64, tag = "2")]
    muted_until: u64,
    #[prost(bool, tag = "3")]
    archived: bool,
    #[prost(bool, tag = "4")]
    unread: bool,
    #[prost(uint64, tag = "5")]
    hidden_below: u64,
}

impl From<Marks> for WireMarks {
    fn from(Marks { pinned, muted_until, archived, unread, hidden_below }: Marks) -> WireMarks {
        WireMarks { pinned, muted_until: muted_until.0, archived, unread, hidden_below: hidden_below.0 }
    }
}

impl From<WireMarks> for Marks {
    fn from(WireMarks { pinned, muted_until, archived, unread, hidden_below }: WireMarks) -> Marks {
        Marks { pinned, muted_until: TimeMs(muted_until), archived, unread, hidden_below: Ordinal(hidden_below) }
    }
}

/// A [`Record`], without its conversation.
#[derive(Message)]
struct WireRecord {
    #[prost(uint64, tag = "1")]
    seq: u64,
    #[prost(uint64, tag = "2")]
    ordinal: u64,
    #[prost(uint32, tag = "3")]
    kind: u32,
    #[prost(uint64, tag = "4")]
    sender: u64,
    #[prost(fixed64, tag = "5")]
    server_msg_id: u64,
    #[prost(message, required, tag = "6")]
    client_msg_id: Id128,
    #[prost(fixed64, tag = "7")]
    body_hash: u64,
    #[prost(uint64, tag = "8")]
    time: u64,
    #[prost(uint64, tag = "9")]
    index: u64,
    /// The record's [`BodyPlace`]: a number for the variant, and the body's range if it is in a log entry.
    #[prost(uint32, repeated, tag = "10")]
    body_place: Vec<u32>,
    #[prost(uint64, tag = "11")]
    expires: u64,
    #[prost(bytes = "bytes", tag = "12")]
    body: Bytes,
}

impl From<Record> for WireRecord {
    fn from(Record { head, body }: Record) -> WireRecord {
        WireRecord {
            seq: head.seq.0,
            ordinal: head.ordinal.0,
            kind: head.kind.0.into(),
            sender: head.sender.0,
            server_msg_id: head.server_msg_id.0,
            client_msg_id: Id128::new(head.client_msg_id.0),
            body_hash: head.body_hash.0,
            time: head.time.0,
            index: head.index.0,
            body_place: match head.body {
                BodyPlace::InEntry { offset, len } => vec![0, offset, len],
                BodyPlace::Made => vec![1],
                BodyPlace::Sealed => vec![2],
                BodyPlace::Removed => vec![3],
            },
            expires: head.expires.0,
            body,
        }
    }
}

impl WireRecord {
    fn into_record(self, conversation: ConversationId) -> Record {
        let head = RecordHead {
            conversation,
            seq: SeqId(self.seq),
            ordinal: Ordinal(self.ordinal),
            kind: RecordKind(self.kind as u8),
            sender: UserId(self.sender),
            server_msg_id: ServerMsgId(self.server_msg_id),
            client_msg_id: ClientMsgId(self.client_msg_id.get()),
            body_hash: BodyHash(self.body_hash),
            time: TimeMs(self.time),
            index: LogIndex(self.index),
            body: match self.body_place[..] {
                [0, offset, len] => BodyPlace::InEntry { offset, len },
                [1] => BodyPlace::Made,
                [2] => BodyPlace::Sealed,
                _ => BodyPlace::Removed,
            },
            expires: TimeMs(self.expires),
        };
        Record { head, body: self.body }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A summary in which no two numbers are equal, so that swapped fields are noticed.
    fn summary(body: BodyPlace) -> ConversationSummary {
        let conversation = ConversationId::direct(UserId(101), UserId(102));
        let head = RecordHead {
            conversation,
            seq: SeqId(1),
            ordinal: Ordinal(2),
            kind: RecordKind::TEXT.with_extras(),
            sender: UserId(3),
            server_msg_id: ServerMsgId(4),
            client_msg_id: ClientMsgId(5 << 100 | 6),
            body_hash: BodyHash(7),
            time: TimeMs(8),
            index: LogIndex(9),
            body,
            expires: TimeMs(10),
        };
        ConversationSummary {
            conversation,
            head_seq: SeqId(11),
            head_ordinal: Ordinal(12),
            last_time: TimeMs(13),
            read_seq: SeqId(14),
            delivered_seq: SeqId(15),
            unread: 16,
            mentions: 17,
            active: true,
            visible_from: SeqId(18),
            title: "a title".into(),
            peer: UserId(19),
            member_count: 20,
            as_of: LogIndex(21),
            shard: ShardId(22),
            last: Some(Box::new(Record { head, body: Bytes::from_static(b"a body") })),
            marks: Marks {
                pinned: true,
                muted_until: TimeMs(23),
                archived: false,
                unread: true,
                hidden_below: Ordinal(24),
            },
            hidden: vec![SeqId(25), SeqId(26)],
            lifetime_ms: 27,
            encrypted_from: SeqId(29),
            draft: Some("a draft".into()),
        }
    }

    #[test]
    fn a_summary_survives_encoding() {
        let places =
            [BodyPlace::InEntry { offset: 28, len: 29 }, BodyPlace::Made, BodyPlace::Sealed, BodyPlace::Removed];
        let bare = ConversationSummary { last: None, draft: None, ..summary(BodyPlace::Made) };
        for summary in places.map(summary).into_iter().chain([bare]) {
            let bytes = WireSummary::from(summary.clone()).encode_to_vec();
            assert_eq!(WireSummary::decode(&bytes[..]).unwrap().into_summary(summary.shard), summary);
        }
    }
}
