//! A client keeps its store equal to the server's data, and works from the store while offline.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use skein_client::store::{Changed, Page, Store, StoreError, Update};
use skein_client::{
    Code, Connection, Conversation, ConversationId, ConversationName, Event, Extras, FriendStep, Friendship,
    GroupEdited, GroupSet, MessageClock, NewMarks, Outgoing, SeqId,
};
use skein_test_support::within_timeout;

use crate::harness::{Server, new_id, new_text, post, post_messages, texts_of};

#[tokio::test(flavor = "multi_thread")]
async fn a_client_starts_offline_and_later_sends_its_queue_and_read_position() {
    let server = Server::start().await;
    let (alice, chat) = server.open_chat_of_friends().await;
    let question = post(&alice, chat, &["lunch?"]).await;
    let mut bob = server.start_device("bob").await;
    let alice_id = bob.store.conversation(chat).unwrap().unwrap().peer;
    bob.wait_until(|store| store.profile(alice_id).unwrap().is_some()).await;
    bob.client.wait_until_online().await.unwrap();
    assert_eq!(bob.client.open_direct_with(alice_id).await.unwrap().conversation, chat);
    bob.stop().await;

    let bob = server.start_offline_device("bob").await;
    let listed = bob.store.conversations(1).unwrap().remove(0);
    assert_eq!((bob.store.title(&listed).unwrap().to_lowercase().as_str(), listed.unread), ("alice", 1));
    assert_eq!(listed.last.unwrap().text(), Some("lunch?"));
    assert!(matches!(bob.client.connection(), Err(StoreError::Offline)));
    bob.client.mark_read(chat, question).await.unwrap();
    assert_eq!(bob.store.conversation(chat).unwrap().unwrap().unread, 0);
    bob.client.send_text(chat, "yes").await.unwrap();
    let client_msg_id = MessageClock::default().id_at(SystemTime::now() + Duration::from_secs(3600));
    bob.client.send(Outgoing { client_msg_id, ..new_text(chat, "queued under a wrong clock") }).await.unwrap();
    bob.client.send_text(chat, "at noon").await.unwrap();
    bob.stop().await;

    let mut watcher = server.start_device("alice").await;
    let mut bob = server.start_device("bob").await;
    bob.wait_until(|store| store.queued(Some(chat)).unwrap().is_empty()).await;
    bob.wait_for_record(chat, SeqId(4)).await;
    assert_eq!(bob.texts(chat), ["lunch?", "yes", "queued under a wrong clock", "at noon"]);
    watcher.wait_until(|store| store.receipts(chat).unwrap().iter().any(|receipt| receipt.read == question)).await;
    watcher.wait_for_record(chat, SeqId(4)).await;
    assert_eq!(watcher.texts(chat), bob.texts(chat));
    drop((bob, watcher));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_message_stays_queued_until_it_is_retried_or_discarded() {
    let server = Server::start().await;
    let alice = server.connect("alice").await;
    let group = alice.create_group("team", &[], new_id()).await.unwrap().conversation;
    let mut bob = server.start_device("bob").await;
    let retried = bob.client.send_text(group, "let me in").await.unwrap();
    let discarded = bob.client.send_text(group, "please").await.unwrap();
    bob.wait_for_update(|update| matches!(update, Update::Settled { id, outcome: Err(_) } if *id == discarded)).await;
    let queued = bob.store.queued(Some(group)).unwrap();
    let codes: Vec<_> = queued.into_iter().map(|queued| queued.refusal.unwrap().code()).collect();
    assert_eq!(codes, [Some(Code::NotMember); 2]);

    let joined = alice.add_members(group, &[bob.store.user().unwrap().unwrap().id], new_id()).await.unwrap().seq_id;
    assert!(bob.client.discard(discarded).await.unwrap());
    assert!(bob.client.retry(retried).await.unwrap().is_some());
    bob.wait_for_record(group, joined.next()).await;
    assert_eq!(bob.texts(group), ["let me in"]);
    assert!(bob.store.queued(None).unwrap().is_empty());
    bob.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_conversation_list_follows_live_changes_as_the_servers_does() {
    let server = Server::start().await;
    let (alice, chat) = server.open_chat().await;
    let (mut bob, other_device) = (server.start_device("bob").await, server.connect("bob").await);
    let bob_id = bob.store.user().unwrap().unwrap().id;

    let group = alice.create_group("team", &[bob_id], new_id()).await.unwrap().conversation;
    bob.wait_until(|store| store.conversation(group).unwrap().is_some_and(|group| group.title == "team")).await;
    let rename = GroupEdited::Set(GroupSet { name: Some("crew".into()), ..GroupSet::default() });
    alice.edit_group(group, rename, new_id()).await.unwrap();
    let mut mention = new_text(group, "over to you");
    mention.extras.mentions.push(bob_id.0);
    let mention = post_messages(&alice, &[mention]).await;
    other_device.react((group, mention), new_id(), "👍", false).await.unwrap();
    let reacted = alice.react((group, mention), new_id(), "👍", false).await.unwrap();
    bob.wait_for_record(group, reacted).await;
    let reaction = bob.store.message(group, mention).unwrap().unwrap().changes.reactions.remove(0);
    assert_eq!((reaction.count, reaction.is_own), (2, true));

    let last = post(&alice, chat, &["read", "hidden", "unread"]).await;
    bob.wait_for_record(chat, last).await;
    other_device.read(&[(chat, SeqId(1))]).await.unwrap();
    other_device.hide(chat, SeqId(2)).await.unwrap();
    other_device.set_conversation(group, NewMarks { pinned: Some(true), ..NewMarks::default() }).await.unwrap();
    let expected = list_on_server(&other_device).await;
    assert_eq!(expected[0], (group, "crew".into(), 2, 1, 1, Some("over to you".into())));
    bob.wait_until(|store| list_in_store(store) == expected).await;
    assert_eq!(bob.texts(chat), ["read", "unread"]);
    bob.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_messages_extra_and_the_pins_of_a_direct_conversation_reach_the_store() {
    let server = Server::start().await;
    let (alice, chat) = server.open_chat().await;
    let with = |extra: &str| Extras { extra: extra.into(), ..Extras::default() };
    let seq = post_messages(&alice, &[Outgoing { extras: with("first"), ..new_text(chat, "one") }]).await;
    let message = (chat, seq);
    let pinned = alice.pin_message(message, new_id(), true).await.unwrap();
    let mut bob = server.start_device("bob").await;
    bob.wait_for_record(chat, pinned).await;
    let stored = |store: &Store, seq| store.message(chat, seq).unwrap().unwrap();
    assert_eq!(stored(&bob.store, pinned).group, Some(GroupEdited::Pinned { seq, is_pinned: true }));
    assert_eq!(bob.store.conversation(chat).unwrap().unwrap().unread, 1, "a pin is not unread");

    let (keeping, text) = (new_id(), Bytes::from("two"));
    let kept = alice.edit(message, keeping, text.clone(), Extras::default()).await.unwrap();
    bob.wait_for_record(chat, kept).await;
    assert_eq!(stored(&bob.store, seq).extras, with("first"));
    alice.edit(message, new_id(), "three".into(), with("second")).await.unwrap();
    assert_eq!(alice.edit(message, keeping, text, Extras::default()).await.unwrap(), kept, "a retry");
    let kept = alice.edit(message, new_id(), "four".into(), Extras::default()).await.unwrap();
    bob.wait_for_record(chat, kept).await;
    assert_eq!(stored(&bob.store, seq).extras, with("second"));
    let removed = alice.edit_replacing_extra(message, new_id(), "five".into(), Extras::default()).await.unwrap();
    bob.wait_for_record(chat, removed).await;
    assert_eq!(stored(&bob.store, seq).extras, Extras::default());

    let other_device = server.connect("bob").await;
    assert_eq!(other_device.pins(chat).await.unwrap()[0].seq, seq);
    let unpinned = other_device.pin_message(message, new_id(), false).await.unwrap();
    bob.wait_for_record(chat, unpinned).await;
    assert_eq!(stored(&bob.store, unpinned).group, Some(GroupEdited::Pinned { seq, is_pinned: false }));
    assert_eq!(alice.pins(chat).await.unwrap(), []);
    bob.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn older_history_is_loaded_in_pages_and_keeps_the_unread_count() {
    let server = Server::start().await;
    let (alice, chat) = server.open_chat().await;
    let mut texts: Vec<String> = (1..=250).map(|number| format!("m{number}")).collect();
    post(&alice, chat, &texts).await;
    alice.edit((chat, SeqId(1)), new_id(), "edited".into(), Extras::default()).await.unwrap();
    texts[0] = "edited".into();
    let bob = server.start_device("bob").await;
    let count_unread = || bob.store.conversation(chat).unwrap().unwrap().unread;
    assert_eq!(bob.texts(chat), texts[51..]);
    assert_eq!(count_unread(), 250);

    let mut pages = Vec::new();
    while bob.store.has_older(chat).unwrap() {
        pages.push(bob.client.load_older(chat, 20).await.unwrap());
    }
    assert_eq!(pages, [20, 20, 11]);
    assert_eq!((bob.texts(chat), count_unread(), bob.search("edited").len()), (texts, 250, 1));
    let read_page = |page| texts_of(bob.store.messages(chat, page, 2).unwrap());
    assert_eq!(read_page(Page::Newest), ["m249", "m250"]);
    assert_eq!(read_page(Page::Before(SeqId(10))), ["m8", "m9"]);
    assert_eq!(read_page(Page::After(SeqId(10))), ["m11", "m12"]);
    bob.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_contacts_reflect_friend_requests_and_blocks() {
    let server = Server::start().await;
    let (alice, mut bob) = (server.connect("alice").await, server.start_device("bob").await);
    let dora = alice.register("dora", "dora-demo", new_id()).await.unwrap();
    let (dora_id, dora) = (dora.user.id, server.connect_with(dora.access_token).await);
    let find = |store: &Store| store.contacts().unwrap().into_iter().find(|contact| contact.user == dora_id);
    let connection = bob.client.wait_until_online().await.unwrap();

    connection.befriend(dora_id, FriendStep::Ask("hello".into())).await.unwrap();
    bob.wait_until(|store| find(store).is_some_and(|contact| contact.friendship == Friendship::Asked)).await;
    dora.befriend(bob.store.user().unwrap().unwrap().id, FriendStep::Accept).await.unwrap();
    bob.wait_until(|store| find(store).is_some_and(|contact| contact.friendship == Friendship::Friends)).await;
    bob.wait_until(|store| store.display_name(dora_id).unwrap() == "dora").await;
    connection.block(dora_id, true).await.unwrap();
    bob.wait_until(|store| find(store).is_some_and(|contact| contact.is_blocked)).await;
    bob.stop().await;
    assert!(find(&Store::open(server.store_path("bob")).unwrap()).unwrap().is_blocked);

    // A later client reads only the changes, which include the contacts that are gone.
    let other_device = server.connect("bob").await;
    other_device.block(dora_id, false).await.unwrap();
    other_device.befriend(dora_id, FriendStep::End).await.unwrap();
    let mut bob = server.start_device("bob").await;
    bob.wait_until(|store| find(store).is_none()).await;
    bob.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn updates_name_the_parts_of_the_store_that_have_changed() {
    let server = Server::start().await;
    let (alice, chat) = server.open_chat().await;
    let group = alice.create_group("team", &[server.login("bob").await.user.id], new_id()).await.unwrap().conversation;
    let mut bob = server.start_device("bob").await;
    post(&alice, chat, &["hello"]).await;
    let peer = server.login("alice").await.user.id;
    let mut changed = Changed::default();
    while !(changed.timelines.contains(&chat) && changed.conversations.contains(&chat)) {
        if let Update::Changed(more) = within_timeout("an update", bob.updates.next()).await.unwrap() {
            changed.merge(&more);
        }
    }
    assert!(!changed.everything && !changed.timelines.contains(&group), "{changed:?}");

    let stranger = alice.register("dora", "dora-demo", new_id()).await.unwrap().user.id;
    alice.add_members(group, &[stranger], new_id()).await.unwrap();
    bob.wait_for_update(|update| matches!(update, Update::Changed(changed) if changed.profiles.contains(&stranger)))
        .await;
    bob.client.wait_until_online().await.unwrap().block(peer, true).await.unwrap();
    bob.wait_for_update(|update| matches!(update, Update::Changed(changed) if changed.contacts)).await;
    bob.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_clients_share_one_file() {
    let server = Server::start().await;
    let (alice, chat) = server.open_chat().await;
    let mut devices = [server.start_device("bob").await, server.start_device("bob").await];
    post(&alice, chat, &["one", "two"]).await;
    devices[0].client.send_text(chat, "three").await.unwrap();
    devices[1].client.send_text(chat, "four").await.unwrap();
    for device in &mut devices {
        let is_last =
            |update: &Update| matches!(update, Update::Event(Event::Record(last)) if last.text() == Some("four"));
        device.wait_for_update(is_last).await;
        assert_eq!(device.texts(chat), ["one", "two", "three", "four"]);
        assert_eq!(device.store.conversation(chat).unwrap().unwrap().unread, 2);
    }
    drop(devices);
    server.stop().await;
}

/// A conversation's id, title, member count, unread count, unread mentions and preview.
type Summary = (ConversationId, String, u32, u64, u64, Option<String>);

fn summarize(row: Conversation) -> Summary {
    let preview = row.last.and_then(|last| last.text().map(String::from));
    (row.conversation, row.title, row.member_count, row.unread, row.mentions, preview)
}

async fn list_on_server(connection: &Connection) -> Vec<Summary> {
    let rows = connection.list_conversations(0, Bytes::new(), false).await.unwrap().conversations;
    let is_system_log = |id: ConversationId| matches!(id.name(), Some(ConversationName::System(_)));
    rows.into_iter().filter(|row| !is_system_log(row.conversation)).map(summarize).collect()
}

fn list_in_store(store: &Store) -> Vec<Summary> {
    store.conversations(50).unwrap().into_iter().map(summarize).collect()
}
