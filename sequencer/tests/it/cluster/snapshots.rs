//! Restores a consistent snapshot of a busy cluster to a single node. Every operation that spans two shards must be
//! applied on both, either in the snapshot or after the restore.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures::future::join_all;
use logstore::id::{ConversationId, HistoryId, NodeId, SeqId, UserId};
use logstore::{Journal, JournalOptions, SegmentSet};
use sequencer::founding::{self, Planted};
use sequencer::state::{Friendship, News, SignalBody, name_home};
use sequencer::{
    AccountSeed, Command, ContactChange, FriendStep, GroupEdit, GroupEdited, Outcome, People, Sequencer,
    SequencerOptions, SystemClock,
};
use skein_test_support::{TIMEOUT, wait_for};

use super::{CLUSTER_HISTORY_ID, Cluster};
use crate::world::{commit, id_now, options};

const USER_PAIR_COUNT: u64 = 12;
const SNAPSHOT_COUNT: usize = 6;

/// Two users whose accounts are on different shards. They keep befriending, blocking and inviting each other.
struct UserPair {
    number: u64,
    low: UserId,
    high: UserId,
    /// The number of times that this pair has started its sequence of operations. Each time, it creates a group.
    rounds: AtomicU64,
}

impl UserPair {
    async fn register(node: &Sequencer, number: u64) -> UserPair {
        let first = register(node, format!("first-{number}")).await;
        for attempt in 0.. {
            let other = register(node, format!("other-{number}-{attempt}")).await;
            let home = |user| node.shard_of(ConversationId::system(user)).id();
            if home(first) != home(other) {
                let (low, high) = (first.min(other), first.max(other));
                execute(node, ConversationId::system(low), Command::OpenDirect { initiator: low, peer: high }).await;
                return UserPair { number, low, high, rounds: AtomicU64::new(0) };
            }
        }
        unreachable!("the loop has no end")
    }

    /// Changes the pair's friendship and block state, and sends an invitation to a new group. Does not wait for the
    /// changes to reach other shards.
    async fn run_cross_shard_operations(&self, node: &Sequencer) {
        let (low, high, round) = (self.low, self.high, self.rounds.fetch_add(1, Ordering::Relaxed));
        let step = [FriendStep::Ask("hello".into()), FriendStep::Withdraw][round as usize % 2].clone();
        let befriend = Command::People(Box::new(People::Befriend { user: low, peer: high, step }));
        execute(node, ConversationId::system(low), befriend).await;
        let change = ContactChange::Block(round.is_multiple_of(2));
        let block = Command::People(Box::new(People::SetContact { user: low, peer: high, change }));
        execute(node, ConversationId::system(low), block).await;
        let (group, name) = (self.group(round), "group".to_string());
        let create = Command::GroupCreate { group, creator: low, request: id_now(), name, members: Vec::new() };
        execute(node, group, create).await;
        let what = GroupEdited::Invited(vec![high]);
        let invite = GroupEdit { group, actor: low, request: id_now(), checked_upto: 0, what, admins: Vec::new() };
        execute(node, group, Command::GroupEdit(Box::new(invite))).await;
    }

    fn group(&self, round: u64) -> ConversationId {
        ConversationId::group((self.number + 1) * 1_000_000 + round)
    }

    async fn assert_both_shards_agree(&self, node: &Sequencer) {
        let ((asked, is_blocked), (invited, _)) =
            (read_relation(node, self.low, self.high).await, read_relation(node, self.high, self.low).await);
        assert_eq!(asked == Friendship::Asked, invited == Friendship::Invited, "half a friend request");
        let direct = ConversationId::direct(self.low, self.high);
        let row = node.shard_of(direct).look(|state, _| state.direct_state(direct)).await.unwrap();
        assert_eq!(is_blocked, !row.unwrap().admits_other(true), "half a block");
        assert_eq!(
            self.count_invitations(node).await,
            self.count_invitation_notifications(node).await,
            "half an invitation"
        );
    }

    async fn count_invitations(&self, node: &Sequencer) -> usize {
        let mut count = 0;
        for group in (0..self.rounds.load(Ordering::Relaxed)).map(|round| self.group(round)) {
            let look =
                node.shard_of(group).look(|state, _| state.conversation(group).and_then(|row| row.settings.clone()));
            count += usize::from(look.await.unwrap().is_some_and(|settings| settings.pending(self.high).is_some()));
        }
        count
    }

    async fn count_invitation_notifications(&self, node: &Sequencer) -> usize {
        let log = ConversationId::system(self.high);
        let records = node.shard_of(log).history(log, SeqId(1), SeqId(u64::MAX), 100_000, 1 << 26).await.unwrap();
        let signals = records.iter().filter_map(|record| SignalBody::decode(&record.body));
        signals.filter(|signal| signal.news == News::InvitedToGroup).count()
    }
}

/// Executes a command, retrying through elections. If a retry applies the command twice, the second attempt may be
/// refused, which changes nothing.
async fn execute(node: &Sequencer, place: ConversationId, command: Command) -> Outcome {
    commit(node.shard_of(place), command).await
}

