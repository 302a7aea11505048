//! Attachments and avatars in exports and imports.

use serde_json::json;

use crate::backup_media::{ALLOW, contents, path_of, send_to_bob, upload};
use crate::support::test_node::{CommandOutput, TestNode};

/// Sends a file from alice to bob, and returns its id.
fn send_file(node: &TestNode, content: &str) -> String {
    let media = upload(node, "alice", content);
    node.run(&["send", "--to", "bob", "--media", &media, "look", "--profile", "alice"]).done();
    media
}

fn download(node: &TestNode, user: &str, media: &str) -> CommandOutput {
    node.run(&["media", "get", media, "--out", "-", "--profile", user])
}

fn export(node: &TestNode, out: &str, more: &[&str]) -> CommandOutput {
    let data = node.data();
    node.run(&[&["export", "--format", "jsonl", "--out", out, "--data-dir", data.to_str().unwrap()], more].concat())
}

fn signed_in(node: TestNode) -> TestNode {
    ["alice", "bob", "carol"].into_iter().for_each(|user| node.sign_in(user));
    node
}

#[test]
fn an_import_keeps_attachments_and_avatars_for_those_who_could_see_them() {
    let node = signed_in(TestNode::new());
    let (duck, sticker, private) = (send_file(&node, "duck"), send_file(&node, "sticker"), send_file(&node, "private"));
    upload(&node, "alice", "never sent");
    // These messages do not fit into the row, so one user is listed only in a page.
    for to in ["bob", "carol"] {
        let send = ["send", "--to", to, "--media", &sticker, "--profile", "alice"];
        node.run_with_input(&send, "again\n".repeat(260).as_bytes()).done();
    }
    let picture = node.path("picture.png");
    node.run(&["group", "create", "trip", "bob", "--profile", "alice"]).done();
    for (content, of) in [("face", &[][..]), ("geese", &["--group", "trip"])] {
        std::fs::write(&picture, content).unwrap();
        node.run(&[&["avatar", "set", picture.to_str().unwrap(), "--profile", "alice"], of].concat()).done();
    }
    node.run(&["call", "profile.set", &json!({"avatar": private}).to_string(), "--profile", "carol"]).done();

    let lines = node.export("all.jsonl");
    assert_eq!(contents(&node.path("all.jsonl.files")), ["duck", "face", "geese", "private", "sticker"]);
    node.save(&node.path("backups"));
    for (input, shards) in [("all.jsonl", 3), ("backups", 1)] {
        let copy = signed_in(node.imported(&node.path(input), shards));
        assert_eq!(download(&copy, "bob", &duck).done().stdout_text(), "duck");
        ["bob", "carol"].into_iter().for_each(|user| drop(download(&copy, user, &sticker).done()));
        download(&copy, "carol", &private).ended_with(3);
        for (content, of) in [("face", &["--user", "alice"][..]), ("geese", &["--group", "trip"])] {
            let get = [&["avatar", "get", "--out", "-", "--profile", "bob"], of].concat();
            assert_eq!(copy.run(&get).done().stdout_text(), content);
        }
        let files = |lines: &[u8]| {
            let text = String::from_utf8_lossy(lines);
            text.lines().filter(|line| line.starts_with(r#"{"file":"#)).map(str::to_owned).collect::<Vec<_>>()
        };
        assert_eq!(files(&copy.export("again.jsonl")), files(&lines), "{input}");
    }
}

#[test]
fn an_export_leaves_the_files_of_a_compressed_earlier_one_alone() {
    let node = signed_in(TestNode::new());
    send_file(&node, "kept");
    node.export("all.jsonl");
    std::fs::rename(node.path("all.jsonl"), node.path("all.jsonl.gz")).unwrap();
    let refusal = export(&node, node.path("all.jsonl").to_str().unwrap(), &["--no-media"]).ended_with(1);
    assert!(refusal.stderr_text().contains("all.jsonl.gz"), "{refusal}");
    assert_eq!(contents(&node.path("all.jsonl.files")), ["kept"]);
}

#[test]
fn an_erased_users_files_leave_the_folder_and_are_not_imported() {
    let node = signed_in(TestNode::new());
    let [_, forwarded] = ["sent", "forwarded"].map(|content| send_file(&node, content));
    node.run(&["send", "--to", "carol", "--media", &forwarded, "look", "--profile", "bob"]).done();
    let [earlier, backups, imported] = ["earlier.jsonl", "backups", "imported"].map(|name| node.path(name));
    ["earlier.jsonl", "all.jsonl"].into_iter().for_each(|name| drop(node.export(name)));
    node.admin(&["user", "erase", "alice"]);
    node.export("all.jsonl");
    assert_eq!(contents(&node.path("all.jsonl.files")), ["forwarded"]);

    node.save(&backups);
    let [earlier, backups, data] = [&earlier, &backups, &imported].map(|path| path.to_str().unwrap());
    node.run(&["import", earlier, "--erasures", backups, "--data-dir", data]).done();
    assert_eq!(contents(&imported), ["forwarded"]);
}

#[test]
fn a_command_that_cannot_keep_a_file_fails_unless_that_is_allowed() {
    let node = signed_in(TestNode::new());
    send_file(&node, "duck");
    let paths = ["all.jsonl", "all.jsonl.files", "new", "native"].map(|name| node.path(name));
    let [out, folder, new, native] = paths.each_ref().map(|path| path.to_str().unwrap());
    assert!(export(&node, "-", &[]).ended_with(5).stderr_text().contains("standard output"));
    let lines = export(&node, "-", &["--no-media"]).done().0.stdout;
    export(&node, out, &[]).done();

    let import_piped =
        |more: &[&str]| node.run_with_input(&[&["import", "-", "--dry-run", "--data-dir", new], more].concat(), &lines);
    import_piped(&[]).ended_with(5);
    import_piped(&["--files", folder]).done();
    let other = TestNode::production(1);
    assert!(other.import(out, &[]).ended_with(5).stderr_text().contains("new data directory"));
    other.import(out, &[ALLOW]).done();

    std::fs::write(path_of(&paths[1], "duck"), "dock").unwrap();
    node.run(&["import", out, "--data-dir", new]).ended_with(5);
    assert!(!paths[2].exists());
    node.run(&["import", out, "--data-dir", new, ALLOW]).done();

    std::fs::write(path_of(&node.data(), "duck"), "dock").unwrap();
    export(&node, out, &[]).ended_with(5);
    export(&node, out, &[ALLOW]).done();
    let data = node.data();
    node.run(&["export", "--format", "native", "--out", native, "--data-dir", data.to_str().unwrap()]).ended_with(5);
}

#[test]
fn an_export_fails_while_it_leaves_out_the_file_of_an_open_report() {
    let node = TestNode::new();
    ["alice", "bob"].into_iter().for_each(|user| node.sign_in(user));
    let [chat, seq] = send_to_bob(&node, "reported");
    node.run(&["report", "message", &chat, &seq, "--reason", "illegal", "--profile", "bob"]).done();
    let out = node.path("all.jsonl");
    let out = out.to_str().unwrap();
    export(&node, out, &[]).done();

    node.run(&["message", "recall", &chat, &seq, "--profile", "alice"]).done();
    assert!(export(&node, out, &[]).ended_with(5).stderr_text().contains("only open reports keep"));
    export(&node, out, &[ALLOW]).done();
    export(&node, out, &["--no-media"]).done();
    node.admin(&["moderation", "resolve", "1", "dismissed"]);
    export(&node, out, &[]).done();
}

#[test]
fn an_export_of_an_unknown_conversation_or_onto_a_link_changes_nothing() {
    let node = TestNode::new();
    node.sign_in("alice");
    send_file(&node, "kept");
    let (lines, out, link) = (node.export("all.jsonl"), node.path("all.jsonl"), node.path("link"));
    let unknown = ["--conversation", "80000000000000000000000000000077"];
    assert!(export(&node, out.to_str().unwrap(), &unknown).ended_with(1).stderr_text().contains("no conversation"));
    std::os::unix::fs::symlink(&out, &link).unwrap();
    assert!(export(&node, link.to_str().unwrap(), &[]).ended_with(1).stderr_text().contains("not a regular file"));
    assert!(link.is_symlink());
    assert_eq!(std::fs::read(out).unwrap(), lines);
    assert_eq!(contents(&node.path("all.jsonl.files")), ["kept"]);
}
