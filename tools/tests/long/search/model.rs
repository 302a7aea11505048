//! A seeded property test: after any actions, each user's results equal a scan of the history that they may read.
//!
//! `SKEIN_TEST_SEED` selects another sequence of actions.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use rand::prelude::*;
use serde_json::{Value, json};
use skein_test_support::wait_for_blocking;

use super::{INDEXED, UNLIMITED, all_pages, api, records, start};
use crate::backend_api::post;
use crate::split::api::{Api, message};
use crate::support::test_node::TestNode;

const USERS: [&str; 4] = ["ann", "ben", "cam", "dee"];
/// Each query, and the words that it finds. Every message has the first word.
const WORDS: [(&str, &[&str]); 5] = [
    ("note", &["Note:"]),
    ("cafe", &["Café", "CAFETERIA"]),
    ("strasse", &["Straße"]),
    ("北京", &["我在北京等你"]),
    ("京", &["我在北京等你", "東京タワー"]),
];
const ACTIONS: [&str; 14] = [
    "message.edit",
    "message.edit",
    "message.edit",
    "message.recall",
    "message.hide",
    "message.react",
    "conversation.clear",
    "conversation.expire",
    "group.add",
    "group.add",
    "group.kick",
    "group.leave",
    "group.set",
    "import",
];

struct World {
    node: TestNode,
    api: Api,
    random: StdRng,
    users: Vec<Value>,
    conversations: Vec<Value>,
    imported: usize,
    /// The kinds of action that the server has accepted.
    accepted: BTreeSet<&'static str>,
}

