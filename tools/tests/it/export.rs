//! Tests that export and import round-trip byte for byte, and that a failed import leaves no files behind.

use serde_json::{Value, json};

use crate::support::test_node::TestNode;

impl TestNode {
    /// Creates a group of all users, a 1:1, a member who leaves, receipts, and messages that need escaping.
    fn create_sample_chat(&self) {
        for name in ["alice", "bob", "carol"] {
            self.sign_in(name);
        }
        let by = |name: &'static str| move |args: &[&str]| self.run(&[args, &["--profile", name]].concat()).done();
        let (alice, bob) = (by("alice"), by("bob"));
        alice(&["send", "--to", "bob", "hello"]);
        bob(&["send", "--to", "alice", "line\nbreak \"quoted\" \u{1}\u{7f} ünïcode 🦢"]);
        alice(&["send", "--to", "alice", "a note to myself"]);
        alice(&["group", "create", "geese", "bob", "carol"]);
        let lines: String = (0..40).map(|n| format!("message {n}\n")).collect();
        self.run_with_input(&["send", "--group", "geese", "--profile", "alice"], lines.as_bytes()).done();
        let list = self.run(&["conversations", "--profile", "alice", "-o", "json"]).done().json();
        let geese =
            list.iter().find(|row| row["name"] == "geese").unwrap()["conversation"].as_str().unwrap().to_owned();
        for (seq, text) in [("5", "better"), ("5", "best"), ("40", "last")] {
            alice(&["message", "edit", &geese, seq, text]);
        }
        for reaction in ["🦢", "honk"] {
            alice(&["message", "react", &geese, "7", reaction]);
            bob(&["message", "react", &geese, "7", reaction]);
        }
        bob(&["message", "react", &geese, "7", "🦢", "--remove"]);
        alice(&["message", "recall", &geese, "40"]);
        alice(&["group", "remove", "geese", "carol"]);
        bob(&["send", "--group", "geese", "she is gone"]);
    }
}

#[test]
fn export_and_import_round_trip_with_any_shard_count() {
    let first = TestNode::new();
    first.create_sample_chat();
    first.replay();
    let lines = first.export("first.jsonl");
    assert_eq!(first.export("again.jsonl"), lines, "nothing has changed, though every shard has another Seal");
    for shards in [1, 7, 64] {
        let other = first.imported(&first.path("first.jsonl"), shards);
        assert_eq!(other.export("second.jsonl"), lines, "{shards} shards");
        drop(other);
    }
}

#[test]
fn an_imported_conversation_continues_its_numbering_and_recognizes_its_ids() {
    let first = TestNode::new();
    first.create_sample_chat();
    let before = first.run(&["history", "--with", "bob", "--profile", "alice", "-o", "json"]).done();
    first.export("all.jsonl");
    let mut other = first.imported(&first.path("all.jsonl"), 3);
    other.sign_in("alice");
    let after = other.run(&["history", "--with", "bob", "--profile", "alice", "-o", "json"]).done();
    assert_eq!(after.json(), before.json());
    other.run(&["send", "--to", "bob", "and on", "--profile", "alice"]).done();
    other.kill();
    other.start();
    let texts = other.run(&["history", "--with", "bob", "--profile", "alice", "-o", "json"]).done().json();
    assert_eq!(texts.last().unwrap()["seq_id"], json!(before.json().len() + 1), "{texts:?}");
    let ids: Vec<u64> = texts.iter().map(|record| json_to_u64(&record["server_msg_id"])).collect();
    assert!(ids.windows(2).all(|pair| pair[0] < pair[1]), "ids that are given out anew are higher: {ids:?}");
    let data = other.data();
    other.stop();
    other.run(&["log", "verify", "--deep", "--data-dir", data.to_str().unwrap()]).done();
}

fn json_to_u64(value: &Value) -> u64 {
    value.as_u64().or_else(|| value.as_str().and_then(|text| text.parse().ok())).unwrap()
}

