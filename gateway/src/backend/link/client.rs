//! The gateway's end of the link to one core node: opening its streams, and the requests that it carries.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use fanout::service::{Done, Outgoing, SendOutcome};
use fanout::tail::{Device, Resume, Subscription};
use fanout::{Code, RequestError};
use futures::{Stream, StreamExt, stream};
use logstore::id::{ConnectionId, NodeId, ShardId, UserId};
use metrics::{Counter, counter};
use parking_lot::Mutex;
use prost::Message;
use sequencer::LinkChannel;
use sequencer::state::TermId;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

use super::codec::ProstCodec;
use super::convert;
use super::core_address::CoreAddress;
use super::leaders::BucketRangeLeaders;
use super::live_stream::LiveStream;
use super::placement::Placement;
use super::proto::{self, answer, question};
use super::request_stream::{NoResponseReason, RequestStream};
use super::subscribers::SubscriberDecoder;
use super::{
    BATCH_BYTES, CONNECT_TIMEOUT, LINK_ID_METADATA_KEY, LIVE_METHOD_PATH, MESSAGE_BYTES_MAX, READS_METHOD_PATH,
    SENDS_METHOD_PATH, SOURCES_METADATA_KEY, status_report,
};
use crate::auth::{Role, TOKEN_PROOF_BYTES};
use crate::backend::trace_context::current_traceparent;
use crate::backend::{Answer, Caller, ConnectionHandle, Cursors, GatewayHandle, Missed, RequestId, SubscribeError};
use crate::wire::convert as wire;
use crate::wire::operation::Operation;

// A batch of resumed connections must fit in one message. Each connection needs about 18 bytes plus its token proof.
const _: () = assert!(BATCH_BYTES + (2 * 18 + 2 + TOKEN_PROOF_BYTES) * Resume::TOGETHER < MESSAGE_BYTES_MAX);

/// A connection to a core node, on which a link can be opened.
pub(crate) struct LinkTarget {
    node: NodeId,
    pub(super) channel: Channel,
    /// The headers that every call carries.
    pub(super) headers: MetadataMap,
}

impl LinkTarget {
    /// A node's port for standalone gateways.
    pub(crate) fn new(node: NodeId, channel: Channel) -> LinkTarget {
        LinkTarget { node, channel, headers: MetadataMap::new() }
    }

    /// The cluster port of another node.
    pub(crate) fn of_peer(node: NodeId, peer: LinkChannel) -> LinkTarget {
        LinkTarget { node, channel: peer.channel, headers: peer.identity }
    }
}

/// A link to a core. It carries the gateway's requests ("following" the core), or only sends, or only the
/// subscriptions and deliveries of sources.
pub(crate) struct CoreLink {
    node: NodeId,
    sends: Arc<RequestStream>,
    pub(super) reads: Arc<RequestStream>,
    /// A second stream of the `Sends` gRPC method, reserved for delivery and read receipts.
    receipts: Arc<RequestStream>,
    /// Cancelled when one of the streams ends.
    pub(super) broken: CancellationToken,
    /// Which node leads the shard of each range of hash buckets, as last reported by the core node.
    pub(super) leads: Mutex<Option<Arc<BucketRangeLeaders>>>,
    /// The cluster's core nodes, as the core last reported them.
    pub(super) cores: Mutex<Vec<CoreAddress>>,
    /// The nodes of each shard, as the core last reported them to a gateway that uses sources.
    pub(super) placement: watch::Sender<Option<Arc<Placement>>>,
    /// The link's sources that do not deliver, as the core last reported them.
    pub(super) unhealthy: Mutex<proto::UnhealthySources>,
    /// Why the core node is unwell, as it last reported. Empty if it is well.
    pub(super) ailment: Mutex<String>,
    /// Counts messages sent to this core node because it is the leader of their shard.
    led: Counter,
    /// The connection, which stays open while the link exists.
    channel: Channel,
}

/// The sender of a batch of messages.
#[derive(Clone, Debug)]
pub(crate) struct Sender {
    pub(crate) user: UserId,
    pub(crate) connection: ConnectionId,
    /// The user's token, or a proof from a core node that it has already verified that token.
    pub(crate) proof: Bytes,
}

