//! Rooms on real processes: through a crash, restores, imports and a split.

use serde_json::{Value, json};

use crate::backend_api::{call, create_key};
use crate::streams::support::{Chat, Device};
use crate::support::test_node::TestNode;

impl Chat {
    /// Opens the group twice, so that only the last of three messages is for watchers.
    fn open_to_watchers(&self) {
        self.create_user("viewer");
        for watching in [2, 1, 3] {
            self.call("owner", "group.set", json!({"set": {"watching": watching, "watchers_post": true}}));
            self.post("owner", &format!("written at {watching}"));
        }
    }

    fn post(&self, user: &str, text: &str) -> Value {
        let message = json!({"conversation": self.conversation, "content": text});
        call(&self.http, &self.key, Some(user), "message.send", json!({"messages": [message]}))
    }
}

fn texts_for_viewer(node: &TestNode, chat: &Chat) -> Vec<Value> {
    let token = node.mint("viewer");
    let watched = call(&node.http, token.trim(), None, "group.watch", json!({"conversation": chat.conversation}));
    let messages = watched["records"].as_array().unwrap().iter().filter(|record| record["kind"] == 1);
    messages.map(|record| record["content"].clone()).collect()
}

#[test]
fn a_room_survives_a_crash_a_restore_and_both_imports_and_then_an_erasure() {
    let mut node = TestNode::new();
    let chat = Chat::create(&node);
    chat.open_to_watchers();
    chat.create_user("poster");
    chat.post("poster", "from a watcher");
    node.kill();
    node.start();

    let (ids, input, backups) =
        ([chat.conversation.as_str().unwrap().to_owned()], node.path("all.jsonl"), node.path("saves"));
    node.save(&backups);
    node.export_of("tea.jsonl", &ids);
    let running = TestNode::new();
    running.import(node.path("tea.jsonl").to_str().unwrap(), &[]).done();
    node.admin(&["export", "--format", "jsonl", "--out", input.to_str().unwrap()]);
    Chat { key: create_key(&running), ..chat.at(&running.http) }.create_user("viewer");
    for other in [running, node.imported(&input, 3), node.restore(&backups, &["--shards=3"]).0, node] {
        assert_eq!(texts_for_viewer(&other, &chat), ["written at 3", "from a watcher"]);
        other.admin(&["user", "erase", "poster"]);
        assert_eq!(texts_for_viewer(&other, &chat), ["written at 3", ""]);
    }
}

#[test]
fn a_watch_goes_on_through_a_split() {
    let cluster = crate::split::start(2);
    let chat = Chat::create(&cluster.env);
    chat.open_to_watchers();
    let mut viewer = Device::watching(&cluster.env.listen, cluster.env.mint("viewer").trim(), &chat);
    chat.post("owner", "before");
    crate::split::split(&cluster, "--all");
    chat.post("viewer", "after");
    assert_eq!(viewer.watched_texts(2), ["before", "after"]);
}
