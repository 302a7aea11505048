//! Divides a send request into one batch of commands for each shard.
//!
//! Invariants: a batch keeps its messages in request order. It reserves room for its own messages only, because a
//! request is spread over dozens of shards, and each batch stays in memory until its shard has answered.

use logstore::id::{BodyHash, ConnectionId, ConversationId, ShardId, UserId};
use sequencer::{Command, PipelineSlot, Proposal, ProposalResult};

use crate::service::Outgoing;

/// The messages of one request that go to one shard.
pub(super) struct ShardBatch {
    pub shard: ShardId,
    pub sends: SendCommands,
    /// The index of each command's message in the request.
    pub positions: Vec<u32>,
}

/// The commands of one proposal, and their places in their connection's send order.
pub(super) struct SendCommands {
    commands: Vec<Command>,
    pipeline: Vec<PipelineSlot>,
}

/// Groups messages by shard. `hashes` is empty, or has the hash of each body as the client sent it.
pub(super) fn split_by_shard(
    from: (UserId, ConnectionId),
    messages: Vec<Outgoing>,
    hashes: &[BodyHash],
    shard_of: impl Fn(ConversationId) -> ShardId,
) -> Vec<ShardBatch> {
    let mut sizes: Vec<(ShardId, usize)> = Vec::new();
    let count_in_batch = |message: &Outgoing| {
        let shard = shard_of(message.conversation);
        let batch = sizes.iter().position(|(known, _)| *known == shard).unwrap_or_else(|| {
            sizes.push((shard, 0));
            sizes.len() - 1
        });
        sizes[batch].1 += 1;
        batch
    };
    let batch_of_message: Vec<usize> = messages.iter().map(count_in_batch).collect();
    let mut batches: Vec<_> = sizes.iter().map(|&(shard, size)| ShardBatch::new(shard, size)).collect();
    for (position, message) in messages.into_iter().enumerate() {
        let batch = &mut batches[batch_of_message[position]];
        batch.sends.push(from, message, hashes.get(position).copied());
        batch.positions.push(position as u32);
    }
    batches
}

impl ShardBatch {
    fn new(shard: ShardId, size: usize) -> ShardBatch {
        ShardBatch { shard, sends: SendCommands::with_capacity(size), positions: Vec::with_capacity(size) }
    }
}

impl SendCommands {
    /// The commands for a request whose messages all go to one shard.
    pub(super) fn of_all(from: (UserId, ConnectionId), messages: Vec<Outgoing>, hashes: &[BodyHash]) -> SendCommands {
        let mut sends = SendCommands::with_capacity(messages.len());
        for (position, message) in messages.into_iter().enumerate() {
            sends.push(from, message, hashes.get(position).copied());
        }
        sends
    }

    fn with_capacity(size: usize) -> SendCommands {
        SendCommands { commands: Vec::with_capacity(size), pipeline: Vec::with_capacity(size) }
    }

    #[inline(always)]
    fn push(&mut self, (sender, origin): (UserId, ConnectionId), message: Outgoing, hash: Option<BodyHash>) {
        let Outgoing { conversation, client_msg_id, kind, body, epoch, n } = message;
        let body_hash = hash.unwrap_or_else(|| sequencer::Send::hash_of(kind, &body));
        self.commands.push(Command::Send(sequencer::Send {
            conversation,
            sender,
            origin,
            client_msg_id,
            kind,
            body_hash,
            checked_upto: 0,
            body,
        }));
        if origin != ConnectionId(0) {
            self.pipeline.push(PipelineSlot { connection: origin, epoch, n });
        }
    }

    pub(super) fn into_proposal(self, reply: impl FnOnce(ProposalResult) + Send + 'static) -> Proposal {
        Proposal { commands: self.commands, pipeline: self.pipeline, reply: Box::new(reply) }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use logstore::RecordKind;
    use logstore::id::ClientMsgId;

    use super::*;

    fn message(conversation: u128, n: u64) -> Outgoing {
        let (conversation, client_msg_id) = (ConversationId(conversation), ClientMsgId(n.into()));
        Outgoing { conversation, client_msg_id, kind: RecordKind::TEXT, body: Bytes::new(), epoch: 1, n }
    }

    #[test]
    fn each_batch_has_its_messages_in_order_and_no_spare_room() {
        let messages = [7, 3, 17, 5, 7].into_iter().zip(10..).map(|(to, n)| message(to, n)).collect();
        let last_digit = |conversation: ConversationId| ShardId((conversation.0 % 10) as u16);
        let batches = split_by_shard((UserId(1), ConnectionId(1)), messages, &[], last_digit);

        let positions: Vec<_> = batches.iter().map(|batch| (batch.shard.0, batch.positions.clone())).collect();
        assert_eq!(positions, [(7, vec![0, 2, 4]), (3, vec![1]), (5, vec![3])]);
        assert_eq!(batches[0].sends.pipeline.iter().map(|slot| slot.n).collect::<Vec<_>>(), [10, 12, 14]);
        for batch in &batches {
            let size = batch.positions.len();
            assert_eq!((batch.sends.commands.len(), batch.sends.commands.capacity()), (size, size));
        }
    }
}
