//! Tests of the client store's database file: which files the store refuses to open, and what a failed write leaves in
//! the file.

use skein_client::store::{Store, StoreError};
use skein_client::{ConversationId, SeqId};
use skein_test_support::within_timeout;

use crate::harness::{Device, Server, new_text, post};

#[test]
fn a_file_that_is_not_a_store_of_this_release_is_refused_and_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    let [text, foreign, newer] = ["text", "foreign", "newer"].map(|name| dir.path().join(name));
    std::fs::write(&text, "some notes\n".repeat(100)).unwrap();
    rusqlite::Connection::open(&foreign).unwrap().execute_batch("CREATE TABLE recipes (name)").unwrap();
    drop(Store::open(&newer).unwrap());
    rusqlite::Connection::open(&newer).unwrap().execute_batch("PRAGMA user_version = 2").unwrap();

    for (path, reason) in [(text, "not a database"), (foreign, "another application"), (newer, "has version 2")] {
        let before = std::fs::read(&path).unwrap();
        let message = Store::open(&path).err().unwrap().to_string();
        assert!(message.contains(reason) && message.contains(path.to_str().unwrap()), "{message}");
        assert_eq!(std::fs::read(&path).unwrap(), before);
    }
}

#[cfg(unix)]
#[test]
fn only_its_owner_can_read_a_new_store() {
    use std::os::unix::fs::PermissionsExt;

    let dir = tempfile::tempdir().unwrap();
    let _store = Store::open(dir.path().join("store")).unwrap();
    for file in std::fs::read_dir(dir.path()).unwrap() {
        assert_eq!(file.unwrap().metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_its_index_entry_its_seq_id_and_its_dequeuing_are_one_transaction() {
    let server = Server::start().await;
    let (alice, chat) = server.open_chat().await;
    let first = post(&alice, chat, &["first"]).await;
    let mut bob = server.start_device("bob").await;
    bob.wait_for_record(chat, first).await;

    // Make the write of the conversation's row fail. It comes after the writes to the send queue, the message and the
    // search index, which must all be rolled back.
    let database = rusqlite::Connection::open(server.store_path("bob")).unwrap();
    let fault = "CREATE TRIGGER fault BEFORE INSERT ON conversations WHEN new.highest = 2 \
                 BEGIN SELECT raise(ABORT, 'injected fault'); END";
    database.execute_batch(fault).unwrap();
    bob.client.send_text(chat, "second").await.unwrap();
    let error = wait_for_failure(&mut bob).await;
    assert!(error.to_string().contains("injected fault"), "{error}");
    assert_eq!(bob.texts(chat), ["first"]);
    assert!(bob.search("second").is_empty());
    assert_eq!((bob.store.progress().unwrap().last(chat), bob.store.queued(None).unwrap().len()), (first, 1));

    // The cursor has not passed the message either, so a new client receives it.
    database.execute_batch("DROP TRIGGER fault").unwrap();
    let mut bob = server.start_device("bob").await;
    bob.wait_for_record(chat, SeqId(2)).await;
    assert_eq!(bob.texts(chat), ["first", "second"]);
    assert_eq!((bob.search("second").len(), bob.store.queued(None).unwrap().len()), (1, 0));
    bob.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_users_session_cannot_use_the_store_or_send_its_queue() {
    let server = Server::start().await;
    let (alice, chat) = server.open_chat().await;
    server.start_device("bob").await.stop().await;
    let bob = server.start_offline_device("bob").await;
    bob.client.send_text(chat, "from bob").await.unwrap();
    bob.stop().await;

    let mut wrong = Device::start(&server.address, server.login("alice").await.access_token, &server.store_path("bob"));
    assert!(matches!(wait_for_failure(&mut wrong).await, StoreError::OtherUser { owner, .. } if owner.name == "bob"));
    assert_eq!(wrong.store.queued(None).unwrap().len(), 1);
    assert_eq!(post(&alice, chat, &["the first message"]).await, SeqId(1));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_queue_refuses_further_messages() {
    let server = Server::start().await;
    let bob = server.start_offline_device("bob").await;
    let message = new_text(ConversationId::group(1), "hello");
    let id = bob.client.send(message.clone()).await.unwrap();
    let fill = "WITH RECURSIVE copies (n) AS (VALUES (2) UNION ALL SELECT n + 1 FROM copies WHERE n < 10000) \
                INSERT INTO queue (conversation, client_msg_id, queued_at, wire) \
                SELECT conversation, randomblob(16), queued_at, wire FROM queue, copies";
    rusqlite::Connection::open(server.store_path("bob")).unwrap().execute_batch(fill).unwrap();

    let refused = bob.client.send_text(message.conversation, "one too many").await;
    assert!(matches!(refused, Err(StoreError::QueueFull { limit: 10_000 })));
    assert_eq!(bob.client.send(message).await.unwrap(), id, "a queued message is not queued again");
    bob.stop().await;
    server.stop().await;
}

async fn wait_for_failure(device: &mut Device) -> StoreError {
    loop {
        if let Err(error) = within_timeout("the store to fail", device.updates.next()).await {
            return error;
        }
    }
}
