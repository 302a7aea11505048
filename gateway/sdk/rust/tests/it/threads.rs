//! The store's threads agree with the server's.

use skein_client::store::Page;
use skein_client::{Connection, ConversationId, Extras, HistoryQuery, SeqId};

use crate::harness::{Server, new_id, new_text, post, texts_of};

#[tokio::test(flavor = "multi_thread")]
async fn a_thread_is_counted_and_paged_once_the_stored_history_reaches_its_root() {
    let server = Server::start_with(|config| config.limits.attach_records = 2).await;
    let (alice, chat) = server.open_chat().await;
    let root = post(&alice, chat, &["root"]).await;
    let hidden = reply(&alice, chat, root, &["a1", "hidden"]).await;
    post(&alice, chat, &["other"]).await;
    reply(&alice, chat, root, &["a2", "a3"]).await;
    let requests = server.connect("bob").await;
    requests.hide(chat, hidden).await.unwrap();

    let mut bob = server.start_device("bob").await;
    let store = bob.store.clone();
    let page = |page, limit| texts_of(store.thread(chat, root, page, limit).unwrap());
    assert_eq!(page(Page::Newest, 9), ["a2", "a3"]);
    assert!(store.has_older_in_thread(chat, root).unwrap());
    assert_eq!(store.thread_summary(chat, root).unwrap(), None, "a part is not the count");
    let query = HistoryQuery { conversation: chat, from: SeqId(0), to: SeqId(0), limit: 9, newest_first: true };
    let remote = bob.client.read_thread(root, query).await.unwrap();
    assert_eq!(texts_of(remote.replies.records.into_iter().chain(remote.root).collect()), ["a3", "a2", "a1", "root"]);
    assert_eq!(remote.summary.unwrap().count, 3);
    assert_eq!(requests.history_with_threads(query).await.unwrap().summaries, [(root, remote.summary.unwrap())].into());

    bob.client.load_older(chat, 9).await.unwrap();
    assert_eq!(store.thread_summary(chat, root).unwrap(), remote.summary);
    assert_eq!([page(Page::Newest, 3), page(Page::After(SeqId(0)), 3)], [["a1", "a2", "a3"], ["root", "a1", "a2"]]);
    assert_eq!(page(Page::Before(hidden), 3), ["root", "a1"]);
    assert_eq!(page(Page::After(root), 1), ["a1"]);

    let edit = alice.edit((chat, root.next()), new_id(), "e1".into(), Extras::default()).await.unwrap();
    bob.wait_for_record(chat, edit).await;
    assert_eq!(page(Page::After(root), 1), ["e1"]);
    bob.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_replies_that_an_earlier_release_stored_as_quotes_join_their_threads() {
    let server = Server::start().await;
    let (alice, chat) = server.open_chat().await;
    let root = post(&alice, chat, &["root"]).await;
    reply(&alice, chat, root, &["a1", "a2"]).await;
    server.start_device("bob").await.stop().await;

    // Version 6 has no column for the thread.
    let database = rusqlite::Connection::open(server.store_path("bob")).unwrap();
    let undo = "DROP INDEX thread_replies; ALTER TABLE messages DROP COLUMN thread; ALTER TABLE queue DROP COLUMN thread; \
                ALTER TABLE unconfirmed DROP COLUMN thread; ALTER TABLE messages DROP COLUMN call; \
                PRAGMA user_version = 6";
    database.execute_batch(crate::harness::UNDO_VERSION_9).unwrap();
    database.execute_batch(undo).unwrap();

    let mut bob = server.start_device("bob").await;
    bob.wait_until(|store| store.thread_summary(chat, root).unwrap().is_some_and(|thread| thread.count == 2)).await;
    bob.stop().await;
    server.stop().await;
}

/// Sends replies, and returns the seq_id of the last one.
async fn reply(connection: &Connection, chat: ConversationId, root: SeqId, texts: &[&str]) -> SeqId {
    let mut last = root;
    for text in texts {
        last = connection.send_in_thread(1, &new_text(chat, text), root).await.unwrap().unwrap().seq_id;
    }
    last
}
