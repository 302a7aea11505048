//! A client whose server starts from an earlier copy of its disk.

use std::path::Path;

use skein_client::store::{Page, RecoveryKey, Store, Update};
use skein_client::{ConversationId, Event, Extras, Quote, Record, SeqId};

use crate::harness::{Device, Server, new_id, new_text, post, post_messages};

fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Each message's text, the text of its quote, and the number of its reactions.
fn shown(store: &Store, chat: ConversationId) -> Vec<String> {
    let describe = |message: &Record| {
        let quoted = message.extras.reply_to.as_ref().map_or("", |quote| quote.preview.as_str());
        format!("{}/{quoted}/{}", message.text().unwrap_or_default(), message.changes.reactions.len())
    };
    store.messages(chat, Page::Newest, 100).unwrap().iter().map(describe).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_device_keeps_what_the_server_still_has_without_the_changes_that_it_has_lost() {
    let dir = tempfile::tempdir().unwrap();
    let [disk, old_disk, store] = ["disk", "old", "bob.sqlite"].map(|name| dir.path().join(name));
    let server = Server::start_alone(&disk).await;
    let (alice, chat) = server.open_chat().await;
    post(&alice, chat, &["edited", "recalled", "hidden", "liked"]).await;
    for seq_id in 1..=3 {
        let mut reply = new_text(chat, "re");
        reply.extras.reply_to = Some(Quote { seq_id, sender: 0, preview: String::new() });
        post_messages(&alice, &[reply]).await;
    }
    drop(alice);
    server.stop().await;
    copy_dir(&disk, &old_disk);

    let server = Server::start_alone(&disk).await;
    let mut bob = Device::start(&server.address, server.login("bob").await.access_token, &store);
    bob.wait_for_update(|update| *update == Update::Event(Event::CaughtUp)).await;
    let mut expected = shown(&bob.store, chat);
    assert_eq!(expected[4..], ["re/edited/0", "re/recalled/0", "re/hidden/0"]);
    let alice = server.connect("alice").await;
    server.connect("bob").await.hide(chat, SeqId(3)).await.unwrap();
    alice.edit((chat, SeqId(1)), new_id(), "lost".into(), Extras::default()).await.unwrap();
    alice.recall(chat, SeqId(2), new_id()).await.unwrap();
    alice.react((chat, SeqId(4)), new_id(), "+1", false).await.unwrap();
    post(&alice, chat, &["lost"]).await;
    let changed = ["lost//0", "//0", "liked//1", "re/lost/0", "re//0", "re//0", "lost//0"];
    bob.wait_until(|store| shown(store, chat) == changed).await;
    bob.stop().await;
    drop(alice);
    server.stop().await;

    let server = Server::start_alone(&old_disk).await;
    post(&server.connect("alice").await, chat, &["new"; 5]).await;
    let mut bob = Device::start(&server.address, server.login("bob").await.access_token, &store);
    let kept = (chat, SeqId(7));
    bob.wait_for_update(|update| matches!(update, Update::Event(Event::Reset { keep, .. }) if keep.contains(&kept)))
        .await;
    expected.extend(["new//0"; 5].map(String::from));
    bob.wait_until(|store| shown(store, chat) == expected).await;
    bob.stop().await;
    server.stop().await;
}

/// Starts Alice's and Bob's devices on their stores in `dir`, and waits until they have caught up.
async fn start_devices(server: &Server, dir: &Path) -> (Device, Device) {
    let start = async |name: &str| {
        let mut device = Device::start(&server.address, server.login(name).await.access_token, &dir.join(name));
        device.wait_for_update(|update| *update == Update::Event(Event::CaughtUp)).await;
        device
    };
    (start("alice").await, start("bob").await)
}

/// Enrolls a further device, so that the next message needs a new entry in the key log.
async fn add_tablet(server: &Server, name: &str, key: &RecoveryKey) {
    let tablet = server.start_device(name).await;
    tablet.client.keys().enroll(key).await.unwrap();
    tablet.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn encrypted_conversations_go_on_although_messages_keys_and_an_encryption_were_lost() {
    let dir = tempfile::tempdir().unwrap();
    let [disk, old_disk] = ["disk", "old"].map(|name| dir.path().join(name));
    let (alices_key, bobs_key) = (RecoveryKey::generate(), RecoveryKey::generate());
    let server = Server::start_alone(&disk).await;
    let (alice, mut bob) = start_devices(&server, dir.path()).await;
    alice.client.keys().enroll(&alices_key).await.unwrap();
    bob.client.keys().enroll(&bobs_key).await.unwrap();
    let chat = alice.client.open_direct("bob").await.unwrap().conversation;
    bob.client.open_direct("alice").await.unwrap();
    let group = server.connect("alice").await.create_group("team", &[bob.user()], new_id()).await.unwrap().conversation;
    alice.client.keys().encrypt(chat).await.unwrap();
    alice.client.send_text(chat, "kept").await.unwrap();
    bob.wait_for_texts(chat, &["kept"]).await;
    tokio::join!(alice.stop(), bob.stop());
    server.stop().await;
    copy_dir(&disk, &old_disk);

    let server = Server::start_alone(&disk).await;
    add_tablet(&server, "bob", &bobs_key).await;
    let (mut alice, mut bob) = start_devices(&server, dir.path()).await;
    alice.client.keys().encrypt(group).await.unwrap();
    alice.say(group, "lost").await;
    alice.say(chat, "lost").await;
    bob.wait_for_texts(group, &["lost"]).await;
    bob.wait_for_texts(chat, &["kept", "lost"]).await;
    tokio::join!(alice.stop(), bob.stop());
    server.stop().await;

    let server = Server::start_alone(&old_disk).await;
    add_tablet(&server, "alice", &alices_key).await;
    let (alice, mut bob) = start_devices(&server, dir.path()).await;
    alice.client.send_text(chat, "new").await.unwrap();
    alice.client.send_text(group, "new").await.unwrap();
    bob.wait_for_texts(chat, &["kept", "new"]).await;
    bob.wait_for_texts(group, &["new"]).await;
    tokio::join!(alice.stop(), bob.stop());
    server.stop().await;
}
