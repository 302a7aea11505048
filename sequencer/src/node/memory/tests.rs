//! Runs the memory policy and the admission against a model of the shards, for five simulated minutes.

use std::collections::VecDeque;
use std::time::Duration;

use logstore::id::UserId;

use super::policy::{MemoryPolicy, ShardLoad};
use super::rate::Expiries;
use super::{MemoryBudget, MemoryUsage};
use crate::shard::admission::fair::FairAdmission;
use crate::state::StateMemory;

/// The shards' part of 1.6 MiB of `process.memory`, which is to sustain [`RATE`].
const SHARED_BYTES: u64 = (1_640 << 10) / 4 * 3;
const LIMIT_BYTES: u64 = SHARED_BYTES / 8 * 7;
const RATE: u64 = 1000;
const TICK_MS: u64 = 250;
const HEAVY_USERS: u64 = 7;
const LIGHT_USER: UserId = UserId(99);

/// A node and the shard that it leads. Every node stores every shard.
struct Node {
    policy: MemoryPolicy,
    admission: Option<FairAdmission>,
    has_refused: bool,
    load: ShardLoad,
    /// The time of expiry and the bytes of each sealed generation.
    window: VecDeque<(u64, u64)>,
    /// The records of ended generations that are not in a segment yet.
    unpublished: u64,
}

#[derive(Debug, Default)]
struct Run {
    /// The heavy users' admitted messages in each second.
    admitted: Vec<u64>,
    refused: u64,
    peak_bytes: u64,
}

/// Memory that the model's messages do not account for.
#[derive(Clone, Copy, Default)]
struct Disturbance {
    resident: Option<u64>,
    queues: u64,
    /// The most records that a shard writes to segments in a tick.
    sealed_per_tick: Option<u64>,
}

impl Node {
    fn new() -> Node {
        let budget =
            MemoryBudget { resident_bytes_max: 75, resident_bytes_critical: 90, ..MemoryBudget::new(SHARED_BYTES) };
        let load = ShardLoad { can_seal: true, ..ShardLoad::default() };
        Node {
            policy: MemoryPolicy::new(budget),
            admission: None,
            has_refused: false,
            load,
            window: VecDeque::new(),
            unpublished: 0,
        }
    }

    fn send(&mut self, user: UserId, ms: u64) -> bool {
        if self.admission.as_mut().is_some_and(|admission| !admission.admit(user, 1, Duration::from_millis(ms))) {
            self.has_refused = true;
            return false;
        }
        self.load.new_ids += 1;
        self.load.unsealed_records += 1;
        self.load.unsealed_bytes += 64;
        true
    }

    fn seal(&mut self) {
        self.unpublished += self.load.unsealed_records;
        self.load = ShardLoad { can_seal: true, ..ShardLoad::default() };
    }
}

/// Does the work of every node's governor. Returns the unevictable bytes.
fn govern(nodes: &mut [Node], ms: u64, Disturbance { resident, queues, sealed_per_tick }: Disturbance) -> u64 {
    let (now, tick) = (Duration::from_millis(ms), Duration::from_millis(TICK_MS));
    let (mut usage, mut expiries) = (MemoryUsage { queues, ..MemoryUsage::default() }, Expiries::new());
    let mut loads: Vec<ShardLoad> = nodes.iter().map(|node| node.load).collect();
    for Node { load, window, unpublished, .. } in nodes.iter_mut() {
        let published = sealed_per_tick.unwrap_or(u64::MAX).min(*unpublished);
        *unpublished -= published;
        window.extend((published > 0).then_some((ms + 120_000, published * StateMemory::SEALED_ID_BYTES)));
        window.retain(|(expiry, _)| *expiry >= ms);
        window.iter().for_each(|(expiry, bytes)| expiries.add((expiry - ms) as i64, *bytes));
        usage.dedup += window.iter().map(|(_, bytes)| bytes).sum::<u64>();
        usage.dedup += (load.unsealed_records + *unpublished) * StateMemory::DEDUP_ID_BYTES;
        usage.unsealed += load.unsealed_bytes + *unpublished * 64;
        (load.age, load.new_ids) = (load.age + tick, 0);
    }
    for (at, node) in nodes.iter_mut().enumerate() {
        loads.iter_mut().enumerate().for_each(|(shard, load)| load.leads = shard == at);
        node.policy.observe_traffic(&loads, std::mem::take(&mut node.has_refused), tick);
        if node.policy.decide(&usage, resident, &loads).seals.contains(&at) {
            node.seal();
        }
        match node.policy.is_throttling().then(|| node.policy.admission_rate(&usage, resident, &loads, &expiries)) {
            Some(rate) => node.admission.get_or_insert_with(|| FairAdmission::new(rate, now)).set_rate(rate, now),
            None => node.admission = None,
        }
    }
    usage.unevictable_bytes()
}

