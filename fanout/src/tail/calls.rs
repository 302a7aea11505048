//! Pushes the state and the signals of calls to this node's subscribers.
//!
//! Invariant: a call's state goes to all connections of its two users, and a signal to one of them.

use logstore::id::{ConnectionId, ConversationId, SeqId, ShardId, UserId};
use skein_model::CallInfo;

use super::{Hint, Tails};

/// A call as both of its users see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct CallStatus {
    pub conversation: ConversationId,
    /// The call's message.
    pub seq: SeqId,
    pub caller: UserId,
    pub info: CallInfo,
    /// How much longer it rings.
    pub ring_ms: u64,
    /// The longest interval between two signals of a device.
    pub keep_alive_ms: u64,
}

/// Data from one device of a call for the other. The server does not read `number` and `received`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct CallSignal {
    pub conversation: ConversationId,
    pub seq: SeqId,
    pub number: u32,
    pub received: u32,
    pub data: String,
}

impl Tails {
    /// Pushes a call's state to its users.
    pub(crate) fn push_call(&self, shard: ShardId, call: CallStatus) {
        let Some(tail) = self.shard_tail(shard) else { return };
        let listeners = tail.hub.lock().listeners(call.conversation);
        for (gateway, connections) in listeners {
            self.sinks.with(gateway, |sink| sink.hint(&Hint::Call(call), &connections));
        }
    }

    /// Pushes a signal to a connection of the call's conversation. Returns whether it subscribes through this node.
    pub(crate) fn push_call_signal(&self, shard: ShardId, signal: CallSignal, to: ConnectionId) -> bool {
        let Some(tail) = self.shard_tail(shard) else { return false };
        let listeners = tail.hub.lock().listeners(signal.conversation);
        let (hint, mut is_here) = (Hint::CallSignal(signal), false);
        for (gateway, _) in listeners.iter().filter(|(_, connections)| connections.contains(&to)) {
            self.sinks.with(*gateway, |sink| sink.hint(&hint, &[to]));
            is_here = true;
        }
        is_here
    }
}
