use fanout::Code;
use fanout::service::ReadersQuery;
use logstore::id::{ConnectionId, ConversationId, SeqId, UserId};
use skein_test_support::wait_for;

use crate::world::World;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delivery_receipt_is_forwarded_immediately_and_replicated_at_the_next_flush() {
    let world = World::standalone().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let direct = ConversationId::direct(ann, ben);
    world.say(ann, direct, "hi").await;
    let (anns, bens) = (world.connection(), world.connection());
    world.attach(ann, anns).await;
    world.attach(ben, bens).await;
    world.services.pass_receipts_to(world.tails.clone());
    let mut to_other_nodes = world.tails.passed_on();
    assert_eq!(world.services.receipts.delivered(ben, &[(direct, SeqId(1))]).await, vec![]);
    let passed_on = world.sink.passed_on.lock().clone();
    let told = passed_on.iter().find(|(to, _)| *to == anns).expect("the sender is told at once").1.clone();
    assert_eq!((told.user, told.delivered), (ben, SeqId(1)));
    assert_eq!(to_other_nodes.try_recv(), Ok(told));
    assert!(world.services.receipts.delivered(ben, &[(direct, SeqId(1))]).await.is_empty());
    assert_eq!(world.sink.passed_on.lock().len(), passed_on.len(), "said twice, passed on once");

    world.services.receipts.flush().await;
    let shard = world.replica_of(direct);
    assert_eq!(shard.read(|state, _| state.member(direct, ben).unwrap().delivered), SeqId(1));
    wait_for("the receipt", async || {
        world.sink.receipts.lock().iter().find(|(to, c)| *to == anns && c.user == ben).cloned()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delivery_receipt_is_pushed_early_only_after_pass_receipts_to() {
    let world = World::standalone().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let direct = ConversationId::direct(ann, ben);
    let (first, second) = (world.say(ann, direct, "one").await, world.say(ann, direct, "two").await);
    let anns = world.connection();
    world.attach(ann, anns).await;
    assert_eq!(world.services.receipts.delivered(ben, &[(direct, first)]).await, []);
    world.services.pass_receipts_to(world.tails.clone());
    assert_eq!(world.services.receipts.delivered(ben, &[(direct, second)]).await, []);
    let early: Vec<_> = world.sink.passed_on.lock().iter().map(|(to, moved)| (*to, moved.delivered)).collect();
    assert_eq!(early, [(anns, second)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_cursor_is_replicated_within_a_second_and_sent_to_all_devices() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    world.say(ann, group, "hi").await;
    let (anns, phone, laptop) = (world.connection(), world.connection(), world.connection());
    world.attach(ann, anns).await;
    world.attach(ben, phone).await;
    world.attach(ben, laptop).await;
    assert_eq!(world.services.receipts.read(ben, &[(group, SeqId(2))]).await, vec![]);
    for connection in [anns, phone, laptop] {
        let pushes = || [&world.sink.receipts, &world.sink.passed_on].into_iter().flat_map(|sent| sent.lock().clone());
        let told = || pushes().find(|(to, _)| *to == connection).map(|(_, cursor)| cursor);
        let cursor = wait_for("the receipt", async || told()).await;
        assert_eq!((cursor.user, cursor.read, cursor.read_ordinal.0), (ben, SeqId(2), 1));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blocked_user_sees_neither_read_receipts_nor_typing() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let direct = ConversationId::direct(ann, ben);
    world.say(ann, direct, "hi").await;
    world.say(ben, direct, "hi").await;
    let (anns, bens) = (world.connection(), world.connection());
    world.attach(ann, anns).await;
    world.attach(ben, bens).await;
    world.services.pass_receipts_to(world.tails.clone());
    let (receipts, conversations) = (&world.services.receipts, &world.services.conversations);
    assert!(conversations.tells_of_typing(ann, direct).await.unwrap());
    world.services.relations.block(ben, ann, true).await.unwrap();
    for user in [ann, ben] {
        assert!(!conversations.tells_of_typing(user, direct).await.unwrap());
        assert_eq!(receipts.delivered(user, &[(direct, SeqId(1))]).await, vec![]);
        assert_eq!(receipts.read(user, &[(direct, SeqId(1))]).await, vec![]);
    }
    receipts.flush().await;
    // All recipients of a receipt get it at the same time.
    let told = |to: ConnectionId, of: UserId| {
        world.sink.receipts.lock().iter().any(|(connection, moved)| (*connection, moved.user) == (to, of))
    };
    wait_for("both receipts", async || told(bens, ben) && told(anns, ann)).await;
    assert!(told(bens, ann) && !told(anns, ben));
    assert!(world.sink.passed_on.lock().iter().all(|(_, moved)| moved.user == ann));
    let query = ReadersQuery { conversation: direct, seq: SeqId(1), without: false, after: UserId(0), limit: 0 };
    let read_by = async |reader| receipts.readers(reader, query).await.unwrap().read;
    assert_eq!((read_by(ann).await, read_by(ben).await), (0, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_cursors_are_refused_individually() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let group = world.group(ann, &[ben]).await;
    world.say(ann, group, "hi").await;
    let foreign = world.group(cam, &[]).await;
    let moves = [
        (group, SeqId(3)),
        (group, SeqId(2)),
        (foreign, SeqId(1)),
        (ConversationId(9), SeqId(1)),
        (group, SeqId(u64::MAX)),
    ];
    let expected =
        vec![(0, Code::CursorAhead), (2, Code::NotMember), (3, Code::NoSuchConversation), (4, Code::CursorAhead)];
    let codes =
        |refused: Vec<(u32, fanout::RequestError)>| refused.into_iter().map(|(at, f)| (at, f.code)).collect::<Vec<_>>();
    assert_eq!(codes(world.services.receipts.delivered(ben, &moves).await), expected);
    assert_eq!(codes(world.services.receipts.read(ben, &moves).await), expected);
    world.services.receipts.flush().await;
    let shard = world.replica_of(group);
    let row = shard.read(|state, _| state.member(group, ben).unwrap().clone());
    assert_eq!((row.delivered, row.read, row.read_ordinal.0), (SeqId(2), SeqId(2), 1));
}
