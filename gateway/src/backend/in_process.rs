//! The [`Core`] of a gateway that runs in the core's own process: direct calls to the handlers and services.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use fanout::service::{Done, Outgoing};
use fanout::tail::{Attachment, Device, GatewayId, Listener, ShardSource, Subscription};
use fanout::{RequestError, device_limits};
use futures::FutureExt;
use futures::future::BoxFuture;
use logstore::id::{ConnectionId, ConversationId, HistoryId, LogIndex, ShardId, UserId};
use sequencer::state::SYSTEM_USER;

use super::caller::Caller;
use super::core::{Answer, Core, Positions, SubscribeError};
use super::handlers;
use super::handles::ConnectionHandle;
use super::local::{LocalCore, auditor};
use super::missed::Missed;
use crate::wire::operation::Operation;

impl LocalCore {
    /// Like [`Core::subscribe`], at a source on this node.
    pub(super) async fn subscribe_at(
        &self,
        source: &ShardSource,
        subscription: Subscription,
    ) -> Result<Missed, SubscribeError> {
        self.to_missed(source.subscribe(subscription).await, source.shard(), subscription.cursor).await
    }

    async fn to_missed(
        &self,
        answer: Result<Attachment, RequestError>,
        shard: ShardId,
        cursor: LogIndex,
    ) -> Result<Missed, SubscribeError> {
        let fault = match answer {
            Ok(attachment) => return Ok(Missed::from(attachment)),
            Err(fault) => fault,
        };
        match self.sequencer.handle(shard).and_then(|handle| handle.local()) {
            Some(replica) => Err(SubscribeError::classify(fault, &replica, cursor).await),
            None => Err(SubscribeError::Refused(fault)),
        }
    }
}

impl Core for LocalCore {
    fn history(&self) -> HistoryId {
        self.sequencer.history()
    }

    fn shards(&self) -> Arc<[ShardId]> {
        self.sequencer.handles().iter().map(|shard| shard.id()).collect()
    }

    fn place_index_shard(&self, user: UserId) -> Option<ShardId> {
        self.sequencer.uses_place_index().then(|| self.sequencer.handle_of(ConversationId::system(user)).id())
    }

    /// Always false, because a gateway in the same process has the same keys as the core node and verifies tokens
    /// itself.
    fn verifies_tokens(&self) -> bool {
        false
    }

    fn register_token(&self, _: &dyn ConnectionHandle, _: &str) {}

    fn answer_now(&self, caller: Caller, operation: Operation, body: &Bytes) -> Option<Answer> {
        handlers::answer_now(self, caller, operation, body).map(|answer| answer.map(BytesMut::freeze))
    }

    fn answer(self: Arc<Self>, caller: Caller, operation: Operation, body: Bytes) -> BoxFuture<'static, Answer> {
        async move { handlers::answer(&self, caller, operation, body).await.map(BytesMut::freeze) }.boxed()
    }

    fn send(&self, sender: UserId, origin: ConnectionId, messages: Vec<Outgoing>, done: Done) {
        if sender == SYSTEM_USER {
            auditor::audit_admin_system_messages(self, &messages);
        }
        self.services.messages.send(sender, origin, messages, done);
    }

    fn register_device(self: Arc<Self>, user: UserId, device: Arc<Device>) {
        self.tails.presences().come(user, device);
        if device_limits::device_limits_apply(&self.limits) {
            tokio::spawn(handlers::enforce_device_limits(self, user));
        }
    }

    fn subscribe_to_all(&self, listener: Listener, user: UserId, cursors: Positions) -> BoxFuture<'_, Positions> {
        std::future::ready(self.tails.announce_to_all(listener, user, &cursors)).boxed()
    }

    fn subscribe(&self, shard: ShardId, subscription: Subscription) -> BoxFuture<'_, Result<Missed, SubscribeError>> {
        async move { self.to_missed(self.tails.announce(shard, subscription).await, shard, subscription.cursor).await }
            .boxed()
    }

    fn detach(&self, gateway: GatewayId, connection: ConnectionId, user: UserId, _: &[ShardId]) {
        self.tails.detach(gateway, connection, user);
    }

    fn release_sender_state(&self, connection: ConnectionId) {
        self.sequencer.forget_connection(connection);
    }
}
