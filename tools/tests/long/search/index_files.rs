//! The index files of one node: their rebuilding, and the words that leave them.

use std::os::unix::fs::PermissionsExt;

use serde_json::json;
use skein_test_support::wait_for_blocking;

use super::{INDEXED, UNLIMITED, api, find, index_holds, records, start};
use crate::backend_api::post;
use crate::support::http::get_text;
use crate::support::process::wait_for_command;
use crate::support::test_node::{TestNode, copy_dir};

const ONE_SHARD: &[&str] = &[INDEXED, UNLIMITED, "--set=shards=1"];

fn say(node: &TestNode, text: &str) {
    let api = api(node);
    let alice = api.user("alice");
    alice.send(&alice.open(&api.user("bob")), text);
}

fn pears(node: &TestNode) -> Vec<String> {
    find(&api(node).user("bob"), "pear")
}

#[test]
fn an_index_survives_a_kill_and_is_rebuilt_after_damage() {
    let mut node = start(ONE_SHARD);
    let file = node.data().join("search/00000.sqlite");
    say(&node, "sealed pear");
    node.admin(&["shard", "seal", "--all"]);
    assert_eq!(pears(&node).len(), 1);
    say(&node, "new pear");
    node.kill();
    node.start();
    let was_rebuilt = |node: &TestNode| get_text(&node.http, "/metrics").contains("skein_search_rebuilds_total 1");
    assert_eq!((pears(&node).len(), was_rebuilt(&node)), (2, false));
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o077, 0);

    let damages: [fn(&mut Vec<u8>); 3] =
        [|bytes| bytes[..100].fill(7), |bytes| bytes[8192..].fill(0), |bytes| bytes.truncate(10_000)];
    for damage in damages {
        node.stop();
        // A node may stop before it has closed the index. Its write-ahead log would then hide the damage.
        rusqlite::Connection::open(&file).unwrap().execute_batch("PRAGMA wal_checkpoint(TRUNCATE)").unwrap();
        let mut bytes = std::fs::read(&file).unwrap();
        damage(&mut bytes);
        std::fs::write(&file, bytes).unwrap();
        node.start();
        assert_eq!(pears(&node), ["new pear", "sealed pear"]);
        assert!(was_rebuilt(&node));
    }

    std::fs::remove_dir_all(file.parent().unwrap()).unwrap();
    say(&node, "last pear");
    assert_eq!((pears(&node).len(), file.exists()), (3, true));
}

#[test]
fn a_shard_without_a_current_index_is_named_and_still_takes_messages() {
    let mut node = start(ONE_SHARD);
    node.stop();
    let file = node.data().join("search/00000.sqlite");
    std::fs::remove_dir_all(file.parent().unwrap()).unwrap();
    std::fs::create_dir_all(&file).unwrap();
    node.start();
    say(&node, "a pear");
    let api = api(&node);
    let search = |body| post(&api.http, &api.key, Some("bob"), "message.search", body);
    assert_eq!(search(json!({"query": "pear"}))["missing_slots"], json!([0]));
    let scanned = search(json!({"query": "pear", "conversation": api.user("bob").open(&api.user("alice"))}));
    assert!(records(&scanned).len() == 1 && scanned["missing_slots"][0].is_null(), "{scanned}");
    std::fs::remove_dir(&file).unwrap();
    assert_eq!(pears(&node), ["a pear"]);
}

#[test]
fn a_restore_rebuilds_the_index_and_turning_search_off_deletes_it() {
    let mut node = start(ONE_SHARD);
    say(&node, "saved pear");
    node.save(&node.path("backups"));
    say(&node, "forgotten apricot");
    assert_eq!(pears(&node).len(), 1);
    node.stop();
    let (mut restored, _) = node.restore(&node.path("backups"), &[]);
    say(&restored, "later pear");
    restored.stop();
    copy_dir(&node.data().join("search"), &restored.data().join("search"));
    let mut restored = restored.with_server_args(ONE_SHARD);
    restored.start();
    assert_eq!(pears(&restored), ["later pear", "saved pear"]);

    assert!(index_holds(&node.data(), "apricot"));
    let mut node = node.with_server_args(&[]);
    node.start();
    assert!(!index_holds(&node.data(), "apricot"));
}

