//! Threads on real processes: over HTTP, and through a crash, a split, restores and imports.

use serde_json::{Value, json};

use crate::backend_api::call;
use crate::streams::support::Chat;
use crate::support::test_node::TestNode;

/// More than one page of the index holds.
const REPLIES: usize = 300;
const ROOT: u64 = 2;

impl Chat {
    /// Sends the same text several times, and returns the last seq_id.
    fn send(&self, user: &str, text: &str, root: u64, count: usize) -> u64 {
        let message = |_| {
            let (id, extras) = (uuid::Uuid::now_v7().to_string(), json!({"thread": root}));
            json!({"conversation": self.conversation, "client_msg_id": id, "content": text, "extras": extras})
        };
        let request = json!({"messages": Vec::from_iter((0..count).map(message))});
        call(&self.http, &self.key, Some(user), "message.send", request)["seq_ids"][count - 1].as_u64().unwrap()
    }

    /// Begins a thread in which the owner's replies lie in both pages, and the newest reply is recalled.
    fn fill(&self) {
        assert_eq!(self.send("owner", "where do geese sleep?", 0, 1), ROOT);
        for _ in 0..2 {
            self.send("owner", "anyone?", ROOT, 1);
            self.send("writer", "on the water", ROOT, REPLIES / 2 - 1);
        }
        let recalled = self.send("writer", "in trees", ROOT, 1);
        self.call("writer", "message.recall", json!({"seq_id": recalled}));
    }
}

/// The root with its summary, and the replies, as the reader gets them from a node.
fn thread_at(node: &TestNode, chat: &Chat) -> (Value, Vec<Value>) {
    let token = node.mint("reader");
    let history = |request| call(&node.http, token.trim(), None, "message.history", request);
    let root = history(json!({"conversation": chat.conversation, "from_seq": ROOT, "limit": 1}))["records"][0].take();
    let page = history(json!({"conversation": chat.conversation, "thread": ROOT, "limit": 500}));
    assert_eq!((&page["root"], &page["thread"], &page["next_from_seq"]), (&root, &root["thread"], &json!(0)));
    let replies = page["records"].as_array().unwrap().clone();
    let (summary, newest) = (&root["thread"], replies.last().unwrap());
    assert_eq!((&summary["count"], &summary["newest_seq"]), (&json!(replies.len()), &newest["seq_id"]));
    assert_eq!((&summary["newest_sender"], &summary["newest_at_ms"]), (&newest["sender"], &newest["sent_at_ms"]));
    (root, replies)
}

#[test]
fn a_streamed_and_edited_reply_stays_in_its_thread_and_a_search_finds_the_summary() {
    let node = TestNode::new();
    let chat = Chat::create(&node);
    chat.send("owner", "where do geese sleep?", 0, 1);
    let seq =
        chat.call("writer", "message.stream_open", json!({"extras": {"thread": ROOT}}))["seq_id"].as_u64().unwrap();
    chat.finish(seq, 0, "on the water");
    chat.call("writer", "message.edit", json!({"seq_id": seq, "content": "on the lake"}));
    let moved = json!({"seq_id": seq, "content": "?", "extras": {"thread": 1}});
    assert_eq!(chat.refusal("writer", "message.edit", moved), "bad_field");

    let root_text = chat.records_from(ROOT)[0]["content"].take();
    let quote = json!({"seq_id": ROOT, "sender": chat.id_of("owner"), "preview": root_text});
    let records = chat.records_from(seq);
    assert_eq!(records.len(), 3);
    for record in records {
        assert_eq!((&record["extras"]["thread"], &record["extras"]["reply_to"]), (&json!(ROOT), &quote), "{record}");
    }
    let (root, replies) = thread_at(&node, &chat);
    assert_eq!(
        (replies.len(), &replies[0]["content"], &replies[0]["changes"]["edits"]),
        (1, &json!("on the lake"), &json!(2))
    );
    assert_eq!(chat.call("reader", "message.search", json!({"query": "geese"}))["records"], json!([root]));
}

#[test]
fn a_thread_survives_a_crash_restores_and_both_imports_and_then_an_erasure() {
    let mut node = TestNode::new();
    let chat = Chat::create(&node);
    chat.fill();
    let expected = thread_at(&node, &chat);
    assert_eq!(expected.1.len(), REPLIES);
    node.kill();
    node.start();
    assert_eq!(thread_at(&node, &chat), expected);

    let (ids, input, backups) =
        ([chat.conversation.as_str().unwrap().to_owned()], node.path("tea.jsonl"), node.path("saves"));
    let lines = node.export_of("tea.jsonl", &ids);
    node.admin(&["log", "compact", "--timeout", "60s"]);
    node.save(&backups);
    let running = TestNode::new();
    running.import(input.to_str().unwrap(), &[]).done();
    for other in [running, node.imported(&input, 3), node.restore(&backups, &["--shards=3"]).0, node] {
        assert_eq!(thread_at(&other, &chat), expected);
        assert_eq!(other.export_of("again.jsonl", &ids), lines);
        other.admin(&["user", "erase", "writer"]);
        assert_eq!(thread_at(&other, &chat).1.len(), 2);
        if other.path("saves").exists() {
            other.save(&backups);
            let earlier = other.restore(&backups, &["--save", "1"]).0;
            assert_eq!(thread_at(&earlier, &chat).1.len(), 2, "a restore applies the later erasure");
        }
    }
}

#[test]
fn a_thread_goes_on_after_a_split() {
    let cluster = crate::split::start(2);
    let chat = Chat::create(&cluster.env);
    chat.fill();
    let expected = thread_at(&cluster.env, &chat);
    crate::split::split(&cluster, "--all");
    assert_eq!(thread_at(&cluster.env, &chat), expected);
    chat.send("reader", "thanks", ROOT, 1);
    assert_eq!(thread_at(&cluster.env, &chat).1.len(), REPLIES + 1);
}
