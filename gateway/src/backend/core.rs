//! The gateway's interface to the core: the component that stores, orders and delivers messages, in this process or
//! another.
//!
//! A connection knows only frames, tokens, limits and its own position in each shard's log. It forwards everything else
//! to a [`Core`], by operation code. A business rule can therefore be changed, and its process restarted, without
//! dropping connections.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fanout::RequestError;
use fanout::service::{CheckedRequest, Done, Outgoing, SendOutcome};
use fanout::tail::{Device, GatewayId, Listener, Subscription};
use futures::future::BoxFuture;
use logstore::id::{ConnectionId, ConversationId, HistoryId, ShardId, UserId};
use sequencer::state::{LogPosition, TermId};
use sequencer::{ProposalError, Shard, ShardTable};

use super::caller::Caller;
use super::handles::ConnectionHandle;
use super::missed::Missed;
use crate::auth::Role;
use crate::wire::operation::Operation;
use crate::wire::proto::WebPush;

/// A response body, or an error.
pub type Answer = Result<Bytes, RequestError>;

pub(crate) fn unknown_operation(number: impl std::fmt::Display) -> RequestError {
    RequestError::new(fanout::Code::UnknownOperation, format!("unknown operation {number}"))
}

/// A connection's position in each of several shards, in ascending shard order.
pub type Cursors = Vec<(ShardId, LogPosition)>;

/// The reason a subscription failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SubscribeError {
    /// The client's sync cursor is not in the shard's log, even though a linearizable read brought the replica up to
    /// date.
    NotInLog,
    /// Any failure to subscribe that has no variant of its own. The subscription must be retried.
    Refused(RequestError),
}

/// How long to wait for a linearizable read when a client's sync cursor is ahead of the local replica. Meanwhile the
/// request holds one of the gateway's permits for concurrent subscriptions.
const READ_BARRIER_TIMEOUT: Duration = Duration::from_millis(500);

impl SubscribeError {
    /// Classifies a failed subscription. If the client's sync cursor is not in the local replica's log, waits for the
    /// replica to catch up first, so that a lagging replica does not make a valid cursor look invalid.
    pub(super) async fn classify(fault: RequestError, shard: &Shard, cursor: LogPosition) -> SubscribeError {
        let is_in_log = || shard.read(|state, _| state.own_row().terms.contains(cursor, state.applied()));
        if is_in_log() {
            return SubscribeError::Refused(fault);
        }
        match tokio::time::timeout(READ_BARRIER_TIMEOUT, shard.fresh()).await {
            Ok(Ok(())) if !is_in_log() => SubscribeError::NotInLog,
            Ok(Ok(())) => SubscribeError::Refused(fault),
            _ => SubscribeError::Refused(ProposalError::NotLeading.into()),
        }
    }
}

