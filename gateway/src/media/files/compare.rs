//! Compares this node's files with the lists of the other nodes. It fetches the files that it lacks, and drops those that
//! it no longer needs.
//!
//! Invariants:
//!
//! - A comparison holds one page of each node's list at a time, and reads only the rows of misplaced files.
//! - A copy is dropped only after every voter has confirmed that it votes and has an intact copy, and only if this node's
//!   layout has not changed meanwhile. So two nodes with different maps never both rely on the other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use fanout::{Code, RequestError};
use futures::future::{join_all, try_join_all};
use futures::{StreamExt, stream};
use logstore::id::{MediaId, NodeId, TimeMs};
use sequencer::state::MediaRow;

use super::Files;
use crate::media::call::{Action, CHUNK_BYTES, Chunks, FileCall, FileReply, FileResult, no_such_media, unavailable};
use crate::media::directory::list_position;
use crate::media::layout::Layout;
use crate::media::nodes::BUCKET;

/// A page of a list is as large as a chunk.
const PAGE_FILES: usize = CHUNK_BYTES / size_of::<u64>();
/// The number of files that a node fetches or drops at once.
const CONCURRENT_FILES: usize = 4;
/// A node that seems to be down is asked too, since this node may just have started, but it gets little time.
const SILENT_NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of a comparison.
#[derive(Default)]
pub(super) struct Outcome {
    /// The number of files that lacked a copy on a running voter.
    pub(super) short_files: u64,
    /// Whether this node still has copies that it should drop.
    pub(super) has_surplus: bool,
    /// Whether the comparison ended early, because the layout has changed.
    pub(super) is_outdated: bool,
    /// Whether a node that should have copies was left out, because it is down or uses the bucket.
    pub(super) is_partial: bool,
    pub(super) failure: Option<String>,
}

/// A comparison in progress.
struct Comparison<'a> {
    files: &'a Arc<Files>,
    layout: &'a Arc<Layout>,
    /// The nodes that have listed their files so far, counting this one.
    answering: Vec<NodeId>,
    /// The nodes that send files to the bucket instead of keeping them.
    with_bucket: BTreeSet<NodeId>,
    counts_before: TimeMs,
}

/// A file that is not on exactly the nodes that should have it.
struct Misplaced {
    media: MediaId,
    /// The nodes that have the file.
    sources: Vec<NodeId>,
    /// The answering nodes that should have it, but do not.
    lacking: Vec<NodeId>,
}

impl Files {
    /// Compares the files under `layout`. Those created from `counts_before` on are fetched, but do not count as short.
    pub(super) async fn compare(self: &Arc<Self>, layout: &Arc<Layout>, counts_before: TimeMs) -> Outcome {
        let nodes = &self.store.nodes;
        let mut answering = nodes.others();
        let with_bucket = answering.iter().copied().filter(|node| nodes.has_bucket(*node));
        let with_bucket = with_bucket.chain(self.has_bucket().then_some(nodes.here)).collect();
        answering.push(nodes.here);
        let staying = answering.iter().filter(|node| Some(**node) != layout.leaving).count();
        let mut comparison = Comparison { files: self, layout, answering, with_bucket, counts_before };
        let (mut outcome, mut next) = (Outcome::default(), Some(0));
        while let Some(from) = next.filter(|_| !outcome.is_outdated) {
            let misplaced;
            (misplaced, next) = comparison.next_page(from, &mut outcome).await;
            comparison.settle_all(misplaced, &mut outcome).await;
        }
        outcome.is_partial |= !comparison.with_bucket.is_empty();
        if 2 * comparison.answering.len() <= staying {
            outcome.failure.get_or_insert_with(|| "most nodes do not answer".into());
        }
        outcome
    }

    pub(super) async fn list_here(&self, from: u64) -> FileResult {
        let (page, next) = self.on_disk(move |directory| directory.page(from, PAGE_FILES)).await?;
        Ok(FileReply { listed: page.into_iter().map(|media| media.0).collect(), ..FileReply::of_size(next) })
    }