impl CoreLink {
    /// Opens a link that reports the load of `gateway` to a core. It receives the cluster's layout from there.
    pub(crate) async fn follow(
        target: &LinkTarget,
        gateway: Weak<impl GatewayHandle>,
        process: status_report::GatewayProcess,
    ) -> Result<(Arc<CoreLink>, LiveStream), Status> {
        let reports = status_report::status_report_stream(gateway, process);
        CoreLink::open_streams(target, target.headers.clone(), reports).await
    }

    /// Opens a link for sends only, which receives no live deliveries.
    pub(crate) async fn open(target: &LinkTarget) -> Result<(Arc<CoreLink>, LiveStream), Status> {
        CoreLink::open_streams(target, target.headers.clone(), stream::pending()).await
    }

    /// Opens a link that delivers the shards for which a source is opened on it.
    pub(crate) async fn open_for_sources(target: &LinkTarget) -> Result<(Arc<CoreLink>, LiveStream), Status> {
        let mut headers = target.headers.clone();
        headers.insert(SOURCES_METADATA_KEY, MetadataValue::from_static("1"));
        CoreLink::open_streams(target, headers, stream::pending()).await
    }

    /// Opens the link's streams. The live update stream is opened first, so that the core node knows where to deliver
    /// before it receives any request.
    async fn open_streams(
        LinkTarget { node, channel, .. }: &LinkTarget,
        mut headers: MetadataMap,
        reports: impl Stream<Item = proto::Follow> + Send + 'static,
    ) -> Result<(Arc<CoreLink>, LiveStream), Status> {
        let id = format!("{:x}", rand::random::<u64>()).parse();
        let id = id.map_err(|_| Status::internal("the hexadecimal link id is not a valid gRPC metadata value"))?;
        headers.insert(LINK_ID_METADATA_KEY, id);
        let following = CancellationToken::new();
        let until = following.clone().cancelled_owned();
        let _following = following.drop_guard();
        let told = open_grpc_stream(channel, LIVE_METHOD_PATH, &headers, reports.take_until(until)).await?;
        let live = LiveStream { _following, told, crowds: SubscriberDecoder::default() };
        let line = Arc::new(CoreLink {
            node: *node,
            sends: Arc::default(),
            reads: Arc::default(),
            receipts: Arc::default(),
            broken: CancellationToken::new(),
            leads: Mutex::default(),
            cores: Mutex::default(),
            placement: watch::Sender::new(None),
            unhealthy: Mutex::default(),
            ailment: Mutex::default(),
            led: counter!("skein_sends_to_leaders_total", "node" => node.to_string()),
            channel: channel.clone(),
        });
        for (path, stream) in
            [(SENDS_METHOD_PATH, &line.sends), (READS_METHOD_PATH, &line.reads), (SENDS_METHOD_PATH, &line.receipts)]
        {
            let answers = open_grpc_stream(channel, path, &headers, stream.outgoing()).await;
            let answers = answers.inspect_err(|_| line.close())?;
            let (stream, broken) = (stream.clone(), line.broken.clone());
            tokio::spawn(async move {
                stream.read_responses(answers).await;
                broken.cancel();
            });
        }
        Ok((line, live))
    }

    /// The id of the node at the other end of the link.
    pub(crate) fn node(&self) -> NodeId {
        self.node
    }

    /// The connection to the core node.
    pub(super) fn channel(&self) -> &Channel {
        &self.channel
    }

    /// The target for another link over the same connection.
    pub(crate) fn target(&self) -> LinkTarget {
        LinkTarget::new(self.node, self.channel.clone())
    }

    /// Why the core node is a bad place for clients, if it is.
    pub(crate) fn ailment(&self) -> Option<String> {
        Some(self.ailment.lock().clone()).filter(|reason| !reason.is_empty())
    }

    /// The leader node of each shard, if the core node has reported the leaders to this gateway.
    pub(crate) fn leaders(&self) -> Option<Arc<BucketRangeLeaders>> {
        self.leads.lock().clone()
    }

    /// The cluster's core nodes. Empty until the core has reported them.
    pub(crate) fn cores(&self) -> Vec<CoreAddress> {
        self.cores.lock().clone()
    }

    /// The nodes of each shard, whenever the core reports them.
    pub(crate) fn watch_placement(&self) -> watch::Receiver<Option<Arc<Placement>>> {
        self.placement.subscribe()
    }

