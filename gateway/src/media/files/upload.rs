//! Uploads through any node.
//!
//! Invariants:
//!
//! - Every request of an upload goes to the node that the file's row names, so the upload resumes through any node. If
//!   that node is down or leaving, the row is changed first, and the upload starts again.
//! - An upload is acknowledged only once it is verified, durable and recorded in the log. By then it is on a majority
//!   of its shard's nodes or, if this node has a bucket, in the bucket.

use bytes::BytesMut;
use fanout::media_store::{MediaStore, UPLOAD_TAKES};
use fanout::{Code, RequestError};
use futures::StreamExt;
use logstore::id::MediaId;
use sequencer::state::MediaRow;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::copies::Copies;
use super::{Files, or_empty};
use crate::media::call::{Action, CHUNK_BYTES, Chunks, FileCall, FileReply, FileResult, unavailable};
use crate::media::directory::{MediaDirectory, PartialUpload, StoredFile, UploadError};
use crate::media::node_store::run_blocking;

impl Files {
    pub(super) async fn route_upload(&self, call: FileCall, content: Option<Chunks>) -> FileResult {
        let (media, nodes) = (MediaId(call.media), &self.store.nodes);
        let row = self.live_row(media).await?;
        if row.is_uploaded && call.action() == Action::UploadOffset {
            return Ok(FileReply::of_size(Some(row.about.size)));
        }
        let node = nodes.upload_node(media, Some(row.place), self.has_bucket());
        if node != row.place && !row.is_uploaded {
            self.service.redirect_upload(media, &row, node).await?;
            if call.offset > 0 {
                return Err(unavailable("the upload has moved to another node; ask for its offset again"));
            }
        }
        if node == nodes.here {
            return self.upload_here(&call, &row, content).await;
        }
        match nodes.peers.call(node, call.clone(), content).await {
            // A node counts as running for some seconds after it has stopped. A client that resumes need not wait.
            Err(fault) if fault.code == Code::Unavailable && call.action() == Action::UploadOffset => {
                self.service.redirect_upload(media, &row, nodes.here).await?;
                self.upload_here(&call, &row, None).await
            }
            answer => answer,
        }
    }

    pub(super) async fn upload_here(&self, call: &FileCall, row: &MediaRow, content: Option<Chunks>) -> FileResult {
        let media = MediaId(call.media);
        if call.action() == Action::UploadOffset {
            return self.upload_offset(media, row).await.map(FileReply::of_size);
        }
        let guard = self.store.directory.locks.acquire(media).await;
        let (wanted, size, hash, from) = (guard.takeover_token(), row.about.size, row.about.hash, call.offset);
        let incoming =
            self.store.in_directory(move |directory| directory.begin_upload(guard, size, hash, from)).await?;
        let written = watch::Sender::new(incoming.received());
        let copies = self.start_copies(media, size, written.subscribe());
        let incoming = receive(incoming, or_empty(content), &wanted, |part| drop(written.send_replace(part))).await?;
        run_blocking(move || incoming.finish()).await?;
        self.complete_upload(media, row, copies).await.map(|()| FileReply::default())
    }

    /// Stores a copy of another node's file, replacing any that is here.
    pub(super) async fn receive_copy(&self, media: MediaId, content: Chunks) -> Result<(), RequestError> {
        let guard = self.store.directory.locks.acquire(media).await;
        // The row is read under the lock: a deletion either shows in it, or takes the lock and removes the copy.
        let known = self.sequencer()?.owner_of_media(media).look(|state| state.media(media).cloned()).await?;
        let row = match known.filter(MediaRow::is_there) {
            Some(row) => row,
            None => self.live_row(media).await?,
        };
        let (wanted, size, hash) = (guard.takeover_token(), row.about.size, row.about.hash);
        let incoming = self.store.in_directory(move |directory| directory.begin_upload(guard, size, hash, 0)).await?;
        let incoming = receive(incoming.without_resuming(), content, &wanted, drop).await?;
        run_blocking(move || incoming.finish()).await?;
        self.move_to_bucket(media, &row).await
    }

    /// Returns how much of an upload is stored. Cancels any request still uploading it, on the assumption that the
    /// client has lost that request and wants to resume.
    async fn upload_offset(&self, media: MediaId, row: &MediaRow) -> Result<Option<u64>, RequestError> {
        let guard = self.store.directory.locks.acquire(media).await;
        let look = move |directory: &MediaDirectory| -> Result<_, UploadError> {
            let _guard = guard;
            Ok((directory.find(media)?, directory.received_bytes(media)?))
        };
        match self.store.in_directory(look).await? {
            (Some(file), _) => {
                let copies = self.start_copies(media, row.about.size, watch::channel(file).1);
                self.complete_upload(media, row, copies).await.map(|()| Some(row.about.size))
            }
            // The file is verified when its last byte arrives, so the client must send at least that byte. An empty
            // file has no offset, because 0 would mean that the upload is complete.
            (None, received) => Ok(row.about.size.checked_sub(1).map(|last| received.min(last))),
        }
    }

    /// Makes a file durable that is complete in the directory, and records that it has been uploaded.
    async fn complete_upload(&self, media: MediaId, row: &MediaRow, mut copies: Copies) -> Result<(), RequestError> {
        let recording = async {
            match self.has_bucket() {
                true => self.move_to_bucket(media, row).await?,
                false => copies.until_majority(&self.store.nodes).await?,
            }
            self.service.record_upload(media, self.store.place()).await
        };
        let recorded = recording.await;
        if recorded.is_ok() && !self.has_bucket() {
            copies.finish_in_background(&self.store.nodes, self.catch_up.clone());
        }
        if recorded.as_ref().is_err_and(|fault| fault.code == Code::NoSuchMedia) {
            self.store.remove_abandoned(media).await?;
        }
        recorded
    }
}

/// Writes an upload's content to its file in chunks. Data already received is also written if the request is
/// interrupted or another request takes over the upload. `on_written` gets the received part after each write.
async fn receive(
    mut incoming: PartialUpload,
    mut content: Chunks,
    wanted: &CancellationToken,
    on_written: impl Fn(StoredFile),
) -> Result<PartialUpload, RequestError> {
    let (end, mut piece) = (Instant::now() + UPLOAD_TAKES, BytesMut::new());
    loop {
        let next = tokio::select! {
            next = content.next() => next.transpose(),
            () = wanted.cancelled() => Err("another request has taken over this upload".into()),
            () = tokio::time::sleep_until(end) => Err("the upload timed out".into()),
        };
        let is_over = !matches!(next, Ok(Some(_)));
        piece.extend_from_slice(next.as_ref().ok().and_then(Option::as_deref).unwrap_or_default());
        if is_over || piece.len() >= CHUNK_BYTES {
            let bytes = piece.split();
            incoming = run_blocking(move || incoming.append(&bytes).map(|()| incoming)).await?;
            on_written(incoming.received());
        }
        match next {
            Err(why) => return Err(RequestError::new(Code::BadBody, why)),
            Ok(None) => return Ok(incoming),
            Ok(Some(_)) => {}
        }
    }
}
