//! Threads: the replies to a message, which is their root. Threads are flat, so a reply is never a root.
//!
//! A reply is an ordinary message of its conversation. Applications construct [`Record`] and
//! [`Outgoing`](crate::Outgoing), so those cannot gain a field, and the root travels beside them. So does
//! the call of a call's message.

use std::collections::BTreeMap;

use prost::Message;
use skein_ids::{ConversationId, SeqId, TimeMs, UserId};
use skein_model::CallInfo;
use skein_protocol::proto;
use skein_protocol::thread::Threaded;

use crate::{CallSummary, Error, HistoryPage, Record};

/// The roots of the replies among some records, and the calls among them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ThreadRoots {
    roots: BTreeMap<(ConversationId, SeqId), SeqId>,
    calls: BTreeMap<(ConversationId, SeqId), CallInfo>,
}

/// The replies to a message that the user can see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ThreadSummary {
    /// The number of replies, which is at least 1. The server stops counting at 10,000.
    pub count: u32,
    /// The position of the newest reply.
    pub newest: SeqId,
    /// The sender of the newest reply.
    pub newest_sender: UserId,
    /// The time of the newest reply.
    pub newest_at: TimeMs,
}

/// A [`HistoryPage`] with the threads of its records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ThreadedPage {
    /// The records, in the requested order.
    pub records: Vec<Record>,
    /// The seq_id of the newest record that the reader may see.
    pub head: SeqId,
    /// The seq_id at which the next page starts, or `None` if this is the last page.
    pub next_from: Option<SeqId>,
    /// The roots of the page's replies, and its calls.
    pub roots: ThreadRoots,
    /// The summaries of the page's roots.
    pub summaries: BTreeMap<SeqId, ThreadSummary>,
}

/// A page of one thread.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ThreadPage {
    /// The replies in their newest versions. A page can be short or empty and still have a next one.
    pub replies: HistoryPage,
    /// The root, if the query's `from` is 0 and the user can see it. A thread outlives its root.
    pub root: Option<Record>,
    /// The summary of the whole thread. `None` if it has no replies.
    pub summary: Option<ThreadSummary>,
}

/// The message `HistoryReply` for plain history, with the threads of its records.
#[derive(Message)]
pub(crate) struct ThreadedHistoryReply {
    #[prost(message, repeated, tag = "1")]
    records: Vec<Threaded<proto::Record>>,
    #[prost(uint64, tag = "2")]
    head_seq: u64,
    #[prost(uint64, tag = "3")]
    next_from_seq: u64,
}

impl ThreadRoots {
    /// The root of the thread in which a message is a reply.
    pub fn of(&self, message: &Record) -> Option<SeqId> {
        self.roots.get(&(message.conversation, message.seq_id)).copied()
    }

    /// The call that a message stands for, or the state in which an edit record leaves one.
    pub fn call_of(&self, record: &Record) -> Option<CallSummary> {
        self.call_info_of(record).map(CallSummary::from)
    }

    /// Notes that a message is a reply to `root`, unless that is 0.
    pub fn insert(&mut self, message: &Record, root: SeqId) {
        if root != SeqId(0) && message.kind.is_countable() && !message.removed {
            self.roots.insert((message.conversation, message.seq_id), root);
        }
    }

    /// Adds the roots and calls in `other`.
    pub fn merge(&mut self, other: &ThreadRoots) {
        self.roots.extend(&other.roots);
        self.calls.extend(&other.calls);
    }

    pub(crate) fn call_info_of(&self, record: &Record) -> Option<CallInfo> {
        self.calls.get(&(record.conversation, record.seq_id)).copied()
    }

    /// Adds what `other` has about one record.
    pub(crate) fn copy_from(&mut self, other: &ThreadRoots, record: &Record) {
        self.insert(record, other.of(record).unwrap_or_default());
        self.insert_call(record, other.call_info_of(record));
    }

    pub(crate) fn retain(&mut self, is_needed: impl Fn(ConversationId, SeqId) -> bool) {
        self.roots.retain(|&(conversation, seq), _| is_needed(conversation, seq));
        self.calls.retain(|&(conversation, seq), _| is_needed(conversation, seq));
    }

    /// Converts a record, and notes its root.
    pub(crate) fn decode(&mut self, wire: proto::Record, root: SeqId) -> Result<Record, Error> {
        Record::try_from(wire).inspect(|record| self.insert(record, root))
    }

    /// Converts a record, and notes its root and its call.
    pub(crate) fn decode_with_call(&mut self, wire: Threaded<proto::Record>) -> Result<Record, Error> {
        let (call, (wire, root)) = (wire.call(), wire.into_parts());
        self.decode(wire, root).inspect(|record| self.insert_call(record, call))
    }

    fn insert_call(&mut self, record: &Record, call: Option<CallInfo>) {
        if let Some(call) = call.filter(|_| !record.removed) {
            self.calls.insert((record.conversation, record.seq_id), call);
        }
    }
}

impl ThreadSummary {
    pub(crate) fn from_wire(wire: &proto::ThreadSummary) -> Option<ThreadSummary> {
        (wire.count != 0).then_some(ThreadSummary {
            count: wire.count,
            newest: SeqId(wire.newest_seq),
            newest_sender: UserId(wire.newest_sender),
            newest_at: TimeMs(wire.newest_at_ms),
        })
    }
}

impl TryFrom<ThreadedHistoryReply> for ThreadedPage {
    type Error = Error;

    fn try_from(reply: ThreadedHistoryReply) -> Result<ThreadedPage, Error> {
        let next_from = (reply.next_from_seq != 0).then_some(SeqId(reply.next_from_seq));
        let mut page = ThreadedPage { head: SeqId(reply.head_seq), next_from, ..ThreadedPage::default() };
        for threaded in reply.records {
            let (call, (wire, root)) = (threaded.call(), threaded.into_parts());
            if let Some(summary) = wire.thread.as_deref().and_then(ThreadSummary::from_wire) {
                page.summaries.insert(SeqId(wire.seq_id), summary);
            }
            let record = page.roots.decode(wire, root)?;
            page.roots.insert_call(&record, call);
            page.records.push(record);
        }
        Ok(page)
    }
}

impl From<ThreadedPage> for HistoryPage {
    fn from(ThreadedPage { records, head, next_from, .. }: ThreadedPage) -> HistoryPage {
        HistoryPage { records, head, next_from }
    }
}
