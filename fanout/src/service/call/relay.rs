//! Carries a call's changes and signals to every replica of its shard, each of which pushes them to its own subscribers.
//!
//! Invariants: a request never fails because a push is lost; the devices repeat and poll. A signal's request ends only
//! once the signal is pushed or given up, so signals that are sent one at a time stay in order.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use logstore::id::{ConnectionId, ConversationId, SeqId, UserId};
use prost::Message;
use sequencer::Shard;
use skein_model::CallInfo;

use super::Calls;
use crate::query::wire::Id128;
use crate::query::{self, Answer, Query, QueryKind};
use crate::tail::{CallSignal, CallStatus};

/// How long a push waits for a replica.
const REPLICA_TIMEOUT: Duration = Duration::from_millis(500);

/// A [`CallStatus`] for both users. The reply is always false.
#[derive(Clone, Message)]
struct PushCall {
    #[prost(message, required, tag = "1")]
    conversation: Id128,
    #[prost(uint64, tag = "2")]
    seq: u64,
    #[prost(fixed64, tag = "3")]
    caller: u64,
    #[prost(message, required, tag = "4")]
    info: CallInfo,
    #[prost(uint64, tag = "5")]
    ring_ms: u64,
}

/// A [`CallSignal`] for one connection. The reply is whether the replica's node has that connection.
#[derive(Clone, Message)]
struct PushSignal {
    #[prost(message, required, tag = "1")]
    conversation: Id128,
    #[prost(uint64, tag = "2")]
    seq: u64,
    #[prost(fixed64, tag = "3")]
    connection: u64,
    #[prost(uint32, tag = "4")]
    number: u32,
    #[prost(uint32, tag = "5")]
    received: u32,
    #[prost(string, tag = "6")]
    data: String,
}

/// Answers this module's queries for as long as `calls` exists.
pub(super) fn serve(calls: &Arc<Calls>) {
    query::serve::<PushCall>(&calls.core.sequencer, calls);
    query::serve::<PushSignal>(&calls.core.sequencer, calls);
}

impl Calls {
    /// Pushes a call's state in the background, so that a replica that is down delays no reply.
    pub(super) fn announce(self: &Arc<Self>, CallStatus { conversation, seq, caller, info, ring_ms, .. }: CallStatus) {
        let push = PushCall { conversation: Id128::new(conversation.0), seq: seq.0, caller: caller.0, info, ring_ms };
        let calls = Arc::clone(self);
        tokio::spawn(async move { calls.ask_replicas(conversation, push).await });
    }

    pub(super) async fn relay(self: &Arc<Self>, signal: CallSignal, to: ConnectionId) {
        let CallSignal { conversation: id, seq, number, received, data } = signal;
        let push = PushSignal { conversation: Id128::new(id.0), seq: seq.0, connection: to.0, number, received, data };
        self.ask_replicas(id, push).await;
    }

    /// Asks this node's replica, and then all others at once, until one replies true.
    async fn ask_replicas<Q: Query<Context = Calls, Reply = bool> + Clone>(
        self: &Arc<Self>,
        id: ConversationId,
        push: Q,
    ) {
        let (sequencer, shard) = (&self.core.sequencer, self.core.sequencer.handle_of(id));
        if let Some(replica) = shard.local()
            && push.clone().answer(self, &replica).await == Ok(true)
        {
            return;
        }
        let ask = |node| tokio::time::timeout(REPLICA_TIMEOUT, query::ask_node(shard, node, push.clone()));
        let mut replies: FuturesUnordered<_> = query::other_replica_nodes(sequencer, id).into_iter().map(ask).collect();
        while replies.next().await.is_some_and(|reply| !matches!(reply, Ok(Ok(true)))) {}
    }
}

impl Query for PushCall {
    const KIND: QueryKind = QueryKind::PushCall;
    type Context = Calls;
    type Reply = bool;

    fn answer<'a>(self, calls: &'a Arc<Calls>, shard: &'a Shard) -> Answer<'a, bool> {
        let PushCall { conversation, seq, caller, info, ring_ms } = self;
        let (conversation, keep_alive_ms) = (conversation.conversation(), calls.keep_alive_ms());
        let call = CallStatus { conversation, seq: SeqId(seq), caller: UserId(caller), info, ring_ms, keep_alive_ms };
        async move {
            if let Some(tails) = calls.tails() {
                tails.wait_for_dispatch(shard.id()).await;
                tails.push_call(shard.id(), call);
            }
            Ok(false)
        }
        .boxed()
    }
}

impl Query for PushSignal {
    const KIND: QueryKind = QueryKind::PushCallSignal;
    type Context = Calls;
    type Reply = bool;

    fn answer<'a>(self, calls: &'a Arc<Calls>, shard: &'a Shard) -> Answer<'a, bool> {
        let PushSignal { conversation, seq, connection, number, received, data } = self;
        let signal = CallSignal { conversation: conversation.conversation(), seq: SeqId(seq), number, received, data };
        let is_here =
            calls.tails().is_some_and(|tails| tails.push_call_signal(shard.id(), signal, ConnectionId(connection)));
        std::future::ready(Ok(is_here)).boxed()
    }
}