    /// Promises another node that it may drop its copy.
    pub(super) async fn confirm_copy(&self, media: MediaId) -> Result<(), RequestError> {
        let (nodes, row) = (&self.store.nodes, self.live_row(media).await?);
        self.verify_or_repair(media, &row).await?;
        let is_here = self.read_here(&FileCall::new(Action::Size, media)).await?.is_some();
        let votes = nodes.layout().holders(media).voters.contains(&nodes.here);
        if is_here && votes {
            Ok(())
        } else {
            Err(unavailable(format!("node {} does not keep the file yet", nodes.here)))
        }
    }

    /// Stores a copy from the first of `sources` that has the file intact.
    pub(super) async fn fetch(&self, media: MediaId, row: &MediaRow, sources: &[NodeId]) -> Result<(), RequestError> {
        let mut failure = no_such_media();
        for &source in sources {
            match self.receive_copy(media, self.content_at(source, media, row.about.size)).await {
                Ok(()) => return Ok(()),
                Err(fault) if matches!(fault.code, Code::NoSpace | Code::NoSuchMedia) => return Err(fault),
                Err(fault) => failure = unavailable(format!("file {media} of node {source}: {}", fault.message)),
            }
        }
        Err(failure)
    }

    fn content_at(&self, node: NodeId, media: MediaId, size: u64) -> Chunks {
        let store = self.store.clone();
        let read = move |offset| {
            let call = FileCall { offset, length: size - offset, ..FileCall::new(Action::Read, media) };
            store.nodes.peers.call(node, call, None)
        };
        let chunks = stream::iter((0..size).step_by(CHUNK_BYTES)).then(read);
        chunks.map(|reply| reply.map(|reply| reply.bytes).map_err(|fault| fault.message)).boxed()
    }
}

