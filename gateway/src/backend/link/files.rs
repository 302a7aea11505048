//! The `File` call, which carries a [`FileCall`] and its content from a gateway or a node to a node.
//!
//! Invariants:
//!
//! - Files have their own connections, so they never delay messages. Flow control bounds what an upload buffers.
//! - Content counts as complete only if its last part says so.
//! - A gateway can do only what a signed URL allows.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use fanout::media_store::UPLOAD_TAKES;
use fanout::{Code, RequestError};
use futures::future::BoxFuture;
use futures::{FutureExt, Stream, StreamExt, stream};
use hashbrown::HashMap;
use logstore::id::NodeId;
use parking_lot::Mutex;
use sequencer::Sequencer;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::server::ClientStreamingService;
use tonic::{Request, Response, Status, Streaming};

use super::FILE_METHOD_PATH;
use super::client::{LinkTarget, ready_grpc_client};
use super::codec::ProstCodec;
use crate::backend::local::about::NodeMetadata;
use crate::media::{Chunks, FileCall, FileReply, FileResult, Files, Peer, Peers, SignedFiles, unavailable};
use crate::wire::convert;

/// Time limit of a call without content. It allows for the retries of a request to S3.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// One message of the request. The first has the call, and the others have its content.
#[derive(prost::Message)]
pub(super) struct FilePart {
    #[prost(message, optional, tag = "1")]
    call: Option<FileCall>,
    #[prost(bytes = "bytes", tag = "2")]
    bytes: Bytes,
    #[prost(bool, tag = "3")]
    is_last: bool,
}

/// The connections for file calls, one to each node.
#[derive(Default)]
pub(crate) struct FileConnections(Mutex<HashMap<NodeId, Arc<LinkTarget>>>);

impl FileConnections {
    /// Makes a call, and awaits `connect` first if there is no connection. The outer error means that the node did not
    /// answer.
    pub(crate) async fn call(
        &self,
        node: NodeId,
        connect: impl Future<Output = Result<LinkTarget, String>>,
        call: FileCall,
        content: Option<Chunks>,
    ) -> Result<FileResult, RequestError> {
        let silent = |why: &str| {
            tracing::debug!(node = node.0, why, "a file request to a node failed");
            // The node may come back at another address.
            self.0.lock().remove(&node);
            unavailable(format!("node {node} does not answer file requests"))
        };
        let known = self.0.lock().get(&node).cloned();
        let target = match known {
            Some(target) => target,
            None => {
                let new = Arc::new(connect.await.map_err(|why| silent(&why))?);
                self.0.lock().entry(node).or_insert(new).clone()
            }
        };
        let limit = if content.is_some() { UPLOAD_TAKES } else { CALL_TIMEOUT };
        let answered = tokio::time::timeout(limit, send(&target, call, content)).await;
        let mut reply = answered.map_err(|_| silent("timed out"))?.map_err(|status| silent(status.message()))?;
        Ok(reply.error.take().map_or(Ok(reply), |error| Err(convert::fault(error))))
    }
}

async fn send(target: &LinkTarget, call: FileCall, content: Option<Chunks>) -> Result<FileReply, Status> {
    let mut request = Request::new(encode_parts(call, content));
    *request.metadata_mut() = target.headers.clone();
    let (mut grpc, path) = (ready_grpc_client(&target.channel).await?, PathAndQuery::from_static(FILE_METHOD_PATH));
    Ok(grpc.client_streaming(request, path, ProstCodec::<FilePart, FileReply>::default()).await?.into_inner())
}

fn encode_parts(call: FileCall, content: Option<Chunks>) -> impl Stream<Item = FilePart> + Send + 'static {
    let first = FilePart { call: Some(call), is_last: content.is_none(), ..FilePart::default() };
    let rest = stream::unfold(content, |content| async move {
        let mut content = content?;
        Some(match content.next().await {
            Some(bytes) => (FilePart { bytes: bytes.ok()?, ..FilePart::default() }, Some(content)),
            None => (FilePart { is_last: true, ..FilePart::default() }, None),
        })
    });
    stream::iter([first]).chain(rest)
}

fn decode_content(parts: Streaming<FilePart>) -> Chunks {
    let next = |mut parts: Streaming<FilePart>| async move {
        match parts.message().await {
            Ok(Some(part)) => Ok((!part.is_last).then_some((part.bytes, parts))),
            _ => Err("the upload was interrupted".to_owned()),
        }
    };
    stream::try_unfold(parts, next).boxed()
}

/// A node's handler for the `File` call.
#[derive(Clone)]
pub(super) struct FileMethod {
    pub(super) files: Option<Arc<Files>>,
    pub(super) is_for_peers: bool,
}

impl FileMethod {
    async fn answer(self, mut parts: Streaming<FilePart>) -> Result<Response<FileReply>, Status> {
        let Some(FilePart { call: Some(call), is_last, .. }) = parts.message().await? else {
            return Err(Status::invalid_argument("the file request is empty"));
        };
        let content = (!is_last).then(|| decode_content(parts));
        let answer = match self.files {
            Some(files) if self.is_for_peers => files.call_here(call, content).await,
            Some(files) => files.call_signed(call, content).await,
            None => Err(RequestError::new(Code::NotAllowed, "media storage is disabled on this server")),
        };
        let refusal = |fault| FileReply { error: Some(convert::error(&fault)), ..FileReply::default() };
        Ok(Response::new(answer.unwrap_or_else(refusal)))
    }
}

impl ClientStreamingService<FilePart> for FileMethod {
    type Response = FileReply;
    type Future = BoxFuture<'static, Result<Response<FileReply>, Status>>;

    fn call(&mut self, request: Request<Streaming<FilePart>>) -> Self::Future {
        self.clone().answer(request.into_inner()).boxed()
    }
}

/// The other nodes, reached on their cluster ports.
pub(crate) struct FilePeers {
    sequencer: Weak<Sequencer>,
    connections: Arc<FileConnections>,
}

impl FilePeers {
    pub(crate) fn new(sequencer: &Arc<Sequencer>) -> FilePeers {
        FilePeers { sequencer: Arc::downgrade(sequencer), connections: Arc::default() }
    }
}

impl Peers for FilePeers {
    fn describe(&self, node: NodeId) -> Option<Peer> {
        let sequencer = self.sequencer.upgrade()?;
        let known = Some(NodeMetadata::of(node, &sequencer)).filter(|known| !known.version.is_empty())?;
        let store = NodeMetadata::media_store_of(node, &sequencer);
        let has_only_copies = NodeMetadata::has_only_copies(node, &sequencer);
        Some(Peer { url: Some(known.media).filter(|url| !url.is_empty()), store, has_only_copies })
    }

    fn call(&self, node: NodeId, call: FileCall, content: Option<Chunks>) -> BoxFuture<'static, FileResult> {
        let (sequencer, connections) = (self.sequencer.clone(), self.connections.clone());
        let connect = async move {
            let channel = sequencer.upgrade().and_then(|sequencer| sequencer.link_channel(node));
            Ok(LinkTarget::of_peer(node, channel.ok_or("it is not a node of this cluster")?))
        };
        async move { connections.call(node, connect, call, content).await? }.boxed()
    }
}
