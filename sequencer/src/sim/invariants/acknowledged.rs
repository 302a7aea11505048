//! Every acknowledged message is stored permanently on every replica, at its acknowledged seq_id.

use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::RecordHead;
use logstore::id::{ClientMsgId, ConversationId, SeqId, UserId};

use crate::Stored;
use crate::node::Sequencer;
use crate::tail::TailBatch;

/// An acknowledgement that a client received.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ack {
    pub(crate) conversation: ConversationId,
    pub(crate) sender: UserId,
    pub(crate) id: ClientMsgId,
    pub(crate) stored: Stored,
}

/// All applied records, and the acknowledgements not yet checked against them.
#[derive(Default)]
pub(crate) struct AckChecker {
    records: BTreeMap<(ConversationId, SeqId), RecordHead>,
    told: Vec<Ack>,
}

impl AckChecker {
    pub(crate) fn observe_entry(&mut self, entry: &TailBatch) {
        let heads = entry.applied.records.iter().map(|record| &record.head);
        self.records.extend(heads.map(|head| ((head.conversation, head.seq), *head)));
    }

    pub(crate) fn record_ack(&mut self, told: Ack) {
        self.told.push(told);
    }

    pub(crate) fn check_pending_acks(&mut self) {
        for told in self.told.drain(..) {
            let head = self.records.get(&(told.conversation, told.stored.seq));
            let is_there = head.is_some_and(|head| {
                (head.sender, head.client_msg_id) == (told.sender, told.id)
                    && (head.server_msg_id, head.time) == (told.stored.server_msg_id, told.stored.time)
            });
            assert!(is_there, "the acknowledgement {told:?} does not match the applied record {head:?}");
        }
    }

    /// Reads every conversation that the node holds from its segments and journal, and compares it with the applied records.
    pub(crate) async fn check_node(&self, node: &Arc<Sequencer>) {
        let mut conversations: Vec<_> = self.records.keys().map(|(conversation, _)| *conversation).collect();
        conversations.dedup();
        for conversation in conversations {
            let Some(shard) = node.handle_of(conversation).local() else { continue };
            let read = shard.history(conversation, SeqId(1), SeqId(u64::MAX), usize::MAX, usize::MAX).await.unwrap();
            let place = |head: &RecordHead| (head.seq, head.sender, head.client_msg_id, head.body_hash);
            let there: Vec<_> = read.iter().map(|record| place(&record.head)).collect();
            let all = (conversation, SeqId(0))..=(conversation, SeqId(u64::MAX));
            let applied: Vec<_> = self.records.range(all).map(|(_, head)| place(head)).collect();
            assert_eq!(there, applied, "the history of {conversation} differs from the applied records");
        }
    }
}
