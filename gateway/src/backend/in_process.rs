//! A core's work for a gateway, in this process or behind a link: direct calls to the handlers and services. The
//! methods mirror those of [`super::Core`].

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use fanout::service::{Done, Outgoing};
use fanout::tail::{Device, ShardSource, Subscription};
use fanout::{Code, RequestError, device_limits};
use futures::FutureExt;
use futures::future::BoxFuture;
use logstore::id::{ConnectionId, ShardId, UserId};
use sequencer::state::{LogPosition, SYSTEM_USER, TermId};

use super::caller::Caller;
use super::core::{Answer, Cursors, SubscribeError};
use super::handlers;
use super::link::SourceId;
use super::local::{LocalCore, auditor};
use super::missed::Missed;
use crate::auth::Role;
use crate::wire::operation::Operation;

impl LocalCore {
    /// Subscribes a connection at a source on this node.
    pub(super) async fn subscribe_at(
        &self,
        source: &ShardSource,
        subscription: Subscription,
        term: TermId,
    ) -> Result<Missed, SubscribeError> {
        let cursor = LogPosition { index: subscription.cursor, term };
        let unknown = || RequestError::new(Code::Timeout, "this replica's log does not have the cursor's term");
        let answer = source.subscribe(subscription).await.and_then(|attachment| {
            let term = source.confirm(cursor, attachment.as_of).ok_or_else(unknown)?;
            Ok(Missed { term, ..Missed::from(attachment) })
        });
        self.classify_failure(answer, source.shard(), cursor).await
    }

    pub(super) async fn classify_failure(
        &self,
        answer: Result<Missed, RequestError>,
        shard: ShardId,
        cursor: LogPosition,
    ) -> Result<Missed, SubscribeError> {
        let fault = match answer {
            Ok(missed) => return Ok(missed),
            Err(fault) => fault,
        };
        // In read-only recovery, the cursor may be in the damaged part of the log, which other replicas still have.
        match self.sequencer.handle(shard).and_then(|handle| handle.local()).filter(|_| !self.sequencer.is_read_only())
        {
            Some(replica) => Err(SubscribeError::classify(fault, &replica, cursor).await),
            None => Err(SubscribeError::Refused(fault)),
        }
    }

    pub(super) fn answer_now(&self, caller: Caller, operation: Operation, body: &Bytes) -> Option<Answer> {
        handlers::answer_now(self, caller, operation, body).map(|answer| answer.map(BytesMut::freeze))
    }

    pub(super) fn answer(
        self: Arc<Self>,
        caller: Caller,
        operation: Operation,
        body: Bytes,
    ) -> BoxFuture<'static, Answer> {
        async move { handlers::answer(&self, caller, operation, body).await.map(BytesMut::freeze) }.boxed()
    }

    pub(super) fn send(&self, sender: UserId, origin: ConnectionId, messages: Vec<Outgoing>, done: Done) {
        if sender == SYSTEM_USER {
            auditor::audit_send(self, Caller { role: Role::Admin, ..Caller::NOBODY }, &messages);
        }
        self.services.messages.send(sender, origin, messages, done);
    }

    pub(super) fn register_device(self: Arc<Self>, user: UserId, device: Arc<Device>) {
        self.tails.presences().come(user, device);
        if device_limits::device_limits_apply(&self.limits) {
            tokio::spawn(handlers::enforce_device_limits(self, user));
        }
    }

    pub(super) fn release_sender_state(&self, connection: ConnectionId) {
        self.sequencer.forget_connection(connection);
    }
}

/// Implements [`super::Core::subscribe_to_all`] for sources on this node.
pub(super) fn subscribe_where_unchanged<'a>(
    mut sources: impl Iterator<Item = (&'a ShardSource, LogPosition)> + Clone,
    connection: ConnectionId,
    user: UserId,
) -> Cursors {
    let indexes = sources.clone().map(|(source, cursor)| (source, cursor.index));
    let confirm = |(shard, index)| {
        let (source, cursor) = sources.find(|(source, _)| source.shard() == shard)?;
        Some((shard, LogPosition { index, term: source.confirm(cursor, index)? }))
    };
    ShardSource::subscribe_where_unchanged(indexes, connection, user).into_iter().filter_map(confirm).collect()
}

/// Starts resuming connections at sources on this node, each after its position. Calls `confirm` for each source, with
/// the position up to which they then have everything.
pub(super) fn resume_at(
    sources: Vec<(SourceId, Arc<ShardSource>, LogPosition)>,
    connections: Arc<[(ConnectionId, UserId)]>,
    confirm: impl Fn(SourceId, LogPosition) + Clone + Send + 'static,
) {
    tokio::spawn(async move {
        let replicas: Vec<&ShardSource> = sources.iter().map(|(_, replica, _)| &**replica).collect();
        let resume = ShardSource::prepare_resume(&replicas, &connections).await;
        for (id, replica, after) in sources {
            let (resume, confirm) = (resume.clone(), confirm.clone());
            tokio::spawn(async move {
                let upto = replica.resume_prepared(&resume, after).await;
                confirm(id, replica.position_of(upto));
            });
        }
    });
}
