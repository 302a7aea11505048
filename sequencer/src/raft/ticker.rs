//! One ticker a node, on a thread of its own or, in a simulation, a task of the simulated machine: it beats for the groups this
//! node leads and elects for those that nobody does.
//!
//! What always holds: it never waits for a group (a full channel costs that group one beat, not the others);
//! it only ever calls `elect(true)`, which asks before it unseats; it is watched, because a ticker that stalls longer than the
//! lease stops every idle group of the node: that is told, and if it has died the process ends, so that others lead.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use futures::FutureExt;
use logstore::id::{NodeId, ShardId};
use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;

use crate::clock::among::ClockAmong;
use crate::raft::group::{Group, LEASE_MS};
use crate::raft::home::{Home, home};
use crate::runtime::{self, Instant};

/// How often leaders beat: three times in a lease, and half of what beats of 100 ms cost (docs/decisions/0008).
const BEAT: Duration = Duration::from_millis(200);
/// How often the watchdog looks: a ticker that has not beaten between two looks has let leases pass.
const WATCH_EVERY: Duration = Duration::from_secs(1);
/// How often a group that could lead at once is asked to, while there is one.
const START_STEP: Duration = Duration::from_millis(5);
/// From one try to the next: two rounds of messages and two synced votes fit in.
const ELECTION_RETRY: Duration = Duration::from_millis(250);
/// What a node waits beyond all others whose clock is off: who has a right one leads, if anybody can.
const OFF_PATIENCE: Duration = Duration::from_secs(2);
/// From one try to give up the lead to the next: time enough for a silent heir's other voters to elect.
const TRANSFER_RETRY: Duration = Duration::from_secs(2);
/// Beats that no majority has answered, and how long, before a leader hands over.
const UNANSWERED_BEATS: u32 = 3;
const UNANSWERED: Duration = Duration::from_millis(LEASE_MS + 100);
/// Ahead of the lease, so that the first try is not wasted on it.
const LEASE_MARGIN_MS: u64 = 20;
/// Between two candidates of one group.
const RANK_STEP_MS: u64 = 200;
/// Those behind wait no longer than the third.
const RANKS_MAX: u64 = 2;
/// Spread among equal candidates.
const JITTER_MS: u64 = 150;

/// Beats and elects for all groups given to it, until dropped.
pub(crate) struct Ticker {
    shared: Arc<Shared>,
    /// None in a simulation.
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    clock: Arc<ClockAmong>,
    groups: Mutex<Vec<Watched>>,
    /// Wakes the thread.
    changed: Condvar,
    /// Wakes the simulated task.
    changed_simulated: Notify,
    stop: AtomicBool,
    /// Beats of the thread so far.
    beats: AtomicU64,
}

struct Watched {
    node: NodeId,
    group: Group,
    /// When this node last led, or heard from who does.
    heard: Instant,
    /// No election before this: the last one may still be counting.
    retry_at: Instant,
    /// Whether this node has stood for election since it last heard who leads.
    stood: bool,
    /// While it leads a shard that is another's.
    home: Option<Home>,
    unanswered: Unanswered,
}

/// What a leader knows of being followed.
#[derive(Default)]
struct Unanswered {
    /// What was answered last.
    answered: Option<Instant>,
    /// When that was news, and the beats since.
    since: Option<Instant>,
    beats: u32,
}

/// What a group needs at this beat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Need {
    Nothing,
    Beat,
    Election,
    /// This node leads and should not: that one can.
    Heir(NodeId),
}

