//! Sends an upload to the other nodes of its shard while it arrives.
//!
//! Invariants:
//!
//! - Each copy is read back from this node's file, a chunk at a time. So a slow node holds up neither the client nor the
//!   other copies, and memory does not grow with the file.
//! - A node answers only once it has verified and synced its copy.
//! - A node that has missed its copy is told to catch up.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fanout::{Code, RequestError};
use futures::{StreamExt, stream};
use logstore::id::{MediaId, NodeId};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Files;
use super::catch_up::CatchUp;
use crate::media::call::{Action, CHUNK_BYTES, Chunks, FileCall, FileResult, unavailable};
use crate::media::directory::StoredFile;
use crate::media::node_store::run_blocking;
use crate::media::nodes::Nodes;

/// How long the copies may take once this node has the file, besides a second for each MiB.
const COPY_TIMEOUT: Duration = Duration::from_secs(15);
/// The uploads whose last copies go on after the acknowledgement. Beyond that, the slow nodes catch up by themselves.
static FINISHING: Semaphore = Semaphore::const_new(64);

/// The copies of one upload. Dropping this ends those in progress.
pub(super) struct Copies {
    media: MediaId,
    size: u64,
    written: watch::Receiver<StoredFile>,
    sending: JoinSet<(NodeId, FileResult)>,
    /// The nodes that have the file, counting this one.
    stored: BTreeSet<NodeId>,
}

impl Files {
    /// Starts the copies of a file of `size` bytes, of which this node has `written` a part.
    pub(super) fn start_copies(&self, media: MediaId, size: u64, written: watch::Receiver<StoredFile>) -> Copies {
        let nodes = &self.store.nodes;
        let mut copies = Copies { media, size, written, sending: JoinSet::new(), stored: [nodes.here].into() };
        if !self.has_bucket() {
            let layout = nodes.layout();
            let running = layout.holders(media).all.iter().copied().filter(|node| nodes.is_running(*node));
            copies.send_to(running, nodes);
        }
        copies
    }
}

impl Copies {
    /// Waits until a majority of the shard's voters has the file. This node must have it.
    pub(super) async fn until_majority(&mut self, nodes: &Nodes) -> Result<(), RequestError> {
        let late = || unavailable("the other nodes have not stored the file in time; resume the upload");
        timeout(self.time_limit(), self.collect_majority(nodes)).await.map_err(|_| late())?
    }

    /// Lets the remaining copies finish.
    pub(super) fn finish_in_background(mut self, nodes: &Nodes, catch_up: Arc<CatchUp>) {
        let (layout, permit) = (nodes.layout(), FINISHING.try_acquire());
        tokio::spawn(async move {
            if permit.is_ok() {
                let _ = timeout(self.time_limit(), async { while self.next_answer().await.is_some() {} }).await;
            }
            catch_up.report_lagging(layout.holders(self.media).all.difference(&self.stored).copied());
        });
    }

    async fn collect_majority(&mut self, nodes: &Nodes) -> Result<(), RequestError> {
        let (mut failure, mut may_retry) = (None, true);
        loop {
            // The shard may move while the file arrives.
            let mut voters = nodes.layout().holders(self.media).voters.clone();
            voters.retain(|node| nodes.has_media(*node));
            if 2 * voters.intersection(&self.stored).count() > voters.len() {
                return Ok(());
            }
            match self.next_answer().await {
                Some(answer) => failure = answer.err().or(failure),
                None if std::mem::take(&mut may_retry) => self.send_to(voters, nodes),
                None => return Err(no_majority_error(failure)),
            }
        }
    }

    fn send_to(&mut self, targets: impl IntoIterator<Item = NodeId>, nodes: &Nodes) {
        for node in targets.into_iter().filter(|node| !self.stored.contains(node)) {
            let content = follow(self.written.clone(), self.size);
            let answer = nodes.peers.call(node, FileCall::new(Action::Copy, self.media), Some(content));
            self.sending.spawn(async move { (node, answer.await) });
        }
    }

    /// Returns `None` if no copy is in progress.
    async fn next_answer(&mut self) -> Option<Result<(), RequestError>> {
        let (node, answer) = self.sending.join_next().await?.ok()?;
        self.stored.extend(answer.is_ok().then_some(node));
        Some(answer.map(drop))
    }

    fn time_limit(&self) -> Duration {
        COPY_TIMEOUT + Duration::from_secs(self.size >> 20)
    }
}

/// The content of a file of `size` bytes, as it is written.
fn follow(written: watch::Receiver<StoredFile>, size: u64) -> Chunks {
    let next = move |(mut written, offset): (watch::Receiver<StoredFile>, u64)| async move {
        if offset == size {
            return Ok(None);
        }
        let part = written.wait_for(|part| part.len > offset).await.map(|part| part.clone());
        let part = part.map_err(|_| "the upload was interrupted".to_owned())?;
        let chunk = run_blocking(move || part.read(offset, CHUNK_BYTES)).await.map_err(|error| error.to_string())?;
        let end = offset + chunk.len() as u64;
        Ok::<_, String>(Some((Bytes::from(chunk), (written, end))))
    };
    stream::try_unfold((written, 0), next).boxed()
}

fn no_majority_error(failure: Option<RequestError>) -> RequestError {
    match failure {
        Some(fault) if matches!(fault.code, Code::NoSpace | Code::NoSuchMedia) => fault,
        Some(fault) => unavailable(format!("too few nodes have stored the file: {}", fault.message)),
        None => unavailable("too few nodes have stored the file"),
    }
}