#[test]
fn the_results_equal_a_scan_of_the_history_that_each_user_may_read() {
    let seed = std::env::var("SKEIN_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (mut world, mut hits) = (World::new(seed), 0);
    for round in 0..6 {
        (0..40).for_each(|_| world.act());
        world.maintain(round);
        hits += world.check(true);
    }
    assert_eq!(world.accepted, BTreeSet::from(ACTIONS));
    assert!(hits > 500, "only {hits} results were compared");

    world.node = world.node.with_server_args(&[UNLIMITED]);
    world.restart();
    world.check(false);
}

impl World {
    fn new(seed: u64) -> World {
        let (node, random) = (start(&[INDEXED, UNLIMITED]), StdRng::seed_from_u64(seed));
        let (api, (users, conversations, imported, accepted)) = (api(&node), Default::default());
        let mut world = World { node, api, random, users, conversations, imported, accepted };
        world.import();
        let users = USERS.map(|name| world.api.user(name));
        world.users = users.iter().map(|user| user.id.clone()).collect();
        world.conversations = vec![
            users[0].call("conversation.list", json!({}))["conversations"][0]["conversation"].take(),
            users[0].call("group.create", json!({"name": "new", "members": [users[1].id]}))["conversation"].take(),
            users[1].open(&users[2]),
        ];
        world
    }

    fn text(&mut self) -> String {
        let mut word = || *WORDS[1..].choose(&mut self.random).unwrap().1.choose(&mut self.random).unwrap();
        format!("Note: {}, {}", word(), word())
    }

    /// Imports a message of each user. Their times are older than those of the messages before them.
    fn import(&mut self) {
        let mut lines = json!({"type": "member", "conversation": "old", "user": "ann", "role": "owner"}).to_string();
        for sender in USERS {
            self.imported += 1;
            let (id, sent_at) = (self.imported, 1_500_000_000 + self.random.random_range(0..20));
            let line =
                json!({"id": id, "conversation": "old", "sender": sender, "text": self.text(), "sent_at": sent_at});
            lines += &format!("\n{line}");
        }
        let file = self.node.path("plain.jsonl");
        std::fs::write(&file, lines).unwrap();
        self.node.import(file.to_str().unwrap(), &["--from", "plain"]).done();
    }

    fn call(&self, user: Option<&str>, operation: &str, body: Value) -> Value {
        wait_for_blocking(format!("a final response to {operation}"), || {
            let reply = post(&self.api.http, &self.api.key, user, operation, body.clone());
            (reply["error"]["retry_after_ms"].as_u64().unwrap_or(0) == 0 && reply["missing_slots"][0].is_null())
                .then_some(reply)
        })
    }

    /// Sends a message and takes one more action, either of which the server may refuse.
    fn act(&mut self) {
        let chat = self.conversations.choose(&mut self.random).unwrap().clone();
        let (user, text) = (self.random.random_range(0..USERS.len()), self.text());
        self.call(Some(USERS[user]), "message.send", message(&chat, &text));
        let recent =
            self.call(None, "message.history", json!({"conversation": chat, "newest_first": true, "limit": 15}));
        let Some(target) = records(&recent).iter().filter(|record| record["kind"] == 1).choose(&mut self.random) else {
            return;
        };
        let (seq, author) = (&target["seq_id"], self.users.iter().position(|id| *id == target["sender"]).unwrap());
        let action = *ACTIONS.choose(&mut self.random).unwrap();
        let (actor, mut body) = match action {
            "message.edit" => (author, json!({"seq_id": seq, "content": self.text()})),
            "message.recall" => (author, json!({"seq_id": seq})),
            "message.hide" => (user, json!({"seq_id": seq})),
            "message.react" => (user, json!({"seq_id": seq, "reaction": "note"})),
            "conversation.clear" => (user, json!({"upto_seq": seq.as_u64().unwrap().div_ceil(2)})),
            "conversation.expire" => (0, json!({"lifetime_ms": 1000})),
            "group.add" | "group.kick" => (0, json!({"users": [self.users[user.max(1)]]})),
            "group.leave" => (user.max(1), json!({})),
            "group.set" => (0, json!({"set": {"shows_history": self.random.random_bool(0.5)}})),
            _ => {
                self.accepted.insert(action);
                return self.import();
            }
        };
        body["conversation"] = chat.clone();
        if self.call(Some(USERS[actor]), action, body)["error"].is_null() {
            self.accepted.insert(action);
        }
        if action == "conversation.expire" {
            self.call(Some(USERS[0]), "message.send", message(&chat, &text));
            self.call(Some(USERS[0]), action, json!({"conversation": chat}));
        }
    }

    fn maintain(&mut self, round: usize) {
        let chat = self.conversations[0].as_str().unwrap();
        match round {
            1 => drop(self.node.admin(&["shard", "seal", "--all"])),
            2 => self.restart(),
            3 => drop(self.node.admin(&["conversation", "trim", chat, "--before", "12"])),
            4 => drop(self.node.admin(&["user", "erase", "cam"])),
            5 => {
                self.node.kill();
                std::fs::remove_dir_all(self.node.data().join("search")).unwrap();
                self.restart();
            }
            _ => {}
        }
    }

    fn restart(&mut self) {
        self.node.kill();
        self.node.start();
        self.api.http = self.node.http.clone();
    }

    /// Reads all messages that a user, or else a moderator, may read. Those of each conversation are newest first.
    fn history(&self, user: Option<&str>) -> Vec<Value> {
        let mut all = Vec::new();
        for chat in &self.conversations {
            let mut from = Some(0);
            while let Some(seq) = from {
                let page = self.call(
                    user,
                    "message.history",
                    json!({"conversation": chat, "from_seq": seq, "newest_first": true}),
                );
                all.extend(
                    records(&page).iter().filter(|record| record["kind"] == 1 && record["removed"] != true).cloned(),
                );
                from = page["next_from_seq"].as_u64().filter(|seq| *seq > 0);
            }
        }
        all
    }

    /// Compares searches with scans for every reader, and returns the number of results.
    fn check(&mut self, is_indexed: bool) -> usize {
        let will_expire = |record: &Value| record["expires_at_ms"].as_u64().is_some_and(|time| time > 0);
        wait_for_blocking("the disappearing messages to expire", || !self.history(None).iter().any(will_expire));
        let mut hits = 0;
        for user in USERS.map(Some).into_iter().chain([None]) {
            let history = self.history(user);
            for (query, _) in WORDS {
                let request = self.request(query, &history, is_indexed);
                let found = all_pages(request.clone(), |body| self.call(user, "message.search", body));
                assert_eq!(found, scan(&history, &request), "{user:?} searches {request}");
                hits += found.len();
            }
        }
        hits
    }

    fn request(&mut self, query: &str, history: &[Value], is_indexed: bool) -> Value {
        let mut request = json!({"query": query, "limit": self.random.random_range(2..30)});
        let is_unfiltered = query == WORDS[0].0;
        if !is_indexed || !is_unfiltered && self.random.random_bool(0.3) {
            request["conversation"] = self.conversations.choose(&mut self.random).unwrap().clone();
        }
        let (condition, position) = (self.random.random_range(0..6), self.random.random_range(0..1000));
        let Some(sample) = history.get(position * history.len() / 1000).filter(|_| !is_unfiltered) else {
            return request;
        };
        match condition {
            0 => request["sender"] = sample["sender"].clone(),
            1 => request["since_ms"] = sample["sent_at_ms"].clone(),
            2 => request["until_ms"] = sample["sent_at_ms"].clone(),
            3 => request["query"] = json!(format!("{query} cafe")),
            _ => {}
        }
        request
    }
}

/// Answers a search from a history, without the server's tokenizer.
fn scan(history: &[Value], request: &Value) -> Vec<Value> {
    let times = request["since_ms"].as_u64().unwrap_or(0)..request["until_ms"].as_u64().unwrap_or(u64::MAX);
    let matches = |record: &&Value| {
        let (text, query) = (record["content"].as_str().unwrap(), request["query"].as_str().unwrap());
        let mut asked = WORDS.iter().filter(|(word, _)| query.split(' ').any(|part| part == *word));
        asked.all(|(_, words)| words.iter().any(|word| text.contains(word)))
            && ["conversation", "sender"]
                .iter()
                .all(|field| request[field].is_null() || request[field] == record[field])
            && times.contains(&record["sent_at_ms"].as_u64().unwrap())
    };
    let mut found: Vec<Value> = history.iter().filter(matches).cloned().collect();
    if request["conversation"].is_null() {
        let id = |record: &Value| record["conversation"].as_str().unwrap().to_owned();
        found.sort_by_key(|record| Reverse((record["sent_at_ms"].as_u64(), id(record))));
    }
    found
}
