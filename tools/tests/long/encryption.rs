//! Encrypted conversations across releases, backups and restores.
//!
//! The fixture has the node's `data` and its export, the recovery key of `ben`, and the store of one of his devices.

use std::sync::Arc;

use skein_client::store::{Client, Page, RecoveryKey, Store, Updates};
use skein_client::{ConversationId, Record, SessionOptions};
use skein_test_support::{wait_for, within_timeout};

use crate::released_data::{assert_exports, unpack};
use crate::support::test_node::TestNode;

/// Each is under another key.
const TEXTS: [&str; 3] = ["after a restart", "after a join", "after a kick"];

#[test]
fn an_encrypted_group_of_level_11_opens_on_its_device_and_with_the_recovery_key_in_every_copy() {
    let (fixture, mut node) = (unpack("v11-encryption", "node"), TestNode::unstarted(tempfile::tempdir().unwrap()));
    let (export, backup) = (fixture.path().join("data.jsonl"), node.path("backup"));
    let key: RecoveryKey = std::fs::read_to_string(fixture.path().join("recovery-key.txt")).unwrap().parse().unwrap();
    node.data_at(&fixture.path().join("data"));
    node.admin(&["log", "verify", "--deep"]);
    node.start();
    assert_exports(&node, &export);
    node.save(&backup);
    read_and_write(&node, Store::open(fixture.path().join("ben.sqlite")).unwrap(), None);

    let restore = ["backup", "restore", backup.to_str().unwrap(), "--shards=3"];
    let import = ["import", export.to_str().unwrap(), "--dev", "--shards=1"];
    for command in [&restore, &import] {
        let dir = tempfile::tempdir().unwrap();
        node.run(&[command, &["--data-dir", dir.path().join("data").to_str().unwrap()][..]].concat()).done();
        read_and_write(&TestNode::with(dir, Vec::new()), Store::in_memory().unwrap(), Some(&key));
    }
}

#[test]
fn a_device_encrypts_again_what_a_restore_has_made_plain_and_the_command_line_sends_no_text_there() {
    let (node, runtime, store) =
        (TestNode::new(), tokio::runtime::Runtime::new().unwrap(), Store::in_memory().unwrap());
    let start = |node: &TestNode, name: &str, store: &Store| {
        Client::start(&node.listen, SessionOptions::default(), Arc::new(node.mint(name)), store.clone())
    };
    runtime.block_on(async {
        let ((alice, _alices_updates), (bob, _bobs_updates)) =
            (start(&node, "alice", &store), start(&node, "bob", &Store::in_memory().unwrap()));
        for client in [&alice, &bob] {
            client.wait_until_online().await.unwrap();
            client.keys().enroll(&RecoveryKey::generate()).await.unwrap();
        }
        let chat = alice.open_direct("bob").await.unwrap().conversation;
        node.save(&node.path("backup"));
        alice.keys().encrypt(chat).await.unwrap();
        alice.keys().readers(chat).await.unwrap();
    });

    let (restored, _) = node.restore(&node.path("backup"), &[]);
    runtime.block_on(async {
        let (_alice, _updates) = start(&restored, "alice", &store);
        let bob = restored.connect_with_token(restored.mint("bob")).await;
        wait_for("the encryption to return", async || {
            let chat = bob.open_direct_named("alice").await.unwrap().conversation;
            bob.ask_if_takes_plaintext(chat).await.err().ok_or("it is plain")
        })
        .await;
    });
    restored.sign_in("bob");
    let refusal = restored.run(&["send", "--to", "alice", "anchovy", "--profile", "bob"]).stderr_text();
    assert!(refusal.contains("would show its text to the server"), "{refusal}");
}

fn read_and_write(node: &TestNode, store: Store, key: Option<&RecoveryKey>) {
    let token = Arc::new(node.mint("ben"));
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let (client, mut updates) = Client::start(&node.listen, SessionOptions::default(), token, store.clone());
        client.wait_until_online().await.unwrap();
        if let Some(key) = key {
            client.keys().enroll(key).await.unwrap();
        }
        let group = wait_for_texts(&store, &mut updates, &TEXTS).await;
        client.send_text(group, "now").await.unwrap();
        wait_for_texts(&store, &mut updates, &[&TEXTS[..], &["now"]].concat()).await;
    });
}

/// Waits until an encrypted conversation has these texts, and returns it.
async fn wait_for_texts(store: &Store, updates: &mut Updates, texts: &[&str]) -> ConversationId {
    let has_texts = |id: &ConversationId| {
        let messages = store.messages(*id, Page::Newest, 100).unwrap();
        store.encrypted_from(*id).unwrap().is_some()
            && messages.iter().filter_map(Record::text).eq(texts.iter().copied())
    };
    loop {
        if let Some(id) = store.conversations(10).unwrap().iter().map(|row| row.conversation).find(has_texts) {
            return id;
        }
        within_timeout(&format!("the texts {texts:?}"), updates.next()).await.unwrap();
    }
}
