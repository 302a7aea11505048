//! An encrypted group that format level 11 stored stays readable: on its node, on its device, and in copies.
//!
//! The fixture has the node's `data` and its export, the recovery key of `ben`, and the store of one of his devices.

use std::sync::Arc;

use skein_client::store::{Client, Page, RecoveryKey, Store, Updates};
use skein_client::{ConversationId, Record, SessionOptions};
use skein_test_support::within_timeout;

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
