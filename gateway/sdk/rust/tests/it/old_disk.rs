//! A client whose server starts from an earlier copy of its disk.

use std::path::Path;

use skein_client::store::{Page, Store, Update};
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
