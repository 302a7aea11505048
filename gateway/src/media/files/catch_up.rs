//! Decides when this node compares its files with those of the others.
//!
//! It does so at its start, when the layout or the set of running nodes changes, when another node has found it lagging,
//! and at each sweep. It repeats the comparison until no copy is missing.
//!
//! Invariant: a cluster map is confirmed to the sequencer only while the latest comparison, under that map's layout and
//! with the nodes that run now, has found no copy missing.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use logstore::id::{MediaId, NodeId, TimeMs};
use parking_lot::Mutex;
use sequencer::Level;
use tokio::time::Instant;

use super::Files;
use crate::media::call::{Action, FileCall};
use crate::media::layout::Layout;

/// Interval at which a node checks whether a comparison is due. The check reads only memory.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The pause between comparisons that find copies missing doubles up to this.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The same, while a removal or replacement waits.
const AWAITED_PAUSE_MAX: Duration = Duration::from_secs(2);
/// How long the nodes may take to agree on a new layout and on the time.
const LAYOUT_SPREADS_MS: u64 = 5_000;
/// How long the copies of a new upload may be on their way.
const COPIES_ARRIVE_MS: u64 = 60_000;

/// The state that the task which catches up shares with the rest of the node.
#[derive(Default)]
pub(super) struct CatchUp {
    is_requested: AtomicBool,
    /// Whether a comparison with all nodes has found no copy missing, since this process started.
    has_seen_all_copies: AtomicBool,
    /// The other nodes that lack files, and have not been told.
    lagging: Mutex<BTreeSet<NodeId>>,
    /// The number of files that lack a copy on a running node.
    pub(super) short_files: AtomicU64,
    /// Why the latest comparison has failed.
    failure: Mutex<Option<String>>,
}

/// The comparisons since the layout or the running nodes last changed.
struct Round {
    layout: Arc<Layout>,
    running: Vec<NodeId>,
    began: TimeMs,
    compared: Option<Instant>,
    /// The least time between two comparisons.
    pause: Duration,
    is_complete: bool,
}

impl CatchUp {
    pub(super) fn request(&self) {
        self.is_requested.store(true, Ordering::Relaxed);
    }

    pub(super) fn report_lagging(&self, nodes: impl IntoIterator<Item = NodeId>) {
        self.lagging.lock().extend(nodes);
    }
}

impl Files {
    /// Keeps this node's copies complete, for as long as `files` exists. At most `interval` lies between comparisons.
    pub(crate) async fn keep_up(files: Weak<Files>, interval: Duration) {
        let mut round = None;
        while let Some(files) = files.upgrade() {
            files.tell_lagging_nodes();
            files.compare_if_due(&mut round, interval).await;
            drop(files);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The number of files that lack a copy on a running node, as far as this node has seen.
    pub(crate) fn short_files(&self) -> u64 {
        self.catch_up.short_files.load(Ordering::Relaxed)
    }

    /// Whether this node has files, and this process has not yet seen that they have their copies.
    pub(crate) async fn may_have_only_copies(&self) -> bool {
        !self.catch_up.has_seen_all_copies.load(Ordering::Relaxed) && self.has_local_files().await != Ok(false)
    }

    /// Completes the sentence "waiting for ...", if the files' copies are not known to be complete.
    pub(crate) fn copy_obstacle(&self) -> Option<String> {
        let failure = self.catch_up.failure.lock().clone();
        let remedy = |why| format!(", which fails: {why}; --give-up-media ends the wait");
        (failure.is_some() || self.short_files() > 0)
            .then(|| format!("the copying of media files{}", failure.map(remedy).unwrap_or_default()))
    }

    async fn compare_if_due(self: &Arc<Self>, round: &mut Option<Round>, interval: Duration) {
        let (nodes, Ok(sequencer)) = (&self.store.nodes, self.sequencer()) else { return };
        let (map, now) = (nodes.map(), sequencer.clock().now());
        if map.is_none() && sequencer.level() >= Level::FIFTH {
            return;
        }
        let (layout, running) = (nodes.layout_of(map.as_ref()), nodes.running_others());
        round.take_if(|round| round.layout != layout || round.running != running);
        let new = Round { layout, running, began: now, compared: None, pause: POLL_INTERVAL, is_complete: false };
        let round = round.get_or_insert(new);
        sequencer.confirm_media_copies(map.filter(|_| round.is_complete));
        drop(sequencer);
        let is_wanted = !round.is_complete || self.catch_up.is_requested.load(Ordering::Relaxed);
        if round.compared.is_none_or(|at| at.elapsed() >= if is_wanted { round.pause } else { interval }) {
            self.run_comparison(round, now).await;
        }
    }

    async fn run_comparison(self: &Arc<Self>, round: &mut Round, now: TimeMs) {
        self.catch_up.is_requested.store(false, Ordering::Relaxed);
        // A later upload has reached a majority of this layout, and counting it would keep a busy cluster from settling.
        let counts_before = TimeMs((round.began.0 + LAYOUT_SPREADS_MS).max(now.0.saturating_sub(COPIES_ARRIVE_MS)));
        let (began, outcome) = (Instant::now(), self.compare(&round.layout, counts_before).await);
        if let Some(why) = &outcome.failure {
            tracing::debug!(why, "cannot complete the copies of the media files; will retry");
        }
        round.is_complete = outcome.short_files == 0 && outcome.failure.is_none() && !outcome.is_outdated;
        self.catch_up.has_seen_all_copies.fetch_or(round.is_complete && !outcome.is_partial, Ordering::Relaxed);
        let pause_max = if round.layout.is_awaited { AWAITED_PAUSE_MAX } else { PAUSE_MAX };
        let pause = if round.is_complete && !outcome.has_surplus { POLL_INTERVAL } else { 2 * round.pause };
        (round.compared, round.pause) = (Some(Instant::now()), pause.max(began.elapsed()).min(pause_max));
        if outcome.has_surplus {
            self.catch_up.request();
        }
        self.catch_up.short_files.store(outcome.short_files, Ordering::Relaxed);
        *self.catch_up.failure.lock() = outcome.failure;
    }

    /// A node that is down is not told, because it compares when it is back.
    fn tell_lagging_nodes(&self) {
        let (nodes, lagging) = (&self.store.nodes, std::mem::take(&mut *self.catch_up.lagging.lock()));
        for node in lagging.into_iter().filter(|node| *node != nodes.here && nodes.is_running(*node)) {
            tokio::spawn(nodes.peers.call(node, FileCall::new(Action::CatchUp, MediaId(0)), None));
        }
    }
}