impl Ticker {
    /// Starts the thread, or the task. A node whose clock is off leads only where no other can.
    pub(crate) fn start(clock: Arc<ClockAmong>) -> std::io::Result<Ticker> {
        let shared = Arc::new(Shared {
            clock,
            groups: Mutex::default(),
            changed: Condvar::new(),
            changed_simulated: Notify::new(),
            stop: AtomicBool::new(false),
            beats: AtomicU64::new(0),
        });
        let ticking = shared.clone();
        if runtime::is_simulated() {
            runtime::spawn(async move { ticking.run_simulated().await });
            return Ok(Ticker { shared, thread: None });
        }
        let thread = std::thread::Builder::new().name("skein-ticker".to_string());
        let thread = thread.spawn(move || ticking.run_or_abort())?;
        runtime::spawn(watchdog(Arc::downgrade(&shared), metrics::counter!("skein_ticker_stalls_total")));
        Ok(Ticker { shared, thread: Some(thread) })
    }

    /// Beats and elects for a group from now on.
    pub(crate) fn watch(&self, node: NodeId, group: Group) {
        let now = Instant::now_here();
        self.shared.groups.lock().push(Watched {
            node,
            group,
            heard: now,
            retry_at: now,
            stood: false,
            home: None,
            unanswered: Unanswered::default(),
        });
        self.shared.wake();
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Release);
        self.shared.wake();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Shared {
    fn wake(&self) {
        self.changed.notify_all();
        self.changed_simulated.notify_one();
    }

    fn run_or_abort(&self) {
        if catch_unwind(AssertUnwindSafe(|| self.run())).is_err() {
            tracing::error!("the ticker has panicked: this node would never beat or elect again, and ends");
            std::process::abort();
        }
    }

    fn run(&self) {
        let lag = metrics::histogram!("skein_ticker_lag_seconds");
        let mut due = Instant::now_here();
        while !self.stop.load(Ordering::Acquire) {
            let mut groups = self.groups.lock();
            let now = Instant::now_here();
            lag.record((now - due).as_secs_f64());
            let pause = beat(&mut groups, now, &self.clock);
            self.beats.fetch_add(1, Ordering::Relaxed);
            due = now + pause;
            self.changed.wait_for(&mut groups, due - Instant::now_here());
            // A new group is looked at once: then the beat is early, not late.
            due = due.min(Instant::now_here());
        }
    }

    async fn run_simulated(&self) {
        while !self.stop.load(Ordering::Acquire) {
            let pause = beat(&mut self.groups.lock(), Instant::now_here(), &self.clock);
            let _ = runtime::within(pause, self.changed_simulated.notified()).await;
        }
    }
}

/// Tells of a ticker that stalls, which cannot do so itself, as long as there is one.
async fn watchdog(ticker: Weak<Shared>, stalls: metrics::Counter) {
    let mut before = None;
    while let Some(beats) = ticker.upgrade().map(|ticker| ticker.beats.load(Ordering::Relaxed)) {
        if before.replace(beats) == Some(beats) {
            stalls.increment(1);
            tracing::error!(
                "the ticker has not beaten for {WATCH_EVERY:?}: idle shards that this node leads lose their leases"
            );
        }
        runtime::sleep(WATCH_EVERY).await;
    }
}

/// Gives every group what it needs; how long until the next time, which is soon while one of them waits to lead at once.
fn beat(groups: &mut [Watched], now: Instant, clock: &ClockAmong) -> Duration {
    let mut starting = false;
    let is_off = clock.is_off();
    for watched in groups {
        let heir = if is_off { watched.heir(now, clock) } else { None };
        let need = match heir.or_else(|| watched.successor(now)).or_else(|| watched.goes_home(now, clock)) {
            Some(heir) => Need::Heir(heir),
            None => watched.need(now, if is_off { OFF_PATIENCE } else { Duration::ZERO }),
        };
        starting |= watched.is_starting();
        watched.give(need, now);
    }
    if starting { START_STEP } else { BEAT }
}

impl Watched {
    /// Who could lead instead of this node and has a right clock, the first in rank.
    fn heir(&self, now: Instant, clock: &ClockAmong) -> Option<NodeId> {
        if now < self.retry_at || self.group.leading_term().is_none() {
            return None;
        }
        let shard = self.group.shard();
        let heirs = self.group.heirs().into_iter().filter(|node| clock.is_right(*node));
        heirs.min_by_key(|node| (hash(*node, shard), *node))
    }