    /// Whether this link to the core node can still forward clients' messages.
    pub(crate) fn is_open(&self) -> bool {
        self.sends.is_open()
    }

    /// Adds to the count of messages that were sent directly to their shard's leader over this link.
    pub(crate) fn count_sent_to_leader(&self, messages: u64) {
        self.led.increment(messages);
    }

    /// Stops sending requests to the core node. Requests that were already sent still get their responses.
    pub(crate) fn finish(&self) {
        self.sends.finish();
        self.reads.finish();
        self.receipts.finish();
    }

    /// Closes the link's request streams without waiting for the requests in flight.
    pub(crate) fn close(&self) {
        self.sends.close();
        self.reads.close();
        self.receipts.close();
    }

    /// Sends an operation to the core node with the caller's credential. If the credential is a token, the node returns
    /// a verified-token proof to use in its place.
    pub(crate) async fn call(
        &self,
        caller: Caller,
        asker: Option<&impl ConnectionHandle>,
        operation: Operation,
        body: Bytes,
    ) -> Result<Answer, NoResponseReason> {
        self.call_by_number(caller, asker, operation.number(), body).await
    }

    /// Like [`CoreLink::call`], also for an operation that this build does not know.
    pub(crate) async fn call_by_number(
        &self,
        caller: Caller,
        asker: Option<&impl ConnectionHandle>,
        number: u16,
        body: Bytes,
    ) -> Result<Answer, NoResponseReason> {
        let credential = asker.map(|asker| asker.credential()).unwrap_or_default();
        let ask = proto::Ask {
            user: caller.user.0,
            admin: caller.role == Role::Admin,
            operation: u32::from(number),
            body,
            session: caller.session,
            sign_outs: caller.sign_outs,
            minted: caller.minted,
            connection: caller.connection.0,
            proof: credential.clone(),
            request_id: RequestId::current_number(),
            traceparent: current_traceparent(),
        };
        // Receipts use a separate stream. They are frequent and stay in flight while the core node batches them, so
        // they would fill a shared stream.
        let stream = match Operation::from_number(number) {
            Some(Operation::Delivered | Operation::Read) => &self.receipts,
            _ => &self.reads,
        };
        Ok(match stream.request(question::What::Ask(ask)).await? {
            answer::What::Body(body) => Ok(body),
            answer::What::Vouched(proto::Vouched { body, pass }) => {
                // Keep the proof that the token was verified only if the connection still uses that token. It may have
                // renewed it meanwhile.
                if let Some(asker) = asker.filter(|asker| asker.credential() == credential) {
                    asker.set_credential(&pass);
                }
                Ok(body)
            }
            answer::What::Refused(error) => Err(convert::fault(error)),
            _ => Err(mismatched_response()),
        })
    }

    /// Sends messages to the core node. Messages of successive calls are sent in the order of those calls.
    pub(crate) fn send(&self, sender: Sender, messages: Vec<Outgoing>, done: Done) {
        let count = messages.len();
        let messages = messages.into_iter().map(convert::encode_outgoing_message).collect();
        let Sender { user, connection, proof } = sender;
        let (request_id, traceparent) = (RequestId::current_number(), current_traceparent());
        let send = proto::Send { sender: user.0, origin: connection.0, messages, proof, request_id, traceparent };
        let reply =
            move |answer: Result<answer::What, NoResponseReason>| done(send_outcomes_from_response(answer, count));
        self.sends.enqueue_request(question::What::Send(send), Box::new(reply));
    }

    /// Subscribes a connection to many shards. Returns `None` if the request was unanswered or refused. Core nodes of
    /// older versions always refuse it.
    pub(crate) async fn subscribe_to_all(
        &self,
        connection: ConnectionId,
        user: UserId,
        cursors: Cursors,
        proof: Bytes,
    ) -> Option<Cursors> {
        let cursors = convert::encode_cursors(cursors);
        let announce = proto::AnnounceToAll { connection: connection.0, user: user.0, cursors, proof };
        match self.reads.request(question::What::AnnounceToAll(announce)).await.ok()? {
            answer::What::Unchanged(unchanged) => convert::decode_cursors(unchanged.as_of).ok(),
            _ => None,
        }
    }

