//! Chooses the nodes that should hold and lead each shard.
//!
//! A shard's *weight* is its measured load plus a constant, and a node's load is the sum of the weights of its shards.
//!
//! Invariants:
//!
//! - The result depends only on the input. All arithmetic is on integers, and ties are broken by id.
//! - A replica is never placed in a zone that has another replica of its shard, and never given up without a
//!   replacement.
//! - Each balancing step narrows the gap between two nodes, so balancing ends, and repeating it changes nothing.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use logstore::id::NodeId;

/// Balancing starts only if the loads of two nodes differ by more than this percentage of the mean load.
const START_GAP_PERCENT: u64 = 10;
/// Balancing starts only if a step leaves the receiving node this percentage of the mean load below where the giving node
/// was. Otherwise noise in the measurements could move a shard back and forth.
const START_MARGIN_PERCENT: u64 = 5;
/// Once started, replicas are moved while a step has this margin. It is lower than the margin to start, so that a
/// balanced cluster stays balanced when its load changes a little.
const MOVE_MARGIN_PERCENT: u64 = 3;

/// A node, as the balancer sees it.
pub(super) struct Candidate<'a> {
    pub(super) node: NodeId,
    /// Empty if the node has no zone.
    pub(super) zone: &'a str,
    pub(super) availability: Availability,
}

/// What the balancer may do with a node's replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Availability {
    /// The node can take and give up replicas.
    Open,
    /// The node keeps its replicas, and takes no more.
    Frozen,
    /// The node must give up its replicas, to `successor` wherever the zones allow it.
    Evacuated { successor: Option<NodeId> },
}

/// A shard, as the balancer sees it.
pub(super) struct WeightedShard {
    pub(super) weight: u64,
    /// The nodes that should hold the shard so far, with the leader first.
    pub(super) target: Vec<NodeId>,
    /// The nodes that have the shard's data. Placing a replica on one of them copies nothing.
    pub(super) holders: Vec<NodeId>,
}

/// A placement that is being improved. Nodes, zones and shards are identified by their indexes.
pub(super) struct Balancer {
    nodes: Vec<Node>,
    shards: Vec<Shard>,
    /// For each pair of nodes, the number of shards that both should hold.
    shared: Vec<Vec<u32>>,
}

struct Node {
    id: NodeId,
    zone: usize,
    availability: Availability,
    load: u64,
    shards: BTreeSet<usize>,
}

struct Shard {
    weight: u64,
    members: Vec<usize>,
    holders: Vec<usize>,
}

/// The conditions under which a weight is shifted from one node to another.
#[derive(Clone, Copy)]
struct Threshold {
    /// The loads of the two nodes must differ by more than this.
    gap: u64,
    /// After the step, the receiving node's load must be this far below the giving node's earlier load.
    margin: u64,
}

impl Threshold {
    fn to_start(mean: u64) -> Threshold {
        Threshold { gap: mean * START_GAP_PERCENT / 100, margin: mean * START_MARGIN_PERCENT / 100 }
    }

    fn allows(self, from: u64, to: u64, weight: u64) -> bool {
        from > to + self.gap && from > to + self.margin + weight
    }
}