    /// Whom this node hands over to because no majority answers it any more. It may still be heard: its beats would keep the others from
    /// electing for as long as they come. Nobody knows who is reached, so it is another one each time.
    fn successor(&mut self, now: Instant) -> Option<NodeId> {
        if self.group.leading_term().is_none() || !self.group.has_followers() {
            self.unanswered = Unanswered::default();
            return None;
        }
        if !self.unanswered.note(self.group.majority_answered(), now) || now < self.retry_at {
            return None;
        }
        let others: Vec<NodeId> = self.group.voters().into_iter().filter(|node| *node != self.node).collect();
        let turn = (now.since_start().as_millis() / TRANSFER_RETRY.as_millis()) as usize;
        others.get(turn % others.len().max(1)).copied()
    }

    /// Whose shard it is, if that one is to lead it now instead of this node.
    fn goes_home(&mut self, now: Instant, clock: &ClockAmong) -> Option<NodeId> {
        let led = self.group.leading_term().and_then(|_| home(&self.group.voters(), self.group.shard()));
        let Some(home) = led.filter(|home| *home != self.node) else {
            self.home = None;
            return None;
        };
        let is_ready = self.group.heirs().contains(&home) && clock.is_right(home);
        let goes = self.home.get_or_insert(Home::seen(self.stood)).note(is_ready, now);
        (goes && now >= self.retry_at).then_some(home)
    }

    fn need(&mut self, now: Instant, more_patience: Duration) -> Need {
        if self.group.leading_term().is_some() {
            self.heard = now;
            return if self.group.has_followers() { Need::Beat } else { Need::Nothing };
        }
        self.stood &= self.group.leader().is_none();
        if now < self.retry_at || !self.group.is_voter() || self.group.owes() {
            return Need::Nothing;
        }
        self.heard = self.heard.max(self.group.heard());
        let patience = patience(self.node, &self.group.voters(), self.group.shard()) + more_patience;
        election_need(self.group.is_only_voter(), now - self.heard, patience)
    }

    /// Whether the group could lead at once and does not yet.
    fn is_starting(&self) -> bool {
        self.group.leading_term().is_none() && (self.group.is_only_voter() || !self.group.is_voter())
    }

