//! A restored copy does not harm its original, although both have the same configuration.

use std::time::{SystemTime, UNIX_EPOCH};

use skein_test_support::wait_for_blocking;

use crate::object_stores::{download, troubles, upload};
use crate::support::http::get_text;
use crate::support::mock_s3::MockS3;
use crate::support::test_node::{TestNode, run_to_exit};
use crate::webhooks::{receiver_config_args, run_webhook_command, start_node_and_receiver};

const CLAIM: &str = "skein-claim";

/// Restores a backup of `original`, and prepares a node with the same arguments.
fn copy_of(original: &TestNode, more: &[&str]) -> TestNode {
    let (backups, mut copy) = (original.path("backups"), TestNode::unstarted(tempfile::tempdir().unwrap()));
    original.save(&backups);
    copy.admin(&[&["backup", "restore", "--keep-sessions", backups.to_str().unwrap()], more].concat());
    copy.server_args.clone_from(&original.server_args);
    copy
}

fn start(mut node: TestNode) -> TestNode {
    node.start();
    node.sign_in("alice");
    node
}

/// Sends a file, and returns its id and the command that recalls it.
fn send_file(node: &TestNode) -> (String, Vec<String>) {
    let media = upload(node, b"duck");
    let sent = node.run(&["send", "--to", "bob", "--media", &media, "look", "-o", "json"]).done().json().remove(0);
    (
        media,
        vec![
            "message".into(),
            "recall".into(),
            sent["conversation"].as_str().unwrap().into(),
            sent["seq_id"].to_string(),
        ],
    )
}

fn recall(node: &TestNode, command: &[String]) {
    node.run(&Vec::from_iter(command.iter().map(String::as_str))).done();
    node.admin(&["shard", "seal", "--all"]);
}

fn removed_files(node: &TestNode) -> u64 {
    let metrics = get_text(&node.http, "/metrics");
    metrics.lines().find_map(|line| line.strip_prefix("skein_media_removed_total ")?.parse().ok()).unwrap_or(0)
}

#[test]
fn a_copy_deletes_from_a_bucket_only_once_its_original_is_gone() {
    let store = MockS3::start();
    let args = [store.media_args_with_key(), vec!["--set=shards=1".into()]].concat();
    let mut original = TestNode::with(tempfile::tempdir().unwrap(), args);
    original.sign_in("alice");
    let (media, recall_command) = send_file(&original);

    let trial = start(copy_of(&original, &["--trial"]));
    recall(&trial, &recall_command);
    wait_for_blocking("the trial to sweep the file", || removed_files(&trial) > 0);
    assert!(store.keys().len() == 1 && troubles(&trial).contains("trial restore"));
    drop(trial);

    let copy = start(copy_of(&original, &[]));
    recall(&copy, &recall_command);
    for node in [&original, &copy] {
        wait_for_blocking("each to notice the other", || troubles(node).contains("another cluster"));
    }
    assert_eq!((download(&original, &media), removed_files(&copy)), (b"duck".to_vec(), 0));

    // Only the copy's claim survives now. Dating it back stands in for the wait.
    let history = copy.save(&copy.path("own"))["history"].as_str().unwrap().to_owned();
    original.kill();
    let hour_ago = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() - 3_600_000;
    wait_for_blocking("the copy to delete the file", || {
        store.state().objects.get_mut(CLAIM).unwrap().bytes = format!("{history} {hour_ago}\n").into();
        store.keys() == [CLAIM]
    });
}

#[test]
fn a_copy_does_not_start_in_the_media_directory_of_its_original() {
    let dir = tempfile::tempdir().unwrap();
    let args = vec![format!("--set=media.directory={}", dir.path().join("files").display())];
    let mut original = TestNode::with(dir, args);
    let copy = copy_of(&original, &[]);
    assert!(
        run_to_exit(copy.server_command(&[]), b"").ended_with(1).stderr_text().contains("another cluster is running")
    );
    let trial = copy_of(&original, &["--trial"]);
    original.kill();
    assert!(run_to_exit(trial.server_command(&[]), b"").ended_with(1).stderr_text().contains("may be the original's"));
    start(copy);
}

#[test]
fn a_trial_calls_no_webhook_provider_or_hook() {
    let (original, receiver) = start_node_and_receiver(|dir, receiver| {
        let mut args = receiver_config_args("push.providers.mine", (dir, receiver), &[("kind", "webhook")]);
        args.push(format!("--set=webhook.ca_file={}", receiver.ca_file.display()));
        args
    });
    ["bob", "alice"].iter().for_each(|name| original.sign_in(name));
    original
        .run(&["device", "register", "phone", "--provider", "mine", "--token", "of bob", "--profile", "bob"])
        .done();
    run_webhook_command(&original, &["set", "audit", &receiver.url(), "--secret-stdin"]).done();
    let mut trial = copy_of(&original, &["--trial"]);
    trial.server_args.extend(receiver_config_args("before_send", (trial.dir.path(), &receiver), &[]));
    let trial = start(trial);
    trial.send("in the trial");
    let has_counted = |name: &str| {
        let metrics = get_text(&trial.http, "/metrics");
        metrics.lines().filter(|line| line.starts_with(name)).any(|line| !line.ends_with(" 0"))
    };
    wait_for_blocking("the trial to handle the message", || {
        has_counted("skein_push_total") && has_counted("skein_webhook_total")
    });
    assert!(receiver.told.try_recv().is_err());
}