async fn register(node: &Sequencer, name: String) -> UserId {
    let home = name_home(&name);
    let claim = Command::ClaimName { name, looks: Vec::new(), seed: AccountSeed::default(), request: id_now() };
    let Outcome::Claimed { user, .. } = execute(node, home, claim).await else { panic!("the name is taken") };
    let created = node.shard_of(ConversationId::system(user)).wait_for(TIMEOUT, |state| state.user(user).map(drop));
    created.await.unwrap();
    user
}

/// What `user` has stored about `peer`: the friendship, and whether they are blocked.
async fn read_relation(node: &Sequencer, user: UserId, peer: UserId) -> (Friendship, bool) {
    let look = node.shard_of(ConversationId::system(user)).look(|state, _| {
        let contact = state.user(user)?.person().contacts.get(&peer)?;
        Some((contact.friendship, contact.is_blocked))
    });
    look.await.unwrap().unwrap_or((Friendship::Nothing, false))
}

async fn wait_for_cross_shard_delivery(node: &Sequencer) {
    let is_idle = || node.shards().iter().all(|shard| shard.read(|state, _| state.outbox_targets().is_empty()));
    // Check all shards twice, because a cross-shard message (an effect) may cause another one in a shard that was
    // already checked.
    for _ in 0..2 {
        wait_for("all effects to arrive", async || is_idle()).await;
    }
}

/// Does what `skein backup restore` does, and starts the node.
async fn restore(sets: &[Arc<SegmentSet>], dir: &std::path::Path) -> (Arc<Sequencer>, Journal) {
    let (disk, mut planted) = (logstore::io::real(dir), Vec::new());
    for set in sets {
        let manifest = set.manifest().absorbed(Default::default()).unwrap();
        founding::with_only_voter(&manifest, NodeId(1)).unwrap().store(&*disk).unwrap();
        for segment in set.segments() {
            let mut bytes = vec![0; segment.info().file_bytes as usize];
            segment.read_file(0, &mut bytes).unwrap();
            std::fs::write(dir.join(segment.path()), bytes).unwrap();
        }
        planted.push(Planted { shard: manifest.shard(), sealed: manifest.checkpoint().unwrap().seal });
    }
    let sizes = JournalOptions { file_bytes: 4 << 20, ..JournalOptions::default() };
    founding::plant(&disk, sizes.clone(), NodeId(1), &planted).unwrap();
    let journal = Journal::open(disk, sizes, Box::new(|_| {})).unwrap();
    let options = SequencerOptions { history: HistoryId(7), ..options() };
    let node =
        Sequencer::open_restored(options, Some(CLUSTER_HISTORY_ID), journal.clone(), Arc::new(SystemClock)).await;
    (node.unwrap(), journal)
}

#[tokio::test(flavor = "multi_thread")]
async fn friend_requests_blocks_and_invitations_are_applied_on_both_shards_after_a_restore() {
    let cluster = Cluster::start().await;
    let nodes: Vec<_> = cluster.nodes.iter().map(|node| node.up.as_ref().unwrap().0.clone()).collect();
    let pairs = join_all((0..USER_PAIR_COUNT).map(|number| UserPair::register(&nodes[0], number))).await;
    wait_for_cross_shard_delivery(&nodes[0]).await;
    for (place, heir) in nodes.iter().take(2).enumerate() {
        wait_for("the leadership transfer", async || {
            for node in nodes.iter().filter(|node| node.shards()[place].leads()) {
                let _ = node.shards()[place].hand_over(NodeId(place as u64 + 1)).await;
            }
            heir.shards()[place].leads()
        })
        .await;
    }
    let is_done = AtomicBool::new(false);
    let traffic = join_all(pairs.iter().map(async |pair| {
        while !is_done.load(Ordering::Relaxed) {
            pair.run_cross_shard_operations(&nodes[pair.number as usize % 3]).await;
        }
    }));
    let cuts = async {
        let mut cuts = Vec::new();
        for node in nodes.iter().cycle().take(SNAPSHOT_COUNT) {
            let begun = pairs[0].rounds.load(Ordering::Relaxed);
            wait_for("more traffic", async || pairs[0].rounds.load(Ordering::Relaxed) > begun + 1).await;
            cuts.push(node.cut(false).await.unwrap().sealed().await.unwrap());
        }
        is_done.store(true, Ordering::Relaxed);
        cuts
    };
    let (_, cuts) = tokio::join!(traffic, cuts);

    for sets in &cuts {
        let dir = tempfile::tempdir().unwrap();
        let (node, journal) = restore(sets, dir.path()).await;
        // Check twice: first the restored state, and then after new operations, to show that their cross-shard messages
        // are not mistaken for duplicates.
        for _ in 0..2 {
            wait_for_cross_shard_delivery(&node).await;
            join_all(pairs.iter().map(|pair| pair.assert_both_shards_agree(&node))).await;
            join_all(pairs.iter().map(|pair| pair.run_cross_shard_operations(&node))).await;
        }
        node.shutdown().await;
        journal.close();
    }
    cluster.stop().await;
}