    /// Polls once: a full channel or a stopped group costs this beat and nothing else.
    fn give(&mut self, need: Need, now: Instant) {
        let trigger = self.group.raft().trigger();
        let given = match need {
            Need::Nothing => return,
            Need::Beat => trigger.heartbeat().now_or_never(),
            Need::Election => {
                (self.retry_at, self.stood) = (now + ELECTION_RETRY, true);
                trigger.elect(true).now_or_never()
            }
            Need::Heir(heir) => {
                self.retry_at = now + TRANSFER_RETRY;
                metrics::counter!("skein_leads_given_up_total").increment(1);
                trigger.transfer_leader(heir.0).now_or_never()
            }
        };
        if !matches!(given, Some(Ok(()))) {
            metrics::counter!("skein_ticker_missed_total").increment(1);
        }
    }
}

impl Unanswered {
    /// Another beat, and what was answered by now; whether that is too old. A node that was stopped for a while has beaten only once since.
    fn note(&mut self, answered: Option<Instant>, now: Instant) -> bool {
        if self.since.is_none() || self.answered != answered {
            *self = Unanswered { answered, since: Some(now), beats: 0 };
        }
        self.beats += 1;
        self.beats > UNANSWERED_BEATS && self.since.is_some_and(|since| now - since > UNANSWERED)
    }
}

/// A group without followers to ask is led at once, any other when its leader has been silent for long enough.
fn election_need(only_voter: bool, silent: Duration, patience: Duration) -> Need {
    if only_voter || silent >= patience { Need::Election } else { Need::Nothing }
}

/// How long a node waits for a silent leader of a shard: its voters are ranked, whose shard it is before all others, and those in another order
/// for each shard, so that what a dead node led is not all led by one of the others.
fn patience(node: NodeId, voters: &[NodeId], shard: ShardId) -> Duration {
    let (own, home) = (hash(node, shard), home(voters, shard));
    let place = |node: NodeId| (Some(node) != home, hash(node, shard), node);
    let rank = voters.iter().filter(|other| place(**other) < place(node)).count() as u64;
    let jitter = (own >> 8) % JITTER_MS;
    Duration::from_millis(LEASE_MS + LEASE_MARGIN_MS + RANK_STEP_MS * rank.min(RANKS_MAX) + jitter)
}

fn hash(node: NodeId, shard: ShardId) -> u64 {
    let mut key = [0; 10];
    key[..8].copy_from_slice(&node.0.to_le_bytes());
    key[8..].copy_from_slice(&shard.0.to_le_bytes());
    xxhash_rust::xxh3::xxh3_64(&key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lone_voter_leads_at_once_and_others_wait_for_silence() {
        let patience = Duration::from_millis(700);
        assert_eq!(election_need(true, Duration::ZERO, patience), Need::Election);
        assert_eq!(election_need(false, Duration::from_millis(699), patience), Need::Nothing);
        assert_eq!(election_need(false, patience, patience), Need::Election);
    }

    #[test]
    fn a_leader_hands_over_when_nobody_answers_and_not_because_it_slept() {
        let at = |ms| Instant::after_start(Duration::from_millis(ms));
        let mut unanswered = Unanswered::default();
        for ms in (0..3_000).step_by(200) {
            assert!(!unanswered.note(Some(at(ms)), at(ms + 20)), "every beat is answered");
        }
        assert!(!unanswered.note(Some(at(2_800)), at(9_000)), "it was stopped, and beats for the first time again");
        assert!(!unanswered.note(Some(at(9_000)), at(9_200)));
        let first = (1..).map(|beat| 9_200 + 200 * beat).find(|ms| unanswered.note(Some(at(9_000)), at(*ms)));
        assert_eq!(first, Some(10_000));
    }

    #[test]
    fn nobody_is_patient_for_less_than_the_lease_and_every_voter_is_first_somewhere() {
        let voters = [1, 2, 3].map(NodeId);
        let mut first = [0; 3];
        for shard in (0..60).map(ShardId) {
            let patience = voters.map(|node| patience(node, &voters, shard).as_millis() as u64);
            assert!(patience.iter().all(|ms| (LEASE_MS + LEASE_MARGIN_MS..1_200).contains(ms)), "{patience:?}");
            let least = patience.iter().min().unwrap();
            first[patience.iter().position(|ms| ms == least).unwrap()] += 1;
            assert!(patience.iter().all(|ms| ms - least == 0 || ms - least > 50), "{patience:?}");
        }
        assert!(first.iter().all(|count| *count >= 10), "{first:?}");
    }

    #[test]
    fn the_watchdog_tells_of_a_ticker_while_it_does_not_beat_and_ends_with_it() {
        runtime::Simulation::new(1).run(async {
            let ticker = Ticker::start(ClockAmong::new(Arc::new(crate::SystemClock))).unwrap();
            let stalls = Arc::new(AtomicU64::new(0));
            let counter = metrics::Counter::from_arc(stalls.clone());
            let watching = runtime::spawn(watchdog(Arc::downgrade(&ticker.shared), counter));
            runtime::sleep(WATCH_EVERY / 2).await;
            for (beats, told) in [(1, 0), (0, 1), (1, 1)] {
                ticker.shared.beats.fetch_add(beats, Ordering::Relaxed);
                runtime::sleep(WATCH_EVERY).await;
                assert_eq!(stalls.load(Ordering::Relaxed), told);
            }
            drop(ticker);
            watching.done().await.unwrap();
        });
    }
}
