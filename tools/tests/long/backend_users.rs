//! External ids and imported password hashes in real processes: through `kill -9`, backup, export and erasure.

use sequencer::Level;
use serde_json::{Value, json};

use crate::backend_api;
use crate::support::cluster::TestCluster;
use crate::support::process::wait_for_command;
use crate::support::search::{found_in_files, secret};
use crate::support::test_node::{TestNode, run_to_exit};

/// Hashes of [`PASSWORD`].
const BCRYPT: &str = "$2b$04$abcdefghijklmnopqrstuurp8gIuTR7jNLYUS2oWqlo53RjDCp7f6";
const DJANGO: &str = "pbkdf2_sha256$10$seasalt$6t3sKS4PXF79eyfKuqD8H3Ba3lj99tFDDTT3uwFgfOg=";
const PASSWORD: &str = "a-password";

fn call(node: &TestNode, operation: &str, request: Value) -> Value {
    node.admin(&["call", operation, &request.to_string()]).remove(0)
}

fn sign_in(node: &TestNode, name: &str) {
    node.run_with_input(&["login", name, "--password-stdin"], PASSWORD.as_bytes()).done();
}

fn count_in_export(node: &TestNode, file: &str, hash: &str) -> usize {
    String::from_utf8(node.export(file)).unwrap().matches(hash).count()
}

/// The id, password hash, external id and sign-outs of each account in an export. An import renumbers the log positions
/// in the other fields.
fn credentials(export: &[u8]) -> Vec<[Value; 4]> {
    let lines = serde_json::Deserializer::from_slice(export).into_iter::<Value>().map(Result::unwrap);
    let fields =
        |account: &Value| ["user", "password_phc", "external_id", "signed_out"].map(|key| account[key].clone());
    lines.filter_map(|line| line.get("account").map(fields)).collect()
}

#[test]
fn external_ids_and_foreign_hashes_survive_a_crash_a_backup_and_an_export() {
    let mut node = TestNode::new();
    let (file, erased_id) = (node.path("users.csv"), secret("id"));
    let accounts = format!("name,password_phc,external_id\nann,{BCRYPT},Ab3X\nben,{DJANGO},aB3x\ncam,,{erased_id}\n");
    std::fs::write(&file, accounts).unwrap();
    node.admin(&["user", "import", file.to_str().unwrap()]);
    node.admin(&["shard", "seal", "--all"]);
    let cam = node.admin(&["user", "delete", &format!("external/{erased_id}")])[0]["user"].clone();
    call(&node, "user.create", json!({"name": "dan", "external_id": "d"}));
    let read = |node: &TestNode| call(node, "user.find", json!({"external_ids": ["Ab3X", "aB3x", "d", erased_id]}));
    let expected = read(&node);
    let names: Vec<&Value> = expected["users"].as_array().unwrap().iter().map(|user| &user["name"]).collect();
    assert_eq!(names, ["ann", "ben", "dan"]);
    node.kill();
    node.start();
    assert_eq!(read(&node), expected);

    let (backup, export) = (node.path("backup"), node.path("all.jsonl"));
    node.save(&backup);
    let exported = node.export("all.jsonl");
    let restore = ["backup", "restore", "--keep-sessions", backup.to_str().unwrap()];
    let import = ["import", export.to_str().unwrap(), "--dev", "--shards", "3"];
    for command in [&restore[..], &import[..]] {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        node.run(&[command, &["--data-dir", data.to_str().unwrap()]].concat()).done();
        let copy = TestNode::with(dir, Vec::new());
        assert_eq!(read(&copy), expected, "{command:?}");
        assert_eq!(credentials(&copy.export("again.jsonl")), credentials(&exported), "{command:?}");
    }
    let live = TestNode::production(2);
    live.import(export.to_str().unwrap(), &[]).done();
    assert_eq!(read(&live), expected);

    let minted = live.mint("external/Ab3X");
    for name in ["ann", "ben", "ann"] {
        sign_in(&live, name);
    }
    assert!(live.skein(&["call", "account.sessions", "{}"]).env("SKEIN_TOKEN", minted).status().unwrap().success());
    assert_eq!(count_in_export(&live, "one.jsonl", BCRYPT) + count_in_export(&live, "two.jsonl", DJANGO), 0);

    let cam = format!("id/{}", cam.as_str().unwrap());
    node.admin(&["user", "erase", &cam, "--no-wait"]);
    wait_for_command("the erasure", || node.admin(&["user", "erasure", &cam])[0]["done"] == true);
    assert!(found_in_files(&node.data(), &[&erased_id]).is_empty());
    assert_eq!(read(&node), expected);
}

