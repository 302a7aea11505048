//! Encrypted conversations across releases, backups and restores.
//!
//! The fixture has the node's `data` and its export, the recovery key of `ben`, and the store of one of his devices.

use std::sync::Arc;

use skein_client::store::{Client, Page, RecoveryKey, Store, Updates};
use skein_client::{ConversationId, MessageClock, Outgoing, Record, SessionOptions};
use skein_test_support::{wait_for, within_timeout};

use crate::released_data::{assert_exports, unpack};
use crate::support::search::{found_in_files, secret};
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

    let restore = ["backup", "restore", "--keep-sessions", backup.to_str().unwrap(), "--shards=3"];
    let import = ["import", export.to_str().unwrap(), "--dev", "--shards=1"];
    for command in [&restore[..], &import[..]] {
        let dir = tempfile::tempdir().unwrap();
        node.run(&[command, &["--data-dir", dir.path().join("data").to_str().unwrap()][..]].concat()).done();
        read_and_write(&TestNode::with(dir, Vec::new()), Store::in_memory().unwrap(), Some(&key));
    }
}

#[test]
fn a_members_device_encrypts_again_what_a_restore_has_made_plain_and_the_command_line_sends_no_text_there() {
    let (node, runtime, store) =
        (TestNode::new(), tokio::runtime::Runtime::new().unwrap(), Store::in_memory().unwrap());
    let start = |node: &TestNode, name: &str, store: &Store| {
        Client::start(&node.listen, SessionOptions::default(), Arc::new(node.mint(name)), store.clone())
    };
    let keys = [RecoveryKey::generate(), RecoveryKey::generate()];
    let group = runtime.block_on(async {
        let ((alice, _alices_updates), (bob, mut updates)) =
            (start(&node, "alice", &Store::in_memory().unwrap()), start(&node, "bob", &store));
        tokio::try_join!(alice.wait_until_online(), bob.wait_until_online()).unwrap();
        let (members, id) = ([store.user().unwrap().unwrap().id], store.clock().unwrap().id());
        let group = alice.connection().unwrap().create_group("team", &members, id).await.unwrap().conversation;
        node.save(&node.path("backup"));
        alice.keys().enroll(&keys[0]).await.unwrap();
        bob.keys().enroll(&keys[1]).await.unwrap();
        alice.keys().encrypt(group).await.unwrap();
        alice.send_text(group, "lost").await.unwrap();
        wait_for_texts(&store, &mut updates, &["lost"]).await
    });

    // The restore loses both identities. The owner's new device knows nothing of the encryption, and enrolls last.
    let (restored, _) = node.restore(&node.path("backup"), &[]);
    runtime.block_on(async {
        let ((alice, _alices_updates), (bob, _bobs_updates)) =
            (start(&restored, "alice", &Store::in_memory().unwrap()), start(&restored, "bob", &store));
        for (client, key) in [(&bob, &keys[1]), (&alice, &keys[0])] {
            client.wait_until_online().await.unwrap();
            client.keys().enroll(key).await.unwrap();
        }
        let connection = alice.connection().unwrap();
        let is_encrypted = async || connection.ask_if_takes_plaintext(group).await.err().ok_or("it is plain");
        wait_for("the encryption to return", is_encrypted).await;
    });
    restored.sign_in("alice");
    let (id, file) = (group.to_string(), restored.path("anchovy.txt"));
    std::fs::write(&file, "anchovy").unwrap();
    for command in [
        &["send", "--group", "team", "anchovy"][..],
        &["message", "edit", &id, "1", "anchovy"],
        &["keep", "--group", "team", "--draft", "anchovy"],
        &["media", "put", "--group", "team", file.to_str().unwrap()],
    ] {
        let refusal = restored.run(&[command, &["--profile", "alice"]].concat()).stderr_text();
        assert!(refusal.contains("the command line has no keys"), "{command:?}: {refusal}");
    }
}

/// This fixture has only `data`, in which the 1:1 of `alice` and `bob` is encrypted, with an authorization. That is sealed,
/// and the journal has the same for the 1:1 of `alice` and `carol`.
#[test]
fn the_shards_filter_keeps_plaintext_out_of_every_copy_of_the_data() {
    let (fixture, mut node) = (unpack("v11-plaintext", "node"), TestNode::unstarted(tempfile::tempdir().unwrap()));
    node.data_at(&fixture.path().join("data"));
    node.admin(&["log", "verify", "--deep"]);
    node.start();
    node.save(&node.path("backup"));
    node.export("data.jsonl");
    assert_keeps_no_plaintext(&node);
    for copy in [node.restore(&node.path("backup"), &["--shards=3"]).0, node.imported(&node.path("data.jsonl"), 1)] {
        assert_keeps_no_plaintext(&copy);
    }
}

fn assert_keeps_no_plaintext(node: &TestNode) {
    let (token, [refused, stored]) = (node.mint("alice"), ["refused", "stored"].map(secret));
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        // The second connection has seen no conversation, and so sends what a released client would.
        let (alice, unaware) = (node.connect_with_token(token.clone()).await, node.connect_with_token(token).await);
        for (peer, text) in [("bob", &refused), ("carol", &refused), ("alice", &stored)] {
            let chat = alice.open_direct_named(peer).await.unwrap().conversation;
            let message = Outgoing::text(chat, text, MessageClock::default());
            assert_eq!(unaware.send(1, &[message]).await.unwrap()[0].is_ok(), *text == stored);
        }
    });
    let (rows, data) = (format!("recipient,sender,id,sent_at,text\nbob,alice,a,1500000000,{refused}\n"), node.data());
    let import = ["import", "--from=plain", "-", "--live", "--match-existing", "--data-dir", data.to_str().unwrap()];
    let warning = node.run_with_input(&import, rows.as_bytes()).done().stderr_text();
    assert!(warning.contains("line 2: left out a message: the conversation is encrypted"), "{warning}");
    assert_eq!(found_in_files(&node.data(), &[&refused, &stored]), [stored.as_str()].into());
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
