//! Collects the send requests that one read returned, so that they share the cost of a submission.
//!
//! Clients send one message per request. Such requests are joined into one batch for each shard, which is numbered,
//! proposed, tracked and answered as a whole. A request with several messages is a batch by itself.
//!
//! Invariants:
//!
//! - A round never waits for more requests. The caller submits it before it reads again or sleeps.
//! - Requests for different shards never share a batch, so a shard without a leader delays no other shard's acks.
//! - A conversation's messages are submitted in request order, and all of a round's requests have the same epoch.
//!   If a shard splits during a round, the children's batches begin after the parent's, and so follow them.
//! - A batch is within the limits of one request, so whatever accepts a request accepts a batch.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use fanout::RequestError;
use fanout::service::{check_count, limits_conversation_rate};
use logstore::id::{ShardId, UserId};

use super::send::{ConnectionSendState, RequestBatch, SendRequest, parse_send_body};
use crate::auth::Role;
use crate::backend::RequestId;
use crate::edge::connection::Connection;
use crate::edge::session::Gateway;
use crate::wire::frame::Header;
use crate::wire::send::SendBody;

/// The initial capacity of a batch. Room for this many requests takes no longer to allocate than room for one.
const BATCH_CAPACITY: usize = 8;

/// One connection's send requests that have been decoded but not submitted.
pub(super) struct SendRound {
    sends: Arc<ConnectionSendState>,
    epoch: u32,
    batches: Vec<(ShardId, RequestBatch)>,
    /// The request that is being added. Its list of messages is reused, or becomes that of a new batch.
    decoded: SendBody,
}

impl SendRound {
    pub(super) fn new(gateway: Arc<Gateway>, connection: Arc<Connection>) -> SendRound {
        let sends = ConnectionSendState::new(gateway, connection);
        SendRound { sends, epoch: 0, batches: Vec::new(), decoded: SendBody::default() }
    }

    /// Notes the role of the connection's token.
    pub(super) fn set_role(&self, role: Role) {
        self.sends.is_bot.store(matches!(role, Role::Bot(_)), Ordering::Relaxed);
    }

    /// Adds a request, which counts as in flight from now on. An error is the response to this request alone.
    pub(super) fn add(&mut self, sender: UserId, header: Header, body: Bytes) -> Result<(), RequestError> {
        let request = self.decode(header, body)?;
        if self.decoded.epoch != self.epoch {
            self.submit();
            self.sends.enter_epoch(self.decoded.epoch)?;
            self.epoch = self.decoded.epoch;
        }
        match self.shard_to_batch_for() {
            Some(shard) => self.add_to_batch(shard, sender, request),
            None => {
                self.submit();
                self.sends.submit(new_batch(&self.sends, sender, request, &mut self.decoded));
            }
        }
        Ok(())
    }

    /// Submits the requests that have been added, which ends the round.
    pub(super) fn submit(&mut self) {
        self.batches.drain(..).for_each(|(_, batch)| self.sends.submit(batch));
    }

    /// Frees the lists of an idle connection.
    pub(super) fn shrink(&mut self) {
        self.batches.shrink_to_fit();
        self.decoded = SendBody::default();
    }

    fn decode(&mut self, header: Header, body: Bytes) -> Result<SendRequest, RequestError> {
        let limits = self.sends.gateway.limits();
        self.decoded.messages.reserve(BATCH_CAPACITY);
        parse_send_body(&body, limits.batch_messages as usize, &mut self.decoded)?;
        let (count, wants_accepted) = (self.decoded.messages.len(), self.decoded.want_accepted);
        if let Some(fault) = check_count(limits, count) {
            return Err(fault);
        }
        let span = RequestId { connection: self.sends.connection.id(), number: header.request_id }.send_span();
        Ok(SendRequest { id: header.request_id, body, count, wants_accepted, span })
    }

    /// The shard of the decoded request, if the request may share a batch. It may not under a limit on a conversation's
    /// rate, which refuses all of a batch's messages to that conversation or none.
    fn shard_to_batch_for(&self) -> Option<ShardId> {
        let gateway = &self.sends.gateway;
        match &self.decoded.messages[..] {
            [only] if !limits_conversation_rate(gateway.limits()) => Some(gateway.core().shard_of(only.conversation)),
            _ => None,
        }
    }

    fn add_to_batch(&mut self, shard: ShardId, sender: UserId, request: SendRequest) {
        let limits = self.sends.gateway.limits();
        let has_room = |batch: &RequestBatch| {
            (batch.messages.len() as u64) < limits.batch_messages
                && (batch.in_flight.bytes() + request.body.len()) as u64 <= limits.frame_bytes
        };
        match self.batches.iter_mut().rfind(|(known, _)| *known == shard) {
            Some((_, batch)) if has_room(batch) => {
                batch.in_flight.add(request.body.len());
                batch.messages.extend(self.decoded.messages.pop());
                batch.requests.push(request);
            }
            _ => self.batches.push((shard, new_batch(&self.sends, sender, request, &mut self.decoded))),
        }
    }
}

fn new_batch(sends: &ConnectionSendState, sender: UserId, first: SendRequest, decoded: &mut SendBody) -> RequestBatch {
    let in_flight = sends.connection.begin(first.body.len());
    let mut requests = Vec::with_capacity(BATCH_CAPACITY);
    requests.push(first);
    RequestBatch { sender, requests, messages: std::mem::take(&mut decoded.messages), in_flight }
}
