//! A store catches up on changes that no record brings.

use skein_client::store::Store;
use skein_client::{
    ContentField, ContentPlace, ConversationId, Extras, GroupEdited, HistoryQuery, Quote, SeqId, UserId,
};
use skein_test_support::wait_for;

use crate::harness::{Server, new_id, new_text, post, post_messages};

#[tokio::test(flavor = "multi_thread")]
async fn recalls_and_edits_from_a_time_outside_the_group_reach_the_store() {
    let server = Server::start().await;
    let (alice, mut bob) = (server.connect("alice").await, server.start_device("bob").await);
    let bob_id = bob.store.user().unwrap().unwrap().id;
    let group = alice.create_group("team", &[bob_id], new_id()).await.unwrap().conversation;
    let (recalled, edited) = (post(&alice, group, &["anchovy"]).await, post(&alice, group, &["cardamom"]).await);
    // The changed messages are on the second page of the comparison, and the reply on the first.
    post(&alice, group, &["filler"; 60]).await;
    let mut reply = new_text(group, "a reply");
    reply.extras.reply_to = Some(Quote { seq_id: recalled.0, sender: 0, preview: "anchovy".into() });
    let reply = post_messages(&alice, &[reply]).await;
    bob.wait_for_record(group, reply).await;
    bob.stop().await;

    alice.remove_members(group, &[bob_id], new_id()).await.unwrap();
    alice.recall(group, recalled, new_id()).await.unwrap();
    alice.edit((group, edited), new_id(), "dumpling".into(), Extras::default()).await.unwrap();
    alice.add_members(group, &[bob_id], new_id()).await.unwrap();
    // This client stops as soon as it has caught up, so the next one must find the hole in the store.
    server.start_device("bob").await.stop().await;

    let mut bob = server.start_device("bob").await;
    bob.wait_until(|store| store.message(group, edited).unwrap().unwrap().is_edited()).await;
    assert!(bob.store.message(group, recalled).unwrap().unwrap().removed);
    assert_eq!(bob.texts(group), [&["dumpling"][..], &["filler"; 60][..], &["a reply"][..]].concat());
    assert_eq!(bob.store.message(group, reply).unwrap().unwrap().extras.reply_to.unwrap().preview, "");
    assert_eq!(bob.search("dumpling"), ["dumpling"]);
    server.wait_until_files_hold("bob", &["dumpling"], &["anchovy", "cardamom"]).await;
    bob.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_members_follow_records_and_changes_between_expired_messages() {
    let server = Server::start().await;
    let (alice, mut bob) = (server.connect("alice").await, server.start_device("bob").await);
    let (alice_id, bob_id) = (server.login("alice").await.user.id, bob.store.user().unwrap().unwrap().id);
    let dora_id = alice.register("dora", "dora-demo", new_id()).await.unwrap().user.id;
    let group = alice.create_group("team", &[bob_id], new_id()).await.unwrap().conversation;
    assert!(bob.store.members(group).unwrap().is_empty());
    assert_eq!(bob.client.load_members(group).await.unwrap().len(), 2);

    alice.add_members(group, &[dora_id], new_id()).await.unwrap();
    alice.edit_group(group, GroupEdited::Nicknamed { user: dora_id, name: "Do".into() }, new_id()).await.unwrap();
    let last = alice.edit_group(group, GroupEdited::Transferred(bob_id), new_id()).await.unwrap().seq_id;
    bob.wait_for_record(group, last).await;
    let mut expected = vec![(bob_id, 1, String::new()), (alice_id, 2, String::new()), (dora_id, 3, "Do".into())];
    assert_eq!(list_members(&bob.store, group), expected);
    bob.wait_until(|store| store.profile(dora_id).unwrap().is_some()).await;
    bob.stop().await;

    let bob = server.start_offline_device("bob").await;
    assert_eq!(bob.client.load_members(group).await.unwrap().len(), 3);
    bob.stop().await;

    alice.edit_group(group, GroupEdited::Lifetime(1000), new_id()).await.unwrap();
    let from = post(&alice, group, &["fleeting"]).await;
    alice.remove_members(group, &[dora_id], new_id()).await.unwrap();
    post(&alice, group, &["fleeting"]).await;
    let query = HistoryQuery { conversation: group, from, to: SeqId(0), limit: 0, newest_first: false };
    wait_for("the messages to expire", async || alice.history(query).await.unwrap().records.is_empty()).await;

    let mut bob = server.start_device("bob").await;
    expected.pop();
    bob.wait_until(|store| list_members(store, group) == expected).await;
    bob.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_device_can_load_the_messages_before_newest_ones_that_have_all_expired() {
    let server = Server::start_with(|config| config.limits.attach_records = 2).await;
    let (alice, bob_id) = (server.connect("alice").await, server.login("bob").await.user.id);
    let group = alice.create_group("team", &[bob_id], new_id()).await.unwrap().conversation;
    post(&alice, group, &["lasting"]).await;
    let lifetime = alice.edit_group(group, GroupEdited::Lifetime(1000), new_id()).await.unwrap().seq_id;
    post(&alice, group, &["fleeting"; 3]).await;
    let query =
        HistoryQuery { conversation: group, from: lifetime.next(), to: SeqId(0), limit: 0, newest_first: false };
    wait_for("the messages to expire", async || alice.history(query).await.unwrap().records.is_empty()).await;

    let bob = server.start_device("bob").await;
    assert!(bob.texts(group).is_empty());
    while bob.store.has_older(group).unwrap() {
        bob.client.load_older(group, 20).await.unwrap();
    }
    assert_eq!(bob.texts(group), ["lasting"]);
    bob.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quote_follows_an_edit_whether_or_not_its_original_is_stored() {
    let server = Server::start().await;
    let (alice, chat) = server.open_chat().await;
    let old = post(&alice, chat, &["anchovy"]).await;
    post(&alice, chat, &["filler"; 220]).await;
    let recent = post(&alice, chat, &["sardine"]).await;
    let mut bob = server.start_device("bob").await;
    for original in [old, recent] {
        let mut reply = new_text(chat, "a reply");
        reply.extras.reply_to = Some(Quote::of(original));
        let reply = post_messages(&alice, &[reply]).await;
        let edit = alice.edit((chat, original), new_id(), "herring".into(), Extras::default()).await.unwrap();
        bob.wait_for_record(chat, edit).await;
        assert_eq!(bob.store.message(chat, reply).unwrap().unwrap().extras.reply_to.unwrap().preview, "herring");
    }
    server.wait_until_files_hold("bob", &["herring"], &["anchovy", "sardine"]).await;
    bob.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_text_leaves_a_quote_whose_original_the_store_never_had() {
    let server = Server::start().await;
    let (alice, bob_id) = (server.connect("alice").await, server.login("bob").await.user.id);
    let tokens = alice.register("dora", "dora-demo", new_id()).await.unwrap();
    let (dora_id, dora) = (tokens.user.id, server.connect_with(tokens.access_token).await);
    let group = alice.create_group("team", &[bob_id, dora_id], new_id()).await.unwrap().conversation;
    let original = post(&dora, group, &["anchovy"]).await;
    // A new device stores only the newest 200 records.
    post(&alice, group, &["filler"; 220]).await;
    let mut reply = new_text(group, "a reply");
    reply.extras.reply_to = Some(Quote { seq_id: original.0, sender: dora_id.0, preview: "anchovy".into() });
    let reply = post_messages(&alice, &[reply]).await;
    server.start_device("bob").await.stop().await;
    server.wait_until_files_hold("bob", &["anchovy"], &[]).await;

    dora.delete_account("dora-demo", true).await.unwrap();
    let query = HistoryQuery { conversation: group, from: reply, to: reply, limit: 1, newest_first: false };
    wait_for("the erasure", async || {
        alice.history(query).await.unwrap().records[0].extras.reply_to.as_ref().unwrap().preview.is_empty()
    })
    .await;
    let bob = server.start_device("bob").await;
    server.wait_until_files_hold("bob", &["a reply"], &["anchovy"]).await;
    bob.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_an_erasure_or_an_admin_removes_leaves_a_connected_device() {
    let server = Server::start().await;
    let (alice, mut bob) = (server.connect("alice").await, server.start_device("bob").await);
    let tokens = alice.register("dora", "dora-demo", new_id()).await.unwrap();
    let (dora_id, dora) = (tokens.user.id, server.connect_with(tokens.access_token).await);
    let bob_id = server.login("bob").await.user.id;
    let group = alice.create_group("team", &[bob_id, dora_id], new_id()).await.unwrap().conversation;
    let kept = post(&alice, group, &["harmless"]).await;
    alice.edit_group(group, GroupEdited::Announced("herring".into()), new_id()).await.unwrap();
    dora.react((group, kept), new_id(), "sardine", false).await.unwrap();
    bob.wait_for_record(group, post(&dora, group, &["anchovy"]).await).await;
    server.wait_until_files_hold("bob", &["herring", "sardine", "anchovy"], &[]).await;

    let mut place = ContentPlace::default();
    place.conversation = Some(group);
    alice.remove_group_content(ContentField::GroupAnnouncement, place).await.unwrap();
    server.wait_until_files_hold("bob", &["anchovy"], &["herring"]).await;
    dora.delete_account("dora-demo", true).await.unwrap();
    server.wait_until_files_hold("bob", &["harmless"], &["sardine", "anchovy"]).await;
    bob.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_group_that_the_user_has_left_is_swept_in_parts_that_continue_after_a_restart() {
    let server = Server::start_with(|config| config.limits.attach_records = 1000).await;
    let (alice, bob_id) = (server.connect("alice").await, server.login("bob").await.user.id);
    let group = alice.create_group("team", &[bob_id], new_id()).await.unwrap().conversation;
    let recalled = post(&alice, group, &["first", "anchovy"]).await;
    for _ in 0..4 {
        post(&alice, group, &["filler"; 220]).await;
    }
    server.start_device("bob").await.stop().await;
    alice.remove_members(group, &[bob_id], new_id()).await.unwrap();
    alice.recall(group, recalled, new_id()).await.unwrap();

    // A pass covers 800 records, from the newest down.
    let bob = server.start_device("bob").await;
    let database = rusqlite::Connection::open(server.store_path("bob")).unwrap();
    let sql = "SELECT count(*) = 1 FROM sweeps WHERE next_seq_id < 100";
    wait_for("the first pass", async || database.query_row(sql, [], |row| row.get::<_, bool>(0)).unwrap()).await;
    assert_eq!(bob.search("anchovy"), ["anchovy"]);
    bob.stop().await;
    let mut bob = server.start_device("bob").await;
    bob.wait_until(|store| store.message(group, recalled).unwrap().unwrap().removed).await;
    server.wait_until_files_hold("bob", &["first"], &["anchovy"]).await;
    bob.stop().await;
    server.stop().await;
}

fn list_members(store: &Store, group: ConversationId) -> Vec<(UserId, u32, String)> {
    store.members(group).unwrap().into_iter().map(|member| (member.user, member.role, member.nickname)).collect()
}
