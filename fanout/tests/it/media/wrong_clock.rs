//! Media collection, retention and expiry while the clock jumps ahead and back under a running node.

use std::time::Instant;

use sequencer::Retention;
use skein_test_support::TIMEOUT;

use super::{DAY, Scenario};
use crate::world::{World, id_now};

const DAY_MS: u64 = DAY.as_millis() as u64;

async fn run_retention(world: &World) -> u64 {
    let swept = world.services.removals.sweep(true, Instant::now() + TIMEOUT).await.unwrap();
    swept.iter().map(|swept| swept.messages).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_clock_deletes_no_file_and_no_message() {
    let scenario = Scenario::new().await;
    let world = &scenario.world;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    world.services.groups.set_lifetime(ann, group, 7 * DAY_MS, id_now()).await.unwrap();
    world.services.removals.retain(group, Some(Retention { age_ms: 7 * DAY_MS, records: 0 })).await.unwrap();
    let (sent, unused) = (scenario.upload(ann, group).await, scenario.upload(ann, group).await);
    scenario.send(ann, group, &[sent]).await.unwrap();

    let delete = async || (scenario.collect_garbage().await, run_retention(world).await);
    world.with_wrong_clock(40 * DAY, async { assert_eq!(delete().await, (0, 0)) }).await;
    assert!(scenario.can_download(ben, sent).await && scenario.is_stored(unused));

    world.later(8 * DAY).await;
    assert_eq!(delete().await, (2, 1), "time that really passes deletes them");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn misdated_messages_do_not_hold_up_retention() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    world.services.removals.retain(group, Some(Retention { age_ms: 7 * DAY_MS, records: 0 })).await.unwrap();
    let write = async {
        for _ in 0..9 {
            world.say(ann, group, "misdated").await;
        }
    };
    world.with_wrong_clock(40 * DAY, write).await;
    world.say(ann, group, "old").await;
    world.later(8 * DAY).await;
    world.say(ann, group, "new").await;
    world.seal().await;
    assert_eq!(run_retention(&world).await, 10);
}
