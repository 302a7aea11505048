//! A node that starts from an earlier copy of its disk.

use std::net::SocketAddr;
use std::path::Path;

use gateway::config::{Config, Size};
use gateway::node::Node;
use skein_test_support::reserve_port;
use tokio::net::TcpStream;

use crate::raw::{Raw, open, register, start};
use crate::standalone_gateway::{any, gateway_of};

/// The configuration of a node without peers, which accepts gateways at `listen`.
fn config(data_dir: &Path, listen: SocketAddr) -> Config {
    fanout::hash_passwords_at_normal_priority();
    let mut config = Config { data_dir: data_dir.into(), listen: any(), http: any(), shards: 1, ..Config::dev() };
    config.journal.file_bytes = Size(4 << 20);
    config.core.listen = Some(listen);
    config
}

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

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_that_stays_up_resets_its_connections_although_the_log_has_passed_them() {
    let (dir, old_disk) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let listen = reserve_port();
    let node = Node::start(config(dir.path(), any())).await.unwrap();
    let (ada, ben) = (register(&node, "ada").await.access_token, register(&node, "ben").await.access_token);
    let chat = open(&mut Raw::signed_in(&node, &ada).await, "ben").await;
    node.drain().await;
    copy_dir(dir.path(), old_disk.path());

    let node = Node::start(config(dir.path(), listen)).await.unwrap();
    let gateway = gateway_of(vec![listen]).await;
    let reader = Raw::over(TcpStream::connect(gateway.client_addr()).await.unwrap());
    let (mut reader, mut read) = reader.attach(&ben, None).await;
    Raw::signed_in(&node, &ada).await.send_texts(&chat, &["lost"]).await;
    read.receive_texts(&mut reader, &chat, 1).await;
    node.drain().await;

    // The log grows at an address that the gateway does not know.
    let node = Node::start(config(old_disk.path(), any())).await.unwrap();
    let mut writer = Raw::signed_in(&node, &ada).await;
    for _ in 0..20 {
        writer.send_texts(&chat, &["new"]).await;
    }
    drop(writer);
    node.drain().await;
    let node = Node::start(config(old_disk.path(), listen)).await.unwrap();
    while !read.reset {
        read.take(reader.push().await);
    }
    assert_eq!(read.texts(&chat), ["lost"], "nothing of the new log comes before the reset");
    drop(reader);
    gateway.drain().await;
    node.drain().await;
}
