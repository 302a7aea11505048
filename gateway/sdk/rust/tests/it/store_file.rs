//! Tests of the client store's database file: which files the store opens or refuses, and what a failed write leaves in
//! the file.

use std::path::Path;

use skein_client::store::{Page, Store, StoreError};
use skein_client::{ConversationId, SeqId};

use crate::harness::{Device, Server, new_text, post, texts_of};

#[test]
fn a_file_that_is_not_a_store_of_this_release_is_refused_and_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    let [text, foreign, newer] = ["text", "foreign", "newer"].map(|name| dir.path().join(name));
    std::fs::write(&text, "some notes\n".repeat(100)).unwrap();
    rusqlite::Connection::open(&foreign).unwrap().execute_batch("CREATE TABLE recipes (name)").unwrap();
    drop(Store::open(&newer).unwrap());
    rusqlite::Connection::open(&newer).unwrap().execute_batch("PRAGMA user_version = 99").unwrap();

    for (path, reason) in [(text, "not a database"), (foreign, "another application"), (newer, "has version 99")] {
        let before = std::fs::read(&path).unwrap();
        let message = Store::open(&path).err().unwrap().to_string();
        assert!(message.contains(reason) && message.contains(path.to_str().unwrap()), "{message}");
        assert_eq!(std::fs::read(&path).unwrap(), before);
    }
}

/// `skein chat` wrote the file with version 1 of the schema, which release 0.2.0 has. It must never be written again.
#[test]
fn a_store_of_the_first_release_opens_whole_and_gets_the_new_search_index() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("store");
    std::fs::write(&path, include_bytes!("store_v1.sqlite")).unwrap();
    // The first round migrates the file, and the second opens the result.
    for _ in 0..2 {
        let store = Store::open(&path).unwrap();
        let chat = store.conversations(10).unwrap().remove(0);
        assert_eq!((store.user().unwrap().unwrap().name, store.title(&chat).unwrap()), ("omar".into(), "ines".into()));
        assert_eq!(store.contacts().unwrap()[0].user, chat.peer);
        assert_eq!(store.progress().unwrap().last(chat.conversation), SeqId(5));
        let messages = store.messages(chat.conversation, Page::Newest, 10).unwrap();
        assert!(messages[3].removed);
        assert_eq!(texts_of(messages), ["καλημέρα κόσμε", "कीमा", "明天北京见"]);
        assert_eq!(store.queued(None).unwrap()[0].message.content, "still queued");
        assert!(!store.queued(None).unwrap()[0].is_editable, "that release may have sent it");
        let hits = ["ΚΑΛΗΜΕΡΑ", "कीमा", "北京", "काम"].map(|query| store.search(query, None, 10).unwrap().len());
        assert_eq!(hits, [1, 1, 1, 0]);
    }
}

/// Release 0.3.0 wrote the file, with version 3 of the schema, and the directory beside it. They must never be written
/// again.
#[test]
fn a_store_of_version_3_keeps_its_members_its_open_stream_and_its_queued_file() {
    assert_store_is_whole("store_v3.sqlite");
}

/// The same store, after release 0.4.0 has opened it.
#[test]
fn a_store_of_version_4_keeps_the_same() {
    assert_store_is_whole("store_v4.sqlite");
}

/// The same store, with version 5 of the schema.
#[test]
fn a_store_of_version_5_keeps_the_same() {
    assert_store_is_whole("store_v5.sqlite");
}

/// The same store, with version 6 of the schema.
#[test]
fn a_store_of_version_6_keeps_the_same() {
    assert_store_is_whole("store_v6.sqlite");
}

/// The same store, with version 7 of the schema.
#[test]
fn a_store_of_version_7_keeps_the_same() {
    assert_store_is_whole("store_v7.sqlite");
}

/// The same store, with version 8 of the schema.
#[test]
fn a_store_of_version_8_keeps_the_same() {
    assert_store_is_whole("store_v8.sqlite");
}

fn assert_store_is_whole(name: &str) {
    let dir = tempfile::tempdir().unwrap();
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it");
    std::fs::copy(fixtures.join(name), dir.path().join("store")).unwrap();
    std::fs::create_dir(dir.path().join("store-files")).unwrap();
    for file in std::fs::read_dir(fixtures.join("store_v3.sqlite-files")).unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), dir.path().join("store-files").join(file.file_name())).unwrap();
    }

    let store = Store::open(dir.path().join("store")).unwrap();
    let conversations = store.conversations(10).unwrap();
    let titled = |title| conversations.iter().find(|it| store.title(it).unwrap() == title).unwrap().conversation;
    let team = titled("team");
    assert_eq!(store.user().unwrap().unwrap().name, "alice");
    assert_eq!(texts_of(store.messages(team, Page::Newest, 10).unwrap()), ["καλημέρα κόσμε", "明天北京见"]);
    assert_eq!(["ΚΑΛΗΜΕΡΑ", "北京"].map(|query| store.search(query, None, 10).unwrap().len()), [1, 1]);
    assert_eq!(store.members(team).unwrap().len(), 2);
    assert_eq!(store.open_streams().unwrap(), [(titled("assistant"), SeqId(1))]);
    let queued = store.queued(Some(team)).unwrap().remove(0);
    assert_eq!(queued.message.content, "still queued");
    assert_eq!(std::fs::read(&queued.files[0].path).unwrap(), b"some notes\n");
    let count = |sql| {
        rusqlite::Connection::open(dir.path().join("store"))
            .unwrap()
            .query_row(sql, [], |row| row.get::<_, u32>(0))
            .unwrap()
    };
    assert_eq!(count("SELECT count(*) FROM messages WHERE is_countable AND author IS NULL"), 0);
    assert_ne!(count("SELECT count(*) FROM nicknames"), 0);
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
    let error = bob.wait_for_failure().await;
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
    assert!(matches!(wrong.wait_for_failure().await, StoreError::OtherUser { owner, .. } if owner.name == "bob"));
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
