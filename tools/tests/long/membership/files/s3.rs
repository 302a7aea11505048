//! A running cluster changes from its nodes' directories to MinIO.

use std::sync::atomic::{AtomicBool, Ordering};

use skein_test_support::wait_for_blocking;

use super::Scene;
use super::client::{File, SIZE};
use crate::support::manual::Operator;
use crate::support::minio;
use crate::support::process::wait_for_command;

#[test]
fn files_stay_readable_while_a_cluster_moves_them_to_s3() {
    let mut store = Operator::new();
    if !minio::start(&mut store, "media") {
        return;
    }
    store.run("umask 077; echo $AWS_SECRET_ACCESS_KEY > right; echo wrong > wrong");
    let (mut scene, files) = Scene::start();
    let (_, old_path) = files[2].download_url(scene.http(1)).unwrap();
    scene.cluster.env.sign_in("alice");
    let recalled = super::super::upload(&mut scene.cluster, 2);
    scene.cluster.assert_refused("move-media", "media.store");

    restart(&mut scene, 2, &store, "right", true);
    scene.wait_until_readable(&files);
    let new = scene.upload_in_parts();
    assert!(!new.path_in(&scene.cluster.data(2)).exists());
    scene.assert_served_everywhere(&new, &new.download_url(scene.http(2)).unwrap().1);
    restart(&mut scene, 1, &store, "right", false);
    restart(&mut scene, 3, &store, "wrong", true);
    scene.cluster.assert_refused("move-media", "node 3 (the S3 store has failed");
    assert!(scene.cluster.run("status")["notices"][0].as_str().unwrap().contains("move-media"));

    restart(&mut scene, 3, &store, "right", true);
    let stored = files[2].path_in(&scene.cluster.data(3));
    std::fs::write(&stored, vec![0; SIZE]).unwrap();
    scene.cluster.assert_refused("move-media", "does not match its hash");
    std::fs::write(&stored, &files[2].content).unwrap();
    scene.wait_until_readable(&files);
    assert_eq!(move_while_reading(&scene, &files[2]), [0, 0, 1]);
    assert!(!stored.exists());
    wait_for_command("the notice to go", || scene.cluster.run("status")["notices"][0].is_null());
    assert_eq!(files[2].download_url(scene.http(1)).unwrap().0, store.localize(minio::ADDRESS));
    let saved = scene.cluster.env.save(&scene.cluster.env.path("backups"));
    assert!(saved["media_files"] == 0 && saved["missing_media_files"] == 0, "{saved}");
    assert_recall_deletes_the_object(&scene, &store, &recalled);

    scene.cluster.kill(3);
    assert_eq!(scene.cluster.run("remove 3 --wait")["state"], "removed");
    scene.wait_until_readable(files.iter().chain([&new]));
    scene.assert_served_everywhere(&files[2], &old_path);
}

fn restart(scene: &mut Scene, node: u64, store: &Operator, secret: &str, relays: bool) {
    let settings = [
        "store=s3".to_owned(),
        format!("relay_s3={relays}"),
        format!("s3.endpoint=http://{}", store.localize(minio::ADDRESS)),
        "s3.bucket=media".to_owned(),
        format!("s3.key_id={}", minio::USER_AND_PASSWORD),
        format!("s3.secret_key_file={}", store.path(secret).display()),
    ];
    let flags = settings.map(|setting| format!("--set=media.{setting}"));
    scene.cluster.kill(node);
    scene.cluster.spawn(node, &flags.each_ref().map(String::as_str));
    scene.cluster.wait_until_ready(node);
    scene.cluster.wait_for_members(&[1, 2, 3]);
}

/// Returns the number of files that each node has moved.
fn move_while_reading(scene: &Scene, file: &File) -> Vec<u64> {
    let (addresses, is_over) = (scene.addresses().collect::<Vec<_>>(), AtomicBool::new(false));
    let moved = std::thread::scope(|scope| {
        scope.spawn(|| {
            wait_for_blocking("the move to end", || {
                assert!(addresses.iter().all(|at| file.is_readable_at(at)));
                is_over.load(Ordering::Relaxed)
            })
        });
        let moved = scene.cluster.command("move-media");
        is_over.store(true, Ordering::Relaxed);
        moved
    });
    moved.done().json().iter().map(|node| node["files"].as_u64().unwrap()).collect()
}

fn assert_recall_deletes_the_object(scene: &Scene, store: &Operator, media: &str) {
    let object = store.path(&format!("minio/media/{:016x}", media.parse::<u64>().unwrap()));
    assert!(object.exists());
    let (env, server) = (&scene.cluster.env, &scene.cluster.machines[&2].clients);
    let sent = env.run(&["send", "--to", "bob", "--media", media, "look", "-o", "json"]).done().json().remove(0);
    env.run(&[
        "message",
        "recall",
        sent["conversation"].as_str().unwrap(),
        &sent["seq_id"].to_string(),
        "--server",
        server,
    ])
    .done();
    wait_for_blocking("the object to be deleted", || !object.exists());
}
