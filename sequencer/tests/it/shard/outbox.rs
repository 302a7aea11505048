//! Tests of the messages between shards (effects) that claim names, create accounts and open 1:1 conversations. They
//! include restarts while such messages are in flight.

use logstore::SegmentSet;
use logstore::id::{ConversationId, HistoryId, SegmentOrdinal, UserId};
use sequencer::state::{Key, name_home};
use sequencer::store::Row;
use sequencer::{Command, Outcome, SequencerOptions};
use skein_test_support::TIMEOUT;

use crate::world::{World, options, text};

impl World {
    async fn register(&self, name: &str) -> UserId {
        let user = self.claim(name).await;
        assert_eq!(self.confirmed(name).await, user, "{name}");
        user
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claimed_name_becomes_an_account_on_its_home_shard_and_is_confirmed() {
    let world = World::new(options()).await;
    for n in 0..40 {
        world.register(&format!("user-{n}")).await;
    }
    world.outboxes_are_empty().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_direct_conversation_opens_across_shards_and_carries_messages() {
    let world = World::new(options()).await;
    let mut users = Vec::new();
    for n in 0..8 {
        users.push(world.register(&format!("user-{n}")).await);
    }
    for (initiator, peer) in users.iter().flat_map(|a| users.iter().map(move |b| (*a, *b))) {
        let home = world.shard_of(ConversationId::system(initiator));
        let opened = home.execute(Command::OpenDirect { initiator, peer }).await.unwrap();
        assert!(!matches!(opened, Outcome::Refused(_)), "{opened:?}");
        let conversation = ConversationId::direct(initiator, peer);
        let shard = world.shard_of(conversation);
        let open = shard.wait_for(TIMEOUT, |state| state.direct_state(conversation).filter(|row| row.is_open()));
        assert!(open.await.is_some(), "{initiator} and {peer}");
        world.send(text(conversation, initiator.0, "hello")).await;
    }
    world.outboxes_are_empty().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_in_the_middle_loses_no_effect_and_repeats_none() {
    let mut world = World::new(options()).await;
    let mut claims: Vec<(String, UserId)> = Vec::new();
    for round in 0..4 {
        for n in 0..30 {
            let name = format!("user-{round}-{n}");
            let user = world.claim(&name).await;
            claims.push((name, user));
        }
        world = world.restart().await;
    }
    for (name, user) in &claims {
        assert_eq!(world.confirmed(name).await, *user, "{name}");
    }
    world.outboxes_are_empty().await;
    let mut ids: Vec<UserId> = claims.iter().map(|(_, user)| *user).collect();
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), claims.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outbox_incarnation_numbers_keep_increasing_across_history_ids() {
    for history in [HistoryId(0x1234_5678_9abc), HistoryId(u128::MAX)] {
        let world = World::new(SequencerOptions { history, ..options() }).await;
        let lives = |world: &World| -> Vec<u64> {
            world.sequencer.shards().iter().map(|shard| shard.read(|state, _| state.incarnation())).collect()
        };
        assert_eq!(lives(&world), [1; 4]);
        assert_eq!(lives(&world.restart().await), [1; 4], "a restart goes on with the same life");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unapplied_effects_are_retried_after_a_delay() {
    let world = World::new(options()).await;
    let name = "ann";
    let sender = world.shard_of(name_home(name)).clone();
    // Make every shard believe that the sending shard has a newer incarnation. Each then drops that shard's cross-shard
    // messages (effects) as stale.
    for shard in world.sequencer.shards() {
        let later = Command::Effects { from: sender.id(), incarnation: u64::MAX, first: 1, effects: Vec::new() };
        assert_eq!(shard.execute(later).await.unwrap(), Outcome::Effects { last: 0 });
    }
    world.claim(name).await;
    let entries = || -> u64 { world.sequencer.shards().iter().map(|shard| shard.status().last_index.0).sum() };
    let (before, probes) = (entries(), 300);
    for _ in 0..probes {
        sender.probe().await.unwrap();
    }
    let others = entries() - before - probes;
    assert!(others < 40, "{others} entries to carry one effect in vain");
    assert_eq!(sender.read(|state, _| state.outbox_targets().len()), 1, "it still waits");
}

/// Reads the state row for `key` from the segment files.
fn sealed_row(set: &SegmentSet, key: &Key) -> Option<Row> {
    let value = set.delta_get(&key.encode(), SegmentOrdinal(0)).unwrap().flatten()?;
    Some(Row::decode(key, &value).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_has_every_effect_either_in_its_outbox_or_applied() {
    let world = World::new(options()).await;
    let claims = async {
        let mut users = Vec::new();
        for n in 0..300 {
            users.push(world.claim(&format!("user-{n}")).await);
        }
        users
    };
    let cuts = async {
        let mut cuts = Vec::new();
        for _ in 0..8 {
            cuts.push(world.sequencer.cut(false).await.unwrap().sealed().await.unwrap());
        }
        cuts
    };
    let (_, cuts) = tokio::join!(claims, cuts);
    let mut under_way = 0;
    for sets in &cuts {
        for from in sets {
            for to in sets {
                let [from_id, to_id] = [from, to].map(|set| set.manifest().shard());
                let outbox = match sealed_row(from, &Key::Outbox(to_id)) {
                    Some(Row::Outbox(head)) => head,
                    _ => continue,
                };
                let applied = match sealed_row(to, &Key::Inbox(from_id)) {
                    Some(Row::Inbox(row)) => row.last,
                    _ => 0,
                };
                assert!(outbox.first <= applied + 1, "{from_id} to {to_id}: {outbox:?}, {applied} applied");
                under_way += u64::from(outbox.count > 0);
            }
        }
    }
    assert!(under_way > 0, "some cuts were made while effects were under way");
    world.outboxes_are_empty().await;
    // A snapshot of idle shards reuses the existing segments.
    let first = world.sequencer.cut(false).await.unwrap().sealed().await.unwrap();
    let second = world.sequencer.cut(false).await.unwrap().sealed().await.unwrap();
    assert!(first.iter().zip(&second).all(|(one, other)| one.manifest() == other.manifest()));
}
