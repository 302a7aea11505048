//! Recalls and hidden records that are stored in pages, as readers see them.

use fanout::Extras;
use fanout::service::HistoryQuery;
use logstore::BodyPlace;
use logstore::id::{ConversationId, SeqId, UserId};
use sequencer::state::{PersonalRow, Upkeep};
use sequencer::{Level, Record};

use crate::world::{World, all, id_now};

/// A group of Ann and Ben at the newest format level, in which Ann has sent records 2 to 1301.
pub async fn group_with_messages() -> (World, ConversationId, [UserId; 2]) {
    let world = World::new().await;
    world.sequencer.upgrade_shard_formats(Level::NEWEST).await.unwrap();
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    for _ in 0..13 {
        assert!(world.send(ann, world.connection(), vec![(group, "said"); 100]).await.iter().all(Result::is_ok));
    }
    (world, group, [ann, ben])
}

pub async fn hide(world: &World, group: ConversationId, user: UserId, seqs: impl IntoIterator<Item = u64>) {
    for seqs in Vec::from_iter(seqs).chunks(250) {
        let hidden = all(seqs.iter().map(|seq| world.services.conversations.hide(user, group, SeqId(*seq)))).await;
        assert!(hidden.iter().all(Result::is_ok));
    }
}

async fn history(world: &World, group: ConversationId, user: UserId, newest_first: bool) -> Vec<Record> {
    let (mut records, mut next) = (Vec::new(), Some(SeqId(u64::from(!newest_first))));
    while let Some(from) = next {
        let query = HistoryQuery { conversation: group, from, to: SeqId(0), limit: 200, newest_first };
        let page = world.services.messages.history(user, query).await.unwrap();
        records.extend(page.records);
        next = page.next_from;
    }
    records
}

async fn unread_and_preview(world: &World, group: ConversationId, user: UserId) -> (u64, Option<SeqId>) {
    let rows = world.services.conversations.list(user, 0, &[], false).await.unwrap().items;
    let row = rows.iter().find(|row| row.conversation == group).unwrap();
    (row.unread, row.last.as_ref().map(|last| last.head.seq))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recall_in_a_page_hides_the_message_its_reactions_and_its_quotes() {
    let (world, group, [ann, ben]) = group_with_messages().await;
    let listed = 2..2 + Upkeep::RECALLED_BEFORE_PAGING as u64;
    let recall = async |seq| world.services.removals.recall(ann, group, SeqId(seq), id_now()).await.unwrap();
    all(listed.clone().map(&recall)).await;
    // The first count fills the cache of counts, which the recall of record 100 must outdate.
    assert_eq!(unread_and_preview(&world, group, ben).await.0, 1236);
    let answer = world.answer(ben, group, (SeqId(1300), ann, "said"), "oh!").await;
    let reacted = world.services.messages.react(ben, (group, SeqId(1300)), id_now(), "ok", true).await.unwrap();
    let before = world.replica_of(group).history(group, SeqId(1300), SeqId(1300), 1, usize::MAX).await.unwrap();
    all([100, 1300].into_iter().map(&recall)).await;
    assert_eq!(recall(1300).await, SeqId(0));
    assert_eq!(world.replica_of(group).without_removed(&before).await.unwrap()[0].head.body, BodyPlace::Removed);

    let quote = |records: &[Record]| {
        let reply = records.iter().find(|one| (one.head.conversation, one.head.seq) == (group, answer)).unwrap();
        Extras::of(reply.head.kind, &reply.body).reply_to.unwrap().preview
    };
    let missed: Vec<_> =
        world.attach(ben, world.connection()).await.into_iter().flat_map(|told| told.records).collect();
    assert_eq!(quote(&missed), "");
    let check = async |world: &World| {
        let records = history(world, group, ben, false).await;
        let removed = records.iter().filter(|record| record.head.body == BodyPlace::Removed && record.body.is_empty());
        let expected: Vec<u64> = listed.clone().chain([100, 1300, reacted.0]).collect();
        assert_eq!(removed.map(|record| record.head.seq.0).collect::<Vec<_>>(), expected);
        assert_eq!(quote(&records), "");
        assert_eq!(unread_and_preview(world, group, ben).await.0, 1234);
    };
    check(&world).await;
    world.seal().await;
    check(&world.restarted().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_hidden_in_a_page_are_not_read_counted_or_previewed_and_all_reach_a_device() {
    let (world, group, [ann, ben]) = group_with_messages().await;
    hide(&world, group, ben, 2..2 + PersonalRow::HIDDEN_MAX as u64).await;
    hide(&world, group, ben, [1100, 1301]).await;
    let left: Vec<u64> = [1].into_iter().chain(1002..1100).chain(1101..1301).collect();
    for newest_first in [false, true] {
        let mut seqs: Vec<u64> =
            history(&world, group, ben, newest_first).await.iter().map(|one| one.head.seq.0).collect();
        seqs.sort_unstable();
        assert_eq!(seqs, left);
    }
    assert_eq!(unread_and_preview(&world, group, ben).await, (298, Some(SeqId(1300))));
    assert_eq!(history(&world, group, ann, false).await.len(), 1301);

    for _ in 0..8 {
        assert!(world.send(ann, world.connection(), vec![(group, "said"); 100]).await.iter().all(Result::is_ok));
    }
    hide(&world, group, ben, 1002..=2101).await;
    let attached = world.attach(ben, world.connection()).await;
    let row = attached.iter().flat_map(|shard| &shard.rows).find(|row| row.conversation == group).unwrap();
    assert_eq!(row.hidden, Vec::from_iter((2..=2101).map(SeqId)));
}