    /// Subscribes a connection to one shard.
    pub(crate) async fn subscribe(
        &self,
        shard: ShardId,
        subscription: Subscription,
        term: TermId,
        proof: Bytes,
    ) -> Result<Missed, SubscribeError> {
        let announce = proto::Announce {
            shard: u32::from(shard.0),
            connection: subscription.connection.0,
            user: subscription.user.0,
            cursor: subscription.cursor.0,
            term: term.0.into(),
            bodies: subscription.bodies,
            proof,
        };
        let fault = match self.reads.request(question::What::Announce(announce)).await {
            Ok(answer::What::Attached(attached)) => match convert::decode_subscription_response(attached) {
                Ok(missed) => return Ok(missed),
                Err(_) => mismatched_response(),
            },
            Ok(answer::What::Behind(_)) => return Err(SubscribeError::NotInLog),
            Ok(answer::What::Refused(error)) => convert::fault(error),
            Ok(_) => mismatched_response(),
            Err(unanswered) => unanswered.into(),
        };
        Err(SubscribeError::Refused(fault))
    }

    /// Asks the core node to resume delivery to these connections, on each shard after its position. The live update
    /// stream confirms that for each shard.
    pub(crate) fn resume(&self, gateway: &impl GatewayHandle, connections: &[(ConnectionId, UserId)], after: Cursors) {
        let proofs = connections.iter().map(|(connection, _)| gateway.credential(*connection)).collect();
        let request = convert::encode_resume_request(connections, proofs, &convert::encode_cursors(after));
        self.reads.notify(question::What::Resume(request));
    }

    /// Reports to the core node that one of the user's devices is connected to this gateway.
    /// `home` names the source that holds the device.
    pub(crate) fn register_device(&self, user: UserId, device: &Device, home: ShardId, proof: Bytes) {
        let (device, home) = (Some(wire::device(device)), home.0.into());
        self.reads.notify(question::What::Here(proto::Here { user: user.0, device, proof, home }));
    }

    /// Stops deliveries to a connection from the sources of `shards`.
    pub(crate) fn detach(&self, connection: ConnectionId, user: UserId, shards: &[ShardId]) {
        let shards = shards.iter().map(|shard| shard.0.into()).collect();
        self.reads.notify(question::What::Detach(proto::Detach { connection: connection.0, user: user.0, shards }));
    }

    /// Tells the core node to free the state that it keeps for a closed connection's sends.
    pub(crate) fn release_sender_state(&self, connection: ConnectionId) {
        self.sends.notify(question::What::Forget(connection.0));
    }
}

fn send_outcomes_from_response(answer: Result<answer::What, NoResponseReason>, messages: usize) -> Vec<SendOutcome> {
    let fault = match answer {
        Ok(answer::What::Sent(reply)) => match convert::decode_send_outcomes(reply, messages) {
            Ok(outcomes) => return outcomes,
            Err(_) => mismatched_response(),
        },
        Ok(answer::What::Refused(error)) => convert::fault(error),
        Ok(_) => mismatched_response(),
        Err(unanswered) => unanswered.into(),
    };
    vec![Err(fault); messages]
}

fn mismatched_response() -> RequestError {
    RequestError::new(Code::Internal, "the core node returned a response of the wrong type")
}

/// Returns a connected gRPC client.
pub(super) async fn ready_grpc_client(channel: &Channel) -> Result<Grpc<Channel>, Status> {
    let mut grpc = Grpc::new(channel.clone())
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(grpc)
}

async fn open_grpc_stream<E, D>(
    channel: &Channel,
    path: &'static str,
    headers: &MetadataMap,
    items: impl Stream<Item = E> + Send + 'static,
) -> Result<Streaming<D>, Status>
where
    E: Message + 'static,
    D: Message + Default + 'static,
{
    let mut request = Request::new(items);
    *request.metadata_mut() = headers.clone();
    let opened = async {
        let mut grpc = ready_grpc_client(channel).await?;
        grpc.streaming(request, PathAndQuery::from_static(path), ProstCodec::<E, D>::default()).await
    };
    Ok(with_timeout(opened).await?.into_inner())
}

pub(super) async fn with_timeout<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let called = tokio::time::timeout(CONNECT_TIMEOUT, call).await;
    called.unwrap_or_else(|_| Err(Status::deadline_exceeded("the core node did not respond in time")))
}