/// Offers `rate(second)` messages a second to the first `busy` of `nodes` shards. Checks that a user who sends one a
/// second is never refused.
fn run((nodes, busy): (usize, u64), rate: impl Fn(u64) -> u64, disturbance: impl Fn(u64) -> Disturbance) -> Run {
    let mut nodes: Vec<Node> = (0..nodes).map(|_| Node::new()).collect();
    let (mut run, mut sent) = (Run { admitted: vec![0; 300], ..Run::default() }, 0);
    for ms in 0..300_000u64 {
        let second = ms / 1000;
        if ms.is_multiple_of(TICK_MS) {
            run.peak_bytes = run.peak_bytes.max(govern(&mut nodes, ms, disturbance(second)));
        }
        for _ in rate(second) * ms / 1000..rate(second) * (ms + 1) / 1000 {
            sent += 1;
            match nodes[(sent % busy) as usize].send(UserId(sent % HEAVY_USERS), ms) {
                true => run.admitted[second as usize] += 1,
                false => run.refused += 1,
            }
        }
        assert!(ms % 1000 != 777 || nodes[0].send(LIGHT_USER, ms), "the light user was refused at {ms} ms");
    }
    run
}

/// One node, three with an even load, and three of which only some lead a busy shard.
const LAYOUTS: [(usize, u64); 4] = [(1, 1), (3, 3), (3, 2), (3, 1)];

#[test]
fn five_times_the_sustainable_rate_is_slowed_to_that_rate_and_never_stopped() {
    for layout in LAYOUTS {
        let run = run(layout, |_| 5 * RATE, |_| Disturbance::default());
        assert!(run.admitted.iter().all(|count| *count >= RATE / 25), "{layout:?}: {run:?}");
        assert!(run.admitted[180..].iter().sum::<u64>() >= 120 * RATE * 9 / 10, "{layout:?}: {run:?}");
        assert!(run.peak_bytes <= LIMIT_BYTES, "{layout:?}: {run:?}");
    }
}

#[test]
fn the_sustainable_rate_is_never_refused() {
    for layout in LAYOUTS {
        let run = run(layout, |_| RATE, |_| Disturbance::default());
        assert!(run.refused == 0 && run.peak_bytes <= LIMIT_BYTES, "{layout:?}: {run:?}");
    }
}

#[test]
fn a_burst_that_fits_is_not_slowed_even_after_an_overload() {
    let rate = |second| if matches!(second, 0..60 | 230..233) { 5 * RATE } else { 0 };
    let run = run((1, 1), rate, |_| Disturbance::default());
    assert_eq!([&run.admitted[..3], &run.admitted[230..233]], [[5 * RATE; 3]; 2]);
    assert!(run.refused > 0);
}

#[test]
fn a_high_resident_size_long_queues_or_slow_sealing_slow_a_node_without_stopping_it() {
    let none = Disturbance::default();
    for disturbance in [
        Disturbance { resident: Some(95), ..none },
        Disturbance { queues: SHARED_BYTES / 4, ..none },
        Disturbance { sealed_per_tick: Some(RATE / 200), ..none },
    ] {
        let run = run((1, 1), |_| 5 * RATE, |second| if second < 40 { Disturbance::default() } else { disturbance });
        assert!(run.admitted.iter().all(|count| *count > 0) && run.peak_bytes <= SHARED_BYTES, "{run:?}");
        assert!(run.admitted[180..].iter().sum::<u64>() < 120 * RATE * 9 / 10, "{run:?}");
    }
}