impl Comparison<'_> {
    /// Returns the misplaced files from the position `from` on, and the position at which to go on.
    async fn next_page(&mut self, from: u64, outcome: &mut Outcome) -> (Vec<Misplaced>, Option<u64>) {
        let asked = std::mem::take(&mut self.answering);
        let (mut sources, mut next) = (BTreeMap::<MediaId, Vec<NodeId>>::new(), None);
        let pages = join_all(asked.iter().map(|node| self.list(*node, from))).await;
        for (node, page) in asked.into_iter().zip(pages) {
            match page {
                Ok(page) => {
                    page.listed.into_iter().for_each(|media| sources.entry(MediaId(media)).or_default().push(node));
                    next = next.into_iter().chain(page.size).min();
                    self.answering.push(node);
                }
                Err(_) if self.may_be_silent(node) => outcome.is_partial |= !self.layout.joining.contains(&node),
                Err(fault) => {
                    outcome.failure = Some(format!("node {node} does not list its files ({})", fault.message))
                }
            }
        }
        sources.retain(|media, _| next.is_none_or(|next| list_position(*media) < next));
        (sources.into_iter().filter_map(|(media, sources)| self.misplaced(media, sources)).collect(), next)
    }

    async fn list(&self, node: NodeId, from: u64) -> FileResult {
        let nodes = &self.files.store.nodes;
        if node == nodes.here {
            return self.files.list_here(from).await;
        }
        let page = nodes.peers.call(node, FileCall { offset: from, ..FileCall::new(Action::List, MediaId(0)) }, None);
        if nodes.is_running(node) {
            return page.await;
        }
        tokio::time::timeout(SILENT_NODE_TIMEOUT, page).await.map_err(|_| unavailable("it is down"))?
    }

    fn may_be_silent(&self, node: NodeId) -> bool {
        let nodes = &self.files.store.nodes;
        let is_away = !nodes.is_running(node) || self.layout.joining.contains(&node);
        let would_take_files = Some(node) == self.layout.leaving && nodes.has_only_copies(node);
        is_away && Some(node) != self.layout.needed && !would_take_files
    }

    fn misplaced(&self, media: MediaId, sources: Vec<NodeId>) -> Option<Misplaced> {
        let lacks = |node: &NodeId| {
            self.answering.contains(node) && !sources.contains(node) && !self.with_bucket.contains(node)
        };
        let lacking = self.layout.holders(media).all.iter().copied().filter(lacks).collect();
        let file = Misplaced { media, sources, lacking };
        (!file.lacking.is_empty() || self.is_surplus(&file) || self.is_stranded(&file)).then_some(file)
    }

    /// Whether this node should drop its copy. A node that leaves keeps its files, so that it can be returned to service.
    fn is_surplus(&self, file: &Misplaced) -> bool {
        let here = self.files.store.nodes.here;
        let is_kept = self.layout.holders(file.media).all.contains(&here) || self.layout.leaving == Some(here);
        file.sources.contains(&here) && !is_kept && self.with_bucket.is_empty()
    }

    /// Whether only a leaving node has the file, and no voter will fetch it because they use the bucket.
    fn is_stranded(&self, file: &Misplaced) -> bool {
        file.sources.iter().all(|node| Some(*node) == self.layout.leaving)
            && self.layout.holders(file.media).voters.is_subset(&self.with_bucket)
    }

    async fn settle_all(&self, misplaced: Vec<Misplaced>, outcome: &mut Outcome) {
        for batch in misplaced.chunks(CONCURRENT_FILES) {
            if self.files.store.nodes.layout() != *self.layout {
                outcome.is_outdated = true;
                return;
            }
            for (file, settled) in batch.iter().zip(join_all(batch.iter().map(|file| self.settle(file))).await) {
                match settled {
                    Ok(Settled::Done) => {}
                    Ok(Settled::Short) => outcome.short_files += 1,
                    Ok(Settled::Surplus) => outcome.has_surplus = true,
                    Err(fault) if fault.code == Code::NoSuchMedia => {}
                    Err(fault) => {
                        outcome.short_files += u64::from(!file.lacking.is_empty());
                        outcome.failure = Some(fault.message);
                    }
                }
            }
            self.files.catch_up.short_files.fetch_max(outcome.short_files, Ordering::Relaxed);
        }
    }

    /// Does this node's part in putting a file in its places.
    async fn settle(&self, file: &Misplaced) -> Result<Settled, RequestError> {
        let (files, here, media) = (self.files, self.files.store.nodes.here, file.media);
        let Some(row) = files.row(media).await? else { return Ok(Settled::Done) };
        if !row.is_there() && file.sources.contains(&here) {
            files.on_disk(move |directory| directory.remove(media)).await?;
        }
        if !row.is_there() || !row.is_uploaded || row.place == BUCKET {
            return Ok(Settled::Done);
        }
        files.catch_up.report_lagging(file.lacking.iter().copied());
        if file.lacking.contains(&here) {
            files.fetch(media, &row, &file.sources).await?;
        }
        if self.is_stranded(file) {
            files.call_node(file.sources[0], FileCall::new(Action::StartMove, media)).await?;
            return Ok(Settled::Short);
        }
        let voters = &self.layout.holders(media).voters;
        if file.lacking.iter().any(|node| voters.contains(node)) && row.idle_since < self.counts_before {
            return Ok(Settled::Short);
        }
        Ok(if self.is_surplus(file) && !self.drop_copy(file).await { Settled::Surplus } else { Settled::Done })
    }

    /// Returns whether the copy is gone.
    async fn drop_copy(&self, file: &Misplaced) -> bool {
        let (nodes, media) = (&self.files.store.nodes, file.media);
        let (voters, before) = (&self.layout.holders(media).voters, nodes.layout());
        if before != *self.layout || voters.is_empty() || !voters.iter().all(|node| file.sources.contains(node)) {
            return false;
        }
        let confirm = |node: &NodeId| nodes.peers.call(*node, FileCall::new(Action::Confirm, media), None);
        try_join_all(voters.iter().map(confirm)).await.is_ok()
            && Arc::ptr_eq(&before, &nodes.layout())
            && self.files.on_disk(move |directory| directory.remove(media)).await.is_ok()
    }
}

/// The state of a misplaced file after this node has done its part.
enum Settled {
    Done,
    /// A voter lacked it.
    Short,
    /// This node still has a copy that it does not need.
    Surplus,
}