impl Balancer {
    /// Starts from the shards' current targets. Nodes that are not among `candidates` are left out of them.
    pub(super) fn new(candidates: &[Candidate<'_>], shards: Vec<WeightedShard>) -> Balancer {
        let node = |(index, one): (usize, &Candidate<'_>)| {
            let first_in_zone = candidates.iter().position(|other| !one.zone.is_empty() && other.zone == one.zone);
            let zone = first_in_zone.unwrap_or(index);
            Node { id: one.node, zone, availability: one.availability, load: 0, shards: BTreeSet::new() }
        };
        let nodes: Vec<Node> = candidates.iter().enumerate().map(node).collect();
        let shared = vec![vec![0; nodes.len()]; nodes.len()];
        let mut balancer = Balancer { nodes, shards: Vec::new(), shared };
        let indexes = |ids: &[NodeId]| -> Vec<usize> {
            ids.iter().filter_map(|id| candidates.iter().position(|one| one.node == *id)).collect()
        };
        for (shard, WeightedShard { weight, target, holders }) in shards.into_iter().enumerate() {
            balancer.shards.push(Shard { weight, members: Vec::new(), holders: indexes(&holders) });
            for (position, node) in indexes(&target).into_iter().enumerate() {
                balancer.insert(shard, position, node);
            }
        }
        balancer
    }

    /// For each shard, the nodes that should hold it, with the leader first.
    pub(super) fn targets(&self) -> Vec<Vec<NodeId>> {
        self.shards.iter().map(|shard| shard.members.iter().map(|node| self.nodes[*node].id).collect()).collect()
    }

    /// Gives each shard `count` replicas in distinct zones, none of them on an evacuated node, as far as the open nodes
    /// allow it. Moves nothing else.
    pub(super) fn repair(&mut self, count: usize) {
        let mut heaviest_first: Vec<usize> = (0..self.shards.len()).collect();
        heaviest_first.sort_by_key(|shard| Reverse(self.shards[*shard].weight));
        for shard in heaviest_first {
            self.drop_surplus(shard, count);
            self.replace_misplaced(shard);
            while self.shards[shard].members.len() < count
                && let Some(node) = self.destination(shard, None)
            {
                self.insert(shard, self.shards[shard].members.len(), node);
            }
        }
    }

    /// Moves replicas from the most loaded nodes to the least loaded ones, if the loads differ enough. Returns whether it
    /// moved any.
    pub(super) fn even_out_replicas(&mut self) -> bool {
        let mean = self.mean_over_open_nodes(|node| self.nodes[node].load);
        if self.next_move(mean, Threshold::to_start(mean)).is_none() {
            return false;
        }
        let margin = mean * MOVE_MARGIN_PERCENT / 100;
        while let Some((shard, from, to)) = self.next_move(mean, Threshold { gap: margin, margin }) {
            self.replace(shard, from, to);
        }
        true
    }

    /// Evens out the load of leading shards. Unless `is_forced`, does so only if the loads differ enough.
    pub(super) fn even_out_leaders(&mut self, is_forced: bool) {
        let mut led = vec![0; self.nodes.len()];
        for shard in self.shards.iter().filter(|shard| !shard.members.is_empty()) {
            led[shard.members[0]] += shard.weight;
        }
        let to_start = Threshold::to_start(self.mean_over_open_nodes(|node| led[node]));
        let all_shards = 0..self.shards.len();
        let mut is_changing =
            is_forced || all_shards.clone().any(|shard| self.next_leader(shard, &led, to_start).is_some());
        while std::mem::take(&mut is_changing) {
            for index in all_shards.clone() {
                let Some(position) = self.next_leader(index, &led, Threshold { gap: 0, margin: 0 }) else { continue };
                let shard = &mut self.shards[index];
                led[shard.members[0]] -= shard.weight;
                shard.members.swap(0, position);
                led[shard.members[0]] += shard.weight;
                is_changing = true;
            }
        }
    }

    fn drop_surplus(&mut self, shard: usize, count: usize) {
        while self.shards[shard].members.len() > count {
            let rank =
                |node: &usize| (self.is_evacuated(*node), self.shares_zone(shard, *node), self.nodes[*node].load);
            let Some(node) = self.shards[shard].members.iter().copied().max_by_key(rank) else { return };
            self.remove(shard, node);
        }
    }

    fn replace_misplaced(&mut self, shard: usize) {
        for from in self.shards[shard].members.clone() {
            if (self.is_evacuated(from) || self.shares_zone(shard, from))
                && let Some(to) = self.destination(shard, Some(from))
            {
                self.replace(shard, from, to);
            }
        }
    }

    /// The best node for a new replica of `shard`, which replaces the one on `from` if that is given.
    fn destination(&self, shard: usize, from: Option<usize>) -> Option<usize> {
        let successor = match from.map(|from| self.nodes[from].availability) {
            Some(Availability::Evacuated { successor }) => successor,
            _ => None,
        };
        let rank = |node: &usize| {
            let (Node { id, load, .. }, must_copy) = (&self.nodes[*node], !self.shards[shard].holders.contains(node));
            (Some(*id) != successor, must_copy, *load, Reverse(self.known_peers(shard, *node)))
        };
        self.open_nodes().filter(|node| self.fits(shard, *node, from)).min_by_key(rank)
    }

    /// The next replica to move, as its shard, its node and its new node.
    fn next_move(&self, mean: u64, threshold: Threshold) -> Option<(usize, usize, usize)> {
        let mut by_load: Vec<usize> = self.open_nodes().collect();
        by_load.sort_by_key(|node| self.nodes[*node].load);
        // If the least loaded node of a zone cannot take a replica, no other node of that zone can.
        let mut seen = vec![false; self.nodes.len()];
        let is_first_in_zone = |node: &usize| !std::mem::replace(&mut seen[self.nodes[*node].zone], true);
        let receivers: Vec<usize> = by_load.iter().copied().filter(is_first_in_zone).collect();
        by_load.iter().rev().find_map(|&from| {
            let is_far_below = |to: &usize| threshold.allows(self.nodes[from].load, self.nodes[*to].load, 0);
            let mut receivers = receivers.iter().copied().take_while(is_far_below);
            receivers.find_map(|to| Some((self.shard_to_move(from, to, mean, threshold)?, from, to)))
        })
    }

    /// The shard whose move from `from` to `to` copies the least, and brings the two nodes closest to the mean load.
    fn shard_to_move(&self, from: usize, to: usize, mean: u64, threshold: Threshold) -> Option<usize> {
        let (high, low) = (self.nodes[from].load, self.nodes[to].load);
        let ideal_weight = high.saturating_sub(mean).min(mean.saturating_sub(low));
        let is_possible = |shard: &usize| {
            threshold.allows(high, low, self.shards[*shard].weight) && self.fits(*shard, to, Some(from))
        };
        let rank = |shard: &usize| {
            let Shard { weight, holders, .. } = &self.shards[*shard];
            let adds_a_copy = holders.contains(&from) && !holders.contains(&to);
            (adds_a_copy, *weight > ideal_weight, weight.abs_diff(ideal_weight), Reverse(self.known_peers(*shard, to)))
        };
        self.nodes[from].shards.iter().copied().filter(is_possible).min_by_key(rank)
    }

    /// The position of the member that should take over the leadership of `shard`. `led` is each node's load as a leader.
    fn next_leader(&self, shard: usize, led: &[u64], threshold: Threshold) -> Option<usize> {
        let Shard { weight, members, .. } = &self.shards[shard];
        let leader = members.first().copied().filter(|leader| self.is_open(*leader))?;
        let followers = (1..members.len()).filter(|position| self.is_open(members[*position]));
        let position = followers.min_by_key(|position| led[members[*position]])?;
        threshold.allows(led[leader], led[members[position]], *weight).then_some(position)
    }

    /// Whether `node` may get a replica of `shard`, if the one on `from` is given up.
    fn fits(&self, shard: usize, node: usize, from: Option<usize>) -> bool {
        let is_compatible = |member: &usize| {
            *member != node && (Some(*member) == from || self.nodes[*member].zone != self.nodes[node].zone)
        };
        self.shards[shard].members.iter().all(is_compatible)
    }

    fn shares_zone(&self, shard: usize, node: usize) -> bool {
        let zone = self.nodes[node].zone;
        self.shards[shard].members.iter().any(|member| *member != node && self.nodes[*member].zone == zone)
    }

    /// How many of the members of `shard` already share a shard with `node`. The fewer pairs of nodes share a shard, the
    /// less likely it is that two failures take the majority of some shard.
    fn known_peers(&self, shard: usize, node: usize) -> usize {
        self.shards[shard].members.iter().filter(|member| self.shared[node][**member] > 0).count()
    }

    fn is_open(&self, node: usize) -> bool {
        self.nodes[node].availability == Availability::Open
    }

    fn is_evacuated(&self, node: usize) -> bool {
        matches!(self.nodes[node].availability, Availability::Evacuated { .. })
    }

    fn open_nodes(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(move |node| self.is_open(*node))
    }

    fn mean_over_open_nodes(&self, load_of: impl Fn(usize) -> u64) -> u64 {
        self.open_nodes().map(load_of).sum::<u64>() / self.open_nodes().count().max(1) as u64
    }

    /// Replaces one member of a shard. The new member takes over the old one's leadership.
    fn replace(&mut self, shard: usize, from: usize, to: usize) {
        if let Some(position) = self.remove(shard, from) {
            self.insert(shard, position, to);
        }
    }

    fn insert(&mut self, shard: usize, position: usize, node: usize) {
        for &member in &self.shards[shard].members {
            self.shared[node][member] += 1;
            self.shared[member][node] += 1;
        }
        self.shards[shard].members.insert(position, node);
        self.nodes[node].load += self.shards[shard].weight;
        self.nodes[node].shards.insert(shard);
    }

    /// Removes one member of a shard, and returns the position that it had.
    fn remove(&mut self, shard: usize, node: usize) -> Option<usize> {
        let position = self.shards[shard].members.iter().position(|member| *member == node)?;
        self.shards[shard].members.remove(position);
        for &member in &self.shards[shard].members {
            self.shared[node][member] -= 1;
            self.shared[member][node] -= 1;
        }
        self.nodes[node].load -= self.shards[shard].weight;
        self.nodes[node].shards.remove(&shard);
        Some(position)
    }
}