#[test]
fn external_ids_and_foreign_hashes_need_format_level_8() {
    let cluster = TestCluster::builder().shards(1).level(Level::SEVENTH).start();
    let (data, file) = (cluster.data(1), cluster.env.path("users.jsonl"));
    std::fs::write(&file, json!({"name": "ann", "password_phc": BCRYPT}).to_string()).unwrap();
    cluster.admin(1, &["call", "user.create", r#"{"name": "cam"}"#]);
    let older = cluster.admin(1, &["service-key", "create", "older", "--scope", "tokens"]).remove(0)["key"].take();
    let commands: [&[&str]; 4] = [
        &["service-key", "create", "shop", "--scope", "accounts"],
        &["call", "user.create", r#"{"name": "ben", "external_id": "Ab3X"}"#],
        &["user", "set-external-id", "cam", "aB3x"],
        &["user", "import", file.to_str().unwrap()],
    ];
    for command in commands {
        let refused = cluster.run_on(1, &[command, &["--data-dir", data.to_str().unwrap()]].concat()).ended_with(3);
        assert!(refused.to_string().contains("skein cluster upgrade"), "{refused}");
    }
    cluster.admin(1, &["cluster", "upgrade"]);
    for command in commands {
        cluster.admin(1, command);
    }
    let found = cluster.admin(3, &["call", "user.find", r#"{"external_ids": ["aB3x", "Ab3X"]}"#]).remove(0);
    assert_eq!([&found["users"][0]["name"], &found["users"][1]["name"]], ["cam", "ben"]);

    // A key from before the upgrade does not gain the power to delete through the tokens that it mints, nor do they gain
    // it when the key is revoked.
    let (key, request) = (older.as_str().unwrap(), json!({"names": ["cam"]}));
    let minted = backend_api::call(cluster.http(1), key, None, "user.mint_tokens", request);
    let delete = |token: &Value| {
        let mut command = cluster.env.skein(&["call", "account.delete", "{}", "--server", cluster.clients(1)]);
        command.env("SKEIN_TOKEN", token.as_str().unwrap());
        run_to_exit(command, b"")
    };
    let of_older_key = &minted["tokens"][0]["access_token"];
    assert!(delete(of_older_key).ended_with(3).stderr_text().contains("created below format level 8"));
    cluster.admin(1, &["service-key", "revoke", "older", "--keep-tokens"]);
    assert!(delete(of_older_key).ended_with(3).stderr_text().contains("created below format level 8"));
    delete(&cluster.admin(1, &["token", "mint", "cam"])[0]["token"]).done();
}

#[test]
fn relinking_needs_format_level_11_and_ending_tokens_does_not() {
    let cluster = TestCluster::builder().shards(1).level(Level::TENTH).start();
    let data = cluster.data(1);
    for name in ["ann", "ben"] {
        cluster.admin(1, &["call", "user.create", &json!({"name": name}).to_string()]);
    }
    cluster.admin(1, &["user", "link-identity", "ann", "--issuer", "i", "--subject", "s"]);
    let tokens = ["leaked", "retired"].map(|name| {
        let key = cluster.admin(1, &["service-key", "create", name, "--scope", "tokens"]).remove(0)["key"].take();
        let minted = backend_api::call(
            cluster.http(1),
            key.as_str().unwrap(),
            None,
            "user.mint_tokens",
            json!({"names": ["ben"]}),
        );
        minted["tokens"][0]["access_token"].as_str().unwrap().to_owned()
    });
    let commands: [&[&str]; 2] = [
        &["user", "link-identity", "ben", "--issuer", "i", "--subject", "s", "--replace"],
        &["user", "unlink-identity", "--issuer", "i", "--subject", "s"],
    ];
    for command in commands {
        let refused = cluster.run_on(1, &[command, &["--data-dir", data.to_str().unwrap()]].concat()).ended_with(3);
        assert!(refused.to_string().contains("skein cluster upgrade"), "{refused}");
    }
    cluster.admin(1, &["service-key", "revoke", "leaked"]);
    cluster.admin(1, &["service-key", "revoke", "retired", "--keep-tokens"]);
    let list = |token: &str| {
        let mut command = cluster.env.skein(&["call", "conversation.list", "{}", "--server", cluster.clients(1)]);
        command.env("SKEIN_TOKEN", token);
        run_to_exit(command, b"")
    };
    assert!(list(&tokens[0]).to_string().contains("ended with the service key"));
    list(&tokens[1]).done();
    cluster.admin(1, &["cluster", "upgrade"]);
    for command in commands {
        cluster.admin(1, command);
    }
}
