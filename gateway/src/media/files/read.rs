//! Reads a file from wherever it is.
//!
//! Invariant: a node looks in its directory before the bucket. A file moves in the same direction, and is deleted only
//! after it has arrived, so a move never hides it.

use bytes::Bytes;
use fanout::{Code, RequestError};
use logstore::id::{MediaId, NodeId, TimeMs};
use sequencer::state::MediaRow;

use super::Files;
use crate::media::call::{Action, CHUNK_BYTES, FileCall, FileReply, FileResult, unavailable};
use crate::media::directory::{MediaDirectory, UploadError};
use crate::media::node_store::bucket_error;
use crate::media::nodes::BUCKET;

/// The item of the cluster metadata that holds the time at which the operator last accepted a loss of files.
const GIVEN_UP_KEY: &str = "media-given-up";

impl Files {
    /// Records that backups and scrubs need not find those of the present files that no node has any more.
    pub(crate) async fn accept_loss(&self) -> Result<(), RequestError> {
        let sequencer = self.sequencer()?;
        let now = sequencer.clock().now().0.to_string();
        Ok(sequencer.tell(GIVEN_UP_KEY, Some(&now)).await?)
    }

    /// The cluster map has the losses that releases before 0.5.0 accepted.
    pub(super) fn is_given_up(&self, row: &MediaRow) -> bool {
        let Ok(sequencer) = self.sequencer() else { return false };
        let accepted = sequencer.facts().get(GIVEN_UP_KEY).and_then(|time| time.parse().ok()).map(TimeMs);
        accepted.is_some_and(|time| row.idle_since.min(row.until) <= time)
            || sequencer.cluster_map().is_some_and(|map| map.has_given_up_media(row.place))
    }

    /// Reads a chunk for a backup. `None` if no directory is meant to have the file: it is deleted, given up or in S3.
    pub(crate) async fn read_for_backup(&self, media: MediaId, offset: u64) -> Result<Option<Bytes>, RequestError> {
        let Some(row) = self.row(media).await?.filter(MediaRow::is_there) else { return Ok(None) };
        if self.store.current_place(media, &row).await.ok().is_none_or(|place| place == BUCKET) {
            return Ok(None);
        }
        let length = row.about.size.saturating_sub(offset);
        if length == 0 {
            return Ok(Some(Bytes::new()));
        }
        if offset == 0 {
            // The backup checks what it receives, so it reports a file that cannot be repaired.
            let is_here = self.is_in_directory(media).await;
            let _ = if is_here { self.repair_here(media).await } else { self.repair_everywhere(media).await };
        }
        match self.read_anywhere(FileCall { offset, length, ..FileCall::new(Action::Read, media) }).await {
            Err(fault) if fault.code == Code::NoSuchMedia && self.is_given_up(&row) => Ok(None),
            read => read.map(|reply| Some(reply.bytes)),
        }
    }

    async fn is_in_directory(&self, media: MediaId) -> bool {
        self.on_disk(move |directory| directory.find(media)).await.is_ok_and(|file| file.is_some())
    }

    /// The other nodes that may have a file, the likeliest first. Those that are down come last.
    pub(super) fn possible_sources(&self, media: MediaId) -> Vec<NodeId> {
        let nodes = &self.store.nodes;
        let (layout, mut others) = (nodes.layout(), nodes.others());
        others.sort_by_cached_key(|node| (!nodes.is_running(*node), !layout.holders(media).voters.contains(node)));
        others
    }

    pub(super) async fn read_anywhere(&self, call: FileCall) -> FileResult {
        let mut failure = match self.read_here(&call).await {
            Ok(Some(reply)) => return Ok(reply),
            missed => missed.err(),
        };
        let (nodes, media) = (&self.store.nodes, MediaId(call.media));
        let is_only_in_bucket = self.live_row(media).await?.place == BUCKET && self.has_bucket();
        for node in if is_only_in_bucket { Vec::new() } else { self.possible_sources(media) } {
            if !nodes.is_running(node) {
                return Err(
                    failure.unwrap_or_else(|| unavailable(format!("node {node}, which may have this file, is down")))
                );
            }
            match nodes.peers.call(node, call.clone(), None).await {
                Ok(reply) => return Ok(reply),
                Err(fault) if fault.code == Code::NoSuchMedia => {}
                Err(fault) => failure = failure.or(Some(fault)),
            }
        }
        Err(failure.unwrap_or_else(|| RequestError::new(Code::NoSuchMedia, "the file is missing from the media store")))
    }

    /// Reads a file's size or a chunk of it from this node's directory or bucket. `None` if neither has the file.
    pub(super) async fn read_here(&self, call: &FileCall) -> Result<Option<FileReply>, RequestError> {
        let (media, offset, length) = (MediaId(call.media), call.offset, call.length.min(CHUNK_BYTES as u64));
        let wants_size = call.action() == Action::Size;
        let read = move |directory: &MediaDirectory| -> Result<_, UploadError> {
            Ok(match directory.find(media)? {
                Some(file) if wants_size => Some(FileReply::of_size(Some(file.len))),
                Some(file) => Some(FileReply::of_bytes(file.read(offset, length as usize)?.into())),
                None => None,
            })
        };
        let found = self.store.in_directory(read).await?;
        let Some(bucket) = self.store.bucket.as_ref().filter(|_| found.is_none()) else { return Ok(found) };
        if wants_size {
            return Ok(bucket.size(media).await.map_err(bucket_error)?.map(|size| FileReply::of_size(Some(size))));
        }
        let bytes = bucket.read(media, offset..offset.saturating_add(length)).await.map_err(bucket_error)?;
        Ok(bytes.map(FileReply::of_bytes))
    }
}
