//! The cluster's media files, as one node reaches them. This module dispatches each [`FileCall`].
//!
//! | File | Contents |
//! |---|---|
//! | `read` | finds a file in the directory, in the bucket or on another node |
//! | `upload` | routes an upload to its node, and stores it there |
//! | `copies` | sends an upload to the other nodes of its shard, and waits for a majority |
//! | `catch_up` | decides when to compare this node's files with those of the others |
//! | `compare` | does so, fetches the files that this node lacks, and drops those that it no longer needs |
//! | `upkeep` | verifies and repairs files for scrubs and downloads, and deletes those of an erased user |
//! | `lost` | finds the files that no node has |
//! | `avatar` | copies a picture without its location |
//! | `scan` | visits the files in the directory, and deletes stray ones |
//! | `to_bucket` | moves them to S3 |
//! | `backup` | sends them to the bucket of a backup |
//! | `watch` | checks the bucket at intervals |

mod avatar;
mod backup;
mod catch_up;
mod compare;
mod copies;
mod lost;
mod read;
mod scan;
mod to_bucket;
mod upkeep;
mod upload;
mod watch;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use fanout::media_store::UPLOAD_TAKES;
use fanout::service::Media;
use fanout::{Code, RequestError};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use logstore::id::{MediaId, NodeId, TimeMs};
use parking_lot::Mutex;
use sequencer::Sequencer;
use sequencer::state::MediaRow;

use self::catch_up::CatchUp;
pub(crate) use self::upkeep::Upkeep;
use super::call::{Action, Chunks, FileCall, FileReply, FileResult, SignedFiles, no_such_media, unavailable};
use super::node_store::NodeStore;
use crate::wire::proto::MediaMove;

pub(crate) struct Files {
    store: Arc<NodeStore>,
    service: Arc<Media>,
    catch_up: Arc<CatchUp>,
    /// The number of corrupt or lost files that the latest scrub could not repair.
    unrepaired: AtomicU64,
    /// The progress of the latest move to the bucket since this process started.
    moved: Mutex<Option<MediaMove>>,
    is_bucket_failing: Mutex<bool>,
    /// The avatars that this process has inspected, each with its copy if it has a location.
    inspected_avatars: Mutex<HashMap<MediaId, Option<MediaId>>>,
}

impl Files {
    pub(crate) fn new(store: Arc<NodeStore>, service: Arc<Media>) -> Arc<Files> {
        Arc::new(Files {
            store,
            service,
            catch_up: Arc::default(),
            unrepaired: AtomicU64::new(0),
            moved: Mutex::default(),
            is_bucket_failing: Mutex::default(),
            inspected_avatars: Mutex::default(),
        })
    }

    pub(crate) fn has_bucket(&self) -> bool {
        self.store.bucket.is_some()
    }

    /// Makes a call without a URL or content on `node`, which may be this one.
    pub(crate) async fn call_node(self: &Arc<Self>, node: NodeId, call: FileCall) -> FileResult {
        let nodes = &self.store.nodes;
        if node == nodes.here { self.call_here(call, None).await } else { nodes.peers.call(node, call, None).await }
    }

    /// Answers a node's call about this node's own files.
    pub(crate) async fn call_here(self: &Arc<Self>, call: FileCall, content: Option<Chunks>) -> FileResult {
        match call.action() {
            Action::Size | Action::Read => self.read_here(&call).await?.ok_or_else(no_such_media),
            Action::UploadOffset | Action::Upload => {
                let row = self.live_row(MediaId(call.media)).await?;
                self.upload_here(&call, &row, content).await
            }
            Action::Copy => self.receive_copy(MediaId(call.media), or_empty(content)).await.map(done),
            Action::List => self.list_here(call.offset).await,
            Action::Confirm => self.confirm_copy(MediaId(call.media)).await.map(done),
            Action::CatchUp => {
                self.catch_up.request();
                Ok(FileReply::default())
            }
            Action::Delete => self.delete_here(MediaId(call.media)).await.map(done),
            Action::Repair => self.repair_here(MediaId(call.media)).await.map(done),
            Action::StartMove => self.start_move().and_then(|()| self.move_progress()),
            Action::MoveProgress => self.move_progress(),
            Action::BackUp => self.back_up_here(call).await,
            Action::CheckUpload | Action::Unknown => Err(unknown_action_error()),
        }
    }

    async fn verify_and_route(&self, call: FileCall, content: Option<Chunks>) -> FileResult {
        let now = self.sequencer()?.clock().now();
        let (method, at) = match call.action() {
            Action::Size => ("GET", now),
            // Like an upload, a download only has to begin before its URL expires.
            Action::Read | Action::Repair => ("GET", TimeMs(now.0.saturating_sub(UPLOAD_TAKES.as_millis() as u64))),
            Action::CheckUpload | Action::UploadOffset | Action::Upload => ("PUT", now),
            _ => return Err(unknown_action_error()),
        };
        let media = self.store.key.verify(method, &call.url, at)?;
        let call = FileCall { media: media.0, url: String::new(), ..call };
        match call.action() {
            Action::Size | Action::Read => self.read_anywhere(call).await,
            Action::Repair => self.repair_everywhere(media).await.map(done),
            Action::CheckUpload => Ok(FileReply::default()),
            _ => self.route_upload(call, content).await,
        }
    }

    fn sequencer(&self) -> Result<Arc<Sequencer>, RequestError> {
        self.store.nodes.sequencer.upgrade().ok_or_else(|| unavailable("the node is stopping"))
    }

    /// Reads a file's row. Only an upload in progress needs the newest one, because only its place can change.
    async fn row(&self, media: MediaId) -> Result<Option<MediaRow>, RequestError> {
        let sequencer = self.sequencer()?;
        let shard = sequencer.owner_of_media(media);
        match shard.look(|state| state.media(media).cloned()).await? {
            Some(row) if row.is_uploaded || !row.is_there() => Ok(Some(row)),
            _ => Ok(shard.read_linearizable(|state| state.media(media).cloned()).await?),
        }
    }

    async fn live_row(&self, media: MediaId) -> Result<MediaRow, RequestError> {
        self.row(media).await?.filter(MediaRow::is_there).ok_or_else(no_such_media)
    }
}

impl SignedFiles for Files {
    fn call_signed(&self, call: FileCall, content: Option<Chunks>) -> BoxFuture<'_, FileResult> {
        self.verify_and_route(call, content).boxed()
    }
}

fn done((): ()) -> FileReply {
    FileReply::default()
}

fn or_empty(content: Option<Chunks>) -> Chunks {
    content.unwrap_or_else(|| stream::empty().boxed())
}

fn unknown_action_error() -> RequestError {
    RequestError::new(Code::NotAllowed, "this node does not accept that kind of file request")
}