#[test]
fn a_single_conversation_is_exported_with_only_its_members() {
    let env = TestNode::new();
    env.create_sample_chat();
    let all = env.export("all.jsonl");
    let direct =
        exported_conversations(&all).into_iter().find(|of| of["direct"].is_object() && of["last_seq"] == 2).unwrap();
    let id = direct["conversation"].as_str().unwrap();
    let data = env.data();
    let args =
        ["export", "--format", "jsonl", "--out", "-", "--conversation", id, "--data-dir", data.to_str().unwrap()];
    let some = env.run(&args).done().0.stdout;
    let count = |kind: &str| json_lines(&some).iter().filter(|line| line.get(kind).is_some()).count();
    let counts = ["account", "conversation", "member", "record"].map(count);
    assert_eq!(counts, [2, 1, 2, 2]);
    let part = env.path("some.jsonl");
    std::fs::write(&part, &some).unwrap();
    let other = env.imported(&part, 4);
    assert!(json_lines(&other.export("some.jsonl")).len() >= json_lines(&some).len());
}

fn json_lines(bytes: &[u8]) -> Vec<Value> {
    bytes
        .split(|byte| *byte == b'\n')
        .filter(|line| !line.is_empty())
        .map(|line| serde_json::from_slice(line).unwrap())
        .collect()
}

fn exported_conversations(bytes: &[u8]) -> Vec<Value> {
    json_lines(bytes).into_iter().filter_map(|mut line| line.get_mut("conversation").map(Value::take)).collect()
}

/// Recomputes the checksum, so that only the intended defect remains.
fn with_checksum(lines: &[String]) -> String {
    let body: String = lines[..lines.len() - 1].iter().map(|line| format!("{line}\n")).collect();
    let mut end: Value = serde_json::from_str(lines.last().unwrap()).unwrap();
    end["end"]["blake3"] = blake3::hash(body.as_bytes()).to_hex().to_string().into();
    // Fields in the order in which an export writes them.
    let of = |field: &str| end["end"][field].to_string();
    let counts =
        ["lines", "accounts", "conversations", "members", "records"].map(|field| format!("\"{field}\":{}", of(field)));
    format!("{body}{{\"end\":{{{},\"blake3\":{}}}}}\n", counts.join(","), of("blake3"))
}

#[test]
fn damaged_or_reordered_input_is_refused_with_the_first_bad_line_and_leaves_nothing() {
    let env = TestNode::new();
    env.create_sample_chat();
    let good = String::from_utf8(env.export("good.jsonl")).unwrap();
    let lines: Vec<String> = good.lines().map(str::to_owned).collect();
    assert_eq!(with_checksum(&lines), good, "the test writes what an export writes");
    let at = |kind: &str, nth: usize| {
        let of_kind = |line: &String| line.starts_with(&format!("{{\"{kind}\""));
        lines.iter().enumerate().filter(|(_, line)| of_kind(line)).nth(nth).unwrap().0
    };
    let data = env.path("new");
    let refused = |input: &str, line: usize, what: &str| {
        let path = env.path("bad.jsonl");
        std::fs::write(&path, input).unwrap();
        let args = ["import", path.to_str().unwrap(), "--dev", "--data-dir", data.to_str().unwrap()];
        let words = env.run(&args).ended_with(1).stderr_text();
        assert!(
            words.contains(&format!("line {}: ", line + 1)) && words.contains(what),
            "line {}, {what}: {words}",
            line + 1
        );
        assert!(!data.exists(), "nothing was made");
    };
    let with = |line: usize, from: &str, to: &str| {
        let mut changed = lines.clone();
        assert!(changed[line].contains(from), "{}", changed[line]);
        changed[line] = changed[line].replacen(from, to, 1);
        with_checksum(&changed)
    };
    let without = |line: usize| {
        with_checksum(&lines.iter().enumerate().filter(|(n, _)| *n != line).map(|(_, l)| l.clone()).collect::<Vec<_>>())
    };
    let swapped = |a: usize, b: usize| {
        let mut changed = lines.clone();
        changed.swap(a, b);
        with_checksum(&changed)
    };
    let last = lines.len() - 1;
    let (record, account, name) = (at("record", 10), at("account", 1), at("name", 1));

    refused(&good.replacen("message 7", "message 8", 1), last, "checksum");
    refused(&good[..good.len() - 2], last, "cut off");
    refused(&lines[..last].iter().map(|line| format!("{line}\n")).collect::<String>(), last, "the end line is missing");
    refused(&format!("{good}{{}}\n"), last + 1, "");
    refused(&with(0, "\"format\":1", "\"format\":2"), 0, "format 2");
    refused(&without(0), 0, "header");
    refused(&with(record, "\"seq\"", "\"sqe\""), record, "unknown field");
    refused(&with(record, "\"seq\":", "\"seq\": "), record, "not in the canonical form");
    refused(&with(record, "{", "\u{1}{"), record, "not a valid export line");
    refused(&without(record), record, "found seq");
    refused(&swapped(record, record + 1), record, "found seq");
    refused(&swapped(account, account + 1), account + 1, "is out of order after");
    refused(&swapped(name, name + 1), name + 1, "is out of order");
    refused(&swapped(account, record), account, "is not in this export");
    refused(&with(at("member", 0), "\"role\":\"", "\"role\":\"x"), at("member", 0), "unknown variant");
    // Claim more records for the group than the file has. The import notices that only after the group's last record,
    // so it reports the error there.
    let group = lines.iter().position(|line| line.contains("\"name\":\"geese\"")).unwrap();
    let id = exported_conversations(lines[group].as_bytes()).remove(0)["conversation"].as_str().unwrap().to_owned();
    let ends = lines.iter().rposition(|line| line.starts_with("{\"record\"") && line.contains(&id)).unwrap();
    refused(&with(group, "\"last_seq\":", "\"last_seq\":9"), ends + 1, &id);
    let lone = lines.iter().position(|line| line.contains("a note to myself")).unwrap();
    refused(&without(lone), last - 1, "missing");
}

