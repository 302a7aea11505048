//! Copies the files of a node that leaves the cluster to its heir.
//!
//! The request to remove the node creates an item of cluster metadata, [`Sequencer::media_handover_key`]. The node
//! writes to it what the removal waits for and, once the heir has every file, the version of the cluster map. The
//! cluster retires the node only at that version, so a report never counts for another heir or a later removal.
//!
//! Invariants: the node acknowledges no upload to its directory once it knows of its removal. It keeps its own files,
//! so the removal can be cancelled. After a restart it skips the files that the heir has.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use fanout::{Code, RequestError};
use futures::{StreamExt, stream};
use logstore::id::{MediaId, NodeId};
use sequencer::Sequencer;
use sequencer::state::MediaRow;
use tokio::time::Instant;

use super::Files;
use super::scan::Scan;
use crate::media::call::{Action, CHUNK_BYTES, Chunks, FileCall};
use crate::media::directory::StoredFile;
use crate::media::node_store::run_blocking;
use crate::media::nodes::heir_of;

/// Interval at which a node checks whether it is leaving. The check reads only memory.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// Keeps a report within the size limit of cluster metadata.
const REASON_CHARS_MAX: usize = 220;

/// An heir, and the directory's count of stored files when the copy to that heir began.
type Copied = (NodeId, u64);

impl Files {
    /// Hands the files over whenever this node is leaving, for as long as `files` exists.
    pub(crate) async fn hand_over_when_leaving(files: Weak<Files>) {
        let mut copied = None;
        while let Some(files) = files.upgrade() {
            let pause = files.advance_handover(&mut copied).await;
            drop(files);
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns how long to wait before the next call.
    async fn advance_handover(&self, copied: &mut Option<Copied>) -> Duration {
        let Some((heir, map_version)) = self.requested_handover() else {
            *copied = None;
            return POLL_INTERVAL;
        };
        let wanted = Some((heir, self.store.directory.stored_count()));
        if *copied == wanted {
            self.report(&map_version.to_string()).await;
            return POLL_INTERVAL;
        }
        match self.copy_all(heir).await {
            Ok(is_complete) => {
                *copied = wanted.filter(|_| is_complete);
                Duration::ZERO
            }
            Err(fault) => {
                let why: String = fault.message.chars().take(REASON_CHARS_MAX).collect();
                let remedy = if fault.code == Code::Damaged { "" } else { "; --media-heir names another node" };
                self.report_wait(heir, &format!(", which fails: {why}{remedy}")).await;
                RETRY_DELAY
            }
        }
    }

    /// The heir and the version of the cluster map, if the cluster waits for this node's files.
    fn requested_handover(&self) -> Option<(NodeId, u64)> {
        let (sequencer, here) = (self.sequencer().ok()?, self.store.nodes.here);
        let map = sequencer.cluster_map()?;
        let heir = heir_of(&map, here)?;
        sequencer.facts().get(&Sequencer::media_handover_key(here)).map(|_| (heir, map.version()))
    }

    /// Returns false if the removal was cancelled or got another heir meanwhile.
    async fn copy_all(&self, heir: NodeId) -> Result<bool, RequestError> {
        let (mut scan, mut count, mut reported, mut outcome) = (Scan::default(), 0u64, Instant::now(), Ok(true));
        while let Some((media, row)) = self.next_file(&mut scan).await? {
            if self.requested_handover().is_none_or(|(current, _)| current != heir) {
                return Ok(false);
            }
            match self.copy_file(media, &row, heir).await {
                Ok(()) => count += 1,
                // The file has just been deleted.
                Err(fault) if fault.code == Code::NoSuchMedia => {}
                Err(fault) if fault.code == Code::Damaged => outcome = Err(fault),
                Err(fault) => return Err(fault),
            }
            if reported.elapsed() >= REPORT_INTERVAL {
                self.report_wait(heir, &format!(" ({count} so far)")).await;
                reported = Instant::now();
            }
        }
        outcome
    }

    async fn copy_file(&self, media: MediaId, row: &MediaRow, heir: NodeId) -> Result<(), RequestError> {
        let peers = &self.store.nodes.peers;
        match peers.call(heir, FileCall::new(Action::Size, media), None).await {
            Ok(found) if found.size == Some(row.about.size) => return Ok(()),
            Err(fault) if fault.code != Code::NoSuchMedia => return Err(fault),
            _ => {}
        }
        self.require_intact(media, row).await?;
        let Some(file) = self.on_disk(move |directory| directory.find(media)).await? else { return Ok(()) };
        peers.call(heir, FileCall::new(Action::Copy, media), Some(content_of(file))).await.map(drop)
    }

    async fn report_wait(&self, heir: NodeId, detail: &str) {
        self.report(&(Files::describe_handover(self.store.nodes.here, heir) + detail)).await;
    }

    /// Completes the sentence "waiting for ...".
    pub(crate) fn describe_handover(node: NodeId, heir: NodeId) -> String {
        format!("node {node} to copy its media files to node {heir}")
    }

    async fn report(&self, value: &str) {
        let Ok(sequencer) = self.sequencer() else { return };
        if let Err(error) = sequencer.tell(&Sequencer::media_handover_key(self.store.nodes.here), Some(value)).await {
            tracing::debug!(%error, "cannot report on the handover of the media files yet");
        }
    }
}

fn content_of(file: StoredFile) -> Chunks {
    let (offsets, file) = ((0..file.len).step_by(CHUNK_BYTES), Arc::new(file));
    let read = move |offset| {
        let file = file.clone();
        run_blocking(move || file.read(offset, CHUNK_BYTES))
    };
    stream::iter(offsets).then(read).map(|chunk| chunk.map(Bytes::from).map_err(|error| error.to_string())).boxed()
}