#[test]
fn an_erasure_is_done_only_once_its_words_have_left_the_index() {
    let mut node = start(ONE_SHARD);
    let key = api(&node);
    let (alice, bob) = (key.user("alice"), key.user("bob"));
    let chat = alice.open(&bob);
    // Each search forces a transaction, so that FTS5 has many segments and merges some.
    for count in 1..=20 {
        alice.send(&chat, "quokka pear");
        assert_eq!(find(&bob, "quokka").len(), count);
    }
    alice.call("message.edit", json!({"conversation": chat, "seq_id": 1, "content": "wombat pear"}));
    bob.send(&chat, "kookaburra pear");
    assert_eq!(pears(&node).len(), 21);
    let on_disk = |node: &TestNode| ["quokka", "wombat", "kookaburra"].map(|word| index_holds(&node.data(), word));
    assert_eq!(on_disk(&node), [true; 3]);

    assert_eq!(node.admin(&["user", "erase", "alice"])[0]["done"], true);
    assert_eq!(on_disk(&node), [false, false, true]);

    node.admin(&["user", "erase", "bob", "--no-wait"]);
    bob.send(&chat, "later pear");
    node.kill();
    node.start();
    wait_for_command("the erasure to finish", || node.admin(&["user", "erase", "--status"]).is_empty());
    assert_eq!(on_disk(&node), [false; 3]);
    assert_eq!(pears(&node), ["later pear"]);
}

#[test]
fn recalled_trimmed_and_expired_words_leave_the_index() {
    let mut node = start(ONE_SHARD);
    let key = api(&node);
    let alice = key.user("alice");
    let chat = alice.open(&key.user("bob"));
    for text in ["quokka", "wombat", "kookaburra pear"] {
        alice.send(&chat, text);
    }
    assert_eq!(pears(&node).len(), 1);
    alice.call("conversation.expire", json!({"conversation": chat, "lifetime_ms": 1000}));
    alice.send(&chat, "echidna");
    wait_for_command("the message to expire", || find(&alice, "echidna").is_empty());
    let on_disk = |node: &TestNode| ["quokka", "wombat", "echidna"].map(|word| index_holds(&node.data(), word));
    assert_eq!(on_disk(&node), [true; 3]);
    alice.call("message.recall", json!({"conversation": chat, "seq_id": 2}));
    node.admin(&["conversation", "trim", chat.as_str().unwrap(), "--before", "2"]);

    // A node sweeps its indexes when it starts.
    node.stop();
    node.start();
    wait_for_blocking("the sweep", || on_disk(&node) == [false; 3]);
    assert_eq!(pears(&node), ["kookaburra pear"]);
}

#[test]
fn both_imports_of_an_export_are_indexed() {
    let source = start(&[]);
    let key = api(&source);
    let ann = key.create_user("ann".into());
    let chat = ann.open(&key.create_user("ben".into()));
    ann.send(&chat, "an apple");
    ann.call("message.edit", json!({"conversation": chat, "seq_id": 1, "content": "a pear"}));
    source.export_of("chat.jsonl", &[chat.as_str().unwrap().to_owned()]);
    let file = source.path("chat.jsonl").display().to_string();

    let live = start(ONE_SHARD);
    live.import(&file, &[]).done();
    let mut offline = TestNode::unstarted(tempfile::tempdir().unwrap()).with_server_args(&[INDEXED]);
    source.run(&["import", &file, "--dev", "--data-dir", offline.data().to_str().unwrap()]).done();
    offline.start();
    for api in [&live, &offline].map(api) {
        assert_eq!(find(&api.user("ben"), "pear"), ["a pear"]);
        assert!(find(&api.user("ben"), "apple").is_empty());
    }
}