/// Everything that a gateway needs from a core.
///
/// Contract:
///
/// - Before making requests for a caller, the gateway must register the caller's token for the connection with
///   [`Core::register_token`]. A remote core node trusts no other evidence of identity.
/// - One connection's messages reach each shard in the order of the [`Core::send`] calls.
/// - Every request is answered exactly once. If the core node is lost, the request fails with an error, and can be
///   retried with the same id.
/// - A shard's deliveries arrive in log order. Missed deliveries are signalled by a reset, after which connections
///   resubscribe. A delivery may arrive before the response to the subscription that caused it.
pub(crate) trait Core: Send + Sync + 'static {
    /// The cluster's history id, which identifies one timeline of its data. A restore starts a new one.
    fn history(&self) -> HistoryId;

    /// The Web Push parameters for clients, if the core nodes have such a provider.
    fn web_push(&self) -> Option<WebPush>;

    /// The newest shard table that the gateway knows. [`super::GatewayHandle::shards_split`] follows each change.
    fn shard_table(&self) -> Arc<ShardTable>;

    /// The shard that stores a conversation.
    fn shard_of(&self, conversation: ConversationId) -> ShardId;

    /// Whether the cluster is known to build the place index, by which a user's home shard lists their other shards
    /// ([`Missed::places`]). If not, connections subscribe to all shards.
    fn uses_place_index(&self) -> bool;

    /// Whether the core node verifies each caller's token and returns a proof of that, so that the gateway need not
    /// verify the token.
    fn verifies_tokens(&self) -> bool;

    /// Registers the token presented on a connection, before any request is made for that caller. If this core
    /// [verifies](Core::verifies_tokens) tokens itself, the token may be unverified. Otherwise the gateway has already
    /// verified it.
    fn register_token(&self, connection: &dyn ConnectionHandle, token: &str);

    /// Answers a request synchronously if possible. If this returns `None`, the caller must use [`Core::answer`]
    /// instead, which may repeat the work done here.
    fn answer_now(&self, caller: Caller, operation: Operation, body: &Bytes) -> Option<Answer>;

    /// Answers a request asynchronously. Called while the requesting connection is still open. Nothing is executed
    /// until the future is polled.
    fn answer(self: Arc<Self>, caller: Caller, operation: Operation, body: Bytes) -> BoxFuture<'static, Answer>;

    /// Like [`Core::answer`], for an operation that this build does not know. A newer core node may, and decides who may
    /// request it. The request is not repeated if its answer is lost, because it may have side effects.
    fn answer_unknown(self: Arc<Self>, caller: Caller, number: u16, body: Bytes) -> BoxFuture<'static, Answer>;

    /// Accepts a `delivered` or `read` request if this process can check it from memory. If this returns `None`, nothing
    /// has changed, and the caller must use [`Core::answer`] instead.
    fn check_receipts(&self, caller: Caller, operation: Operation, body: &Bytes) -> Option<CheckedRequest<'_>>;

    /// Sends validated messages. `done` is called once, with one outcome per message in order, on a thread that must
    /// not block.
    fn send(&self, sender: UserId, origin: ConnectionId, messages: Vec<Outgoing>, done: Done);

    /// Like [`Core::send`], for a connection with a bot's token.
    fn send_as_bot(&self, sender: UserId, origin: ConnectionId, messages: Vec<Outgoing>, done: Done);

    /// Records in the audit log that a service key is about to send these messages as a user. Does nothing if the core
    /// node is remote, because such a node finds the key in the send's token.
    fn audit_send(&self, caller: Caller, messages: &[Outgoing]);

    /// Registers a device as connected, until it is detached.
    fn register_device(self: Arc<Self>, user: UserId, device: Arc<Device>);

    /// Subscribes a connection to the shards in `cursors`. Returns only the shards on which the connection is known to
    /// be up to date, each with the log index up to which it has missed nothing. On the other shards it may or may not
    /// have missed records.
    fn subscribe_to_all(&self, listener: Listener, user: UserId, cursors: Cursors) -> BoxFuture<'_, Cursors>;

    /// Subscribes a connection to one shard, and reads the records that the connection missed on that shard. `term`
    /// belongs to the subscription's cursor.
    fn subscribe(
        &self,
        shard: ShardId,
        subscription: Subscription,
        term: TermId,
    ) -> BoxFuture<'_, Result<Missed, SubscribeError>>;

    /// Stops deliveries to a connection, which may be subscribed to `shards`. Called when none of its subscription
    /// requests is in flight.
    fn detach(&self, gateway: GatewayId, connection: ConnectionId, user: UserId, shards: &[ShardId]);

    /// Releases the state of a closed connection that has sent messages.
    fn release_sender_state(&self, connection: ConnectionId);
}

/// Whether an operation leaves state on the node that holds the caller's device.
pub(crate) fn is_presence_request(operation: Operation) -> bool {
    matches!(operation, Operation::SetPresence | Operation::WatchPresence)
}

/// Whether an operation runs on the node that holds the caller's device. A user's request about their own devices takes
/// the same path as the device's registration, so that it cannot overtake it. An administrator or a service key has no
/// device, and its request must reach a node that knows its role.
pub(crate) fn runs_where_device_is(role: Role, operation: Operation) -> bool {
    let is_about_devices = matches!(operation, Operation::ListDevices | Operation::CloseDevices);
    is_presence_request(operation) || (is_about_devices && !matches!(role, Role::Admin | Role::ActAs(_)))
}

/// Inserts the errors of refused messages into the list of send outcomes, each at its message's original position.
pub(crate) fn merge_refusals(outcomes: Vec<SendOutcome>, refused: Vec<(usize, RequestError)>) -> Vec<SendOutcome> {
    let mut merged = Vec::with_capacity(outcomes.len() + refused.len());
    let mut outcomes = outcomes.into_iter();
    for (position, fault) in refused {
        merged.extend(outcomes.by_ref().take(position - merged.len()));
        merged.push(Err(fault));
    }
    merged.extend(outcomes);
    merged
}
