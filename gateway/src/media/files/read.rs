//! Reads a file from wherever it is.
//!
//! Invariant: a node looks in its directory before the bucket. A file moves in the same direction, and is deleted only
//! after it has arrived, so a move never hides it.

use bytes::Bytes;
use fanout::{Code, RequestError};
use logstore::id::MediaId;
use sequencer::state::MediaRow;

use super::Files;
use crate::media::call::{Action, CHUNK_BYTES, FileCall, FileReply, FileResult, unavailable};
use crate::media::directory::{MediaDirectory, UploadError};
use crate::media::node_store::{bucket_error, node_down_error};

impl Files {
    /// Reads a chunk for a backup. `None` if no directory is meant to have the file: it is deleted, given up or in S3.
    pub(crate) async fn read_for_backup(&self, media: MediaId, offset: u64) -> Result<Option<Bytes>, RequestError> {
        let Some(row) = self.row(media).await?.filter(MediaRow::is_there) else { return Ok(None) };
        let place = self.store.current_place(media, &row).await.ok();
        if place.and_then(|place| self.store.nodes.holder(place)).is_none() {
            return Ok(None);
        }
        let length = row.about.size.saturating_sub(offset);
        let call = FileCall { offset, length, ..FileCall::new(Action::Read, media) };
        Ok(Some(if length == 0 { Bytes::new() } else { self.read_anywhere(call).await?.bytes }))
    }

    pub(super) async fn read_anywhere(&self, call: FileCall) -> FileResult {
        let mut failure = match self.read_here(&call).await {
            Ok(Some(reply)) => return Ok(reply),
            missed => missed.err(),
        };
        let nodes = &self.store.nodes;
        let holder = nodes.holder(self.live_row(MediaId(call.media)).await?.place);
        // After the holder, ask the others: a node that got a new disk has left its files with its heir.
        let mut asked = if holder.is_none() && self.has_bucket() { Vec::new() } else { nodes.others() };
        asked.sort_by_key(|node| Some(*node) != holder);
        if let Some(holder) = holder.filter(|holder| *holder != nodes.here && !asked.contains(holder)) {
            failure = Some(match nodes.peers.running(holder) {
                Some(_) => unavailable(format!("node {holder}, which stores this file, must be upgraded to relay it")),
                None => node_down_error(holder),
            });
        }
        for node in asked {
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
