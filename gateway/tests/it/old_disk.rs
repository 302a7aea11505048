//! A node that starts from an earlier copy of its disk.

use std::path::Path;

use crate::raw::{Raw, open, register, start};

fn copy_dir(from: &Path, to: &Path) {
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            std::fs::create_dir(&target).unwrap();
            copy_dir(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_devices_that_have_seen_lost_messages_are_reset() {
    let (dir, old_disk) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let node = start(dir.path()).await;
    let (ada, ben) = (register(&node, "ada").await.access_token, register(&node, "ben").await.access_token);
    let mut writer = Raw::signed_in(&node, &ada).await;
    let chat = open(&mut writer, "ben").await;
    writer.send_texts(&chat, &["kept"]).await;
    let asleep = Raw::attached(&node, &ben, None).await.1.cursor();
    drop(writer);
    node.drain().await;
    copy_dir(dir.path(), old_disk.path());

    let node = start(dir.path()).await;
    let (mut reader, mut read) = Raw::attached(&node, &ben, asleep.clone()).await;
    assert!(!read.reset, "a restart loses nothing");
    let (mut sender, mut sent) = Raw::attached(&node, &ada, None).await;
    sender.send_texts(&chat, &["lost"]).await;
    read.receive_texts(&mut reader, &chat, 1).await;
    reader.send_texts(&chat, &["lost too"]).await;
    sent.receive_texts(&mut sender, &chat, 2).await;
    drop((reader, sender));
    node.drain().await;

    let node = start(old_disk.path()).await;
    let (_, told) = Raw::attached(&node, &ada, sent.cursor()).await;
    assert!(told.reset, "the cursor is beyond the end of the log");
    let mut writer = Raw::signed_in(&node, &ada).await;
    let new = ["1", "2", "3", "4", "5", "6", "7", "8"];
    for text in new {
        writer.send_texts(&chat, &[text]).await;
    }
    let (_, told) = Raw::attached(&node, &ben, read.cursor()).await;
    assert!(told.reset && told.texts(&chat).ends_with(&new.map(String::from)), "the log has passed the cursor");
    assert!(!Raw::attached(&node, &ben, told.cursor()).await.1.reset, "the new cursor is valid");
    let (_, told) = Raw::attached(&node, &ben, asleep).await;
    assert_eq!((told.reset, told.texts(&chat)), (false, new.map(String::from).to_vec()));
    drop(writer);
    node.drain().await;
}