#[test]
fn an_export_reflects_trims_recalls_and_erasures_before_compaction_and_round_trips() {
    let first = TestNode::new();
    first.create_sample_chat();
    let data = first.data().to_str().unwrap().to_owned();
    let with_bob = first.run(&["history", "--with", "bob", "--profile", "alice", "-o", "json"]).done().json();
    let direct = with_bob[0]["conversation"].as_str().unwrap().to_owned();
    let seqs: Vec<_> = ["a secret of alice", "another", "a third"]
        .iter()
        .map(|text| {
            let sent = first.run(&["send", "--to", "bob", text, "--profile", "alice", "-o", "json"]).done().json();
            sent[0]["seq_id"].to_string()
        })
        .collect();
    let before = String::from_utf8(first.export("before.jsonl")).unwrap();
    assert!(["a secret of alice", "hello", "she is gone"].iter().all(|text| before.contains(text)));

    first.run(&["message", "recall", &direct, &seqs[0], "--profile", "alice"]).done();
    first.run(&["conversation", "retain", &direct, "--days", "300", "--data-dir", &data]).done();
    first.run(&["conversation", "trim", &direct, "--before", "2", "--data-dir", &data]).done();
    first.run(&["user", "erase", "bob", "--data-dir", &data]).done();
    let lines = first.export("removed.jsonl");
    let text = String::from_utf8(lines.clone()).unwrap();
    for gone in ["a secret of alice", "hello", "she is gone", "quoted"] {
        assert!(!text.contains(gone), "{gone} is in the lines");
    }
    assert!(["another", "a third", "message 39"].iter().all(|kept| text.contains(kept)));
    let removed = json_lines(&lines).iter().filter(|line| line["record"]["removed"] == true).count();
    assert!(removed >= 3, "what was recalled, and bob's: {removed}");
    assert!(json_lines(&lines).iter().any(|line| line["erased"]["asked_ms"].is_u64()), "the erasure is not listed");

    first.run(&["log", "compact", "--data-dir", &data, "--timeout", "60s"]).done();
    assert_eq!(first.export("compacted.jsonl"), lines, "files have followed, lines say the same");
    for shards in [1, 7] {
        let other = first.imported(&first.path("removed.jsonl"), shards);
        assert_eq!(other.export("second.jsonl"), lines, "{shards} shards");
        drop(other);
    }
}
