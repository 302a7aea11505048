//! Streamed messages, from a bot's writer to a device's store.

use std::sync::Arc;

use skein_client::StreamState::{Finished, Interrupted, Open};
use skein_client::protocol::{operation::Operation, proto};
use skein_client::{Code, Extras, SeqId, Session, SessionOptions};
use skein_test_support::within_timeout;

use crate::harness::{Device, Server, new_id};

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_grows_on_devices_that_connect_midway_or_restart_and_its_writer_reconnects() {
    let server = Server::start().await;
    let bot = server.create_bot().await;
    let mut alice = server.start_device("alice").await;
    let options = SessionOptions { attach: false, ..SessionOptions::default() };
    let session = Session::start(&server.address, options, Arc::new(bot.key)).await.unwrap();
    let writer = session.sender().open_stream(bot.chat, Extras::default()).await.unwrap();
    let message = (bot.chat, writer.seq_id());
    alice.wait_for_stream(message, Open, "…").await;
    writer.append("Zugfahrt 北").unwrap();
    alice.wait_for_stream(message, Open, "Zugfahrt 北").await;
    assert_eq!(alice.texts(bot.chat), ["Zugfahrt 北"]);
    server.wait_until_files_hold("alice", &[], &["Zugfahrt"]).await;

    alice.stop().await;
    session.sender().connection().await.unwrap().close();
    writer.append("京").unwrap();
    let late = Device::start(&server.address, server.login("alice").await.access_token, &server.store_path("late"));
    let mut devices = [server.start_device("alice").await, late];
    for device in &mut devices {
        device.wait_for_stream(message, Open, "Zugfahrt 北京").await;
    }

    let too_long = writer.append(&"x".repeat(writer.remaining_bytes() + 1));
    assert_eq!(too_long.unwrap_err().code(), Some(Code::TooLong));
    (0..500).for_each(|_| writer.append("!").unwrap());
    writer.finish().await.unwrap();
    assert_eq!(writer.append("late").unwrap_err().code(), Some(Code::NotAllowed));
    let whole = format!("Zugfahrt 北京{}", "!".repeat(500));
    for mut device in devices {
        device.wait_for_record(bot.chat, message.1.next()).await;
        device.wait_for_stream(message, Finished, &whole).await;
        let state = device.store.conversation(bot.chat).unwrap().unwrap();
        assert_eq!((state.unread, state.last.unwrap().is_edited()), (1, false));
        assert_eq!((device.search("北京"), device.store.open_streams().unwrap()), (vec![whole.clone()], Vec::new()));
        device.stop().await;
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_is_dropped_empty_or_recalled_ends_visibly() {
    let server = Server::start().await;
    let bot = server.create_bot().await;
    let (mut alice, connection) = (server.start_device("alice").await, server.connect_with(bot.key).await);
    let open = async || connection.open_stream(bot.chat, new_id(), Extras::default()).await.unwrap();
    let by_user = bot.owner.open_stream(bot.chat, new_id(), Extras::default()).await;
    assert_eq!(by_user.err().unwrap().code(), Some(Code::Forbidden));

    let dropped = open().await;
    let seq = dropped.seq_id();
    dropped.append("half").unwrap();
    drop(dropped);
    alice.wait_for_stream((bot.chat, seq), Interrupted, "half").await;

    let empty = open().await;
    assert!(empty.finish().await.is_err());
    alice.wait_for_stream((bot.chat, empty.seq_id()), Interrupted, "…").await;

    let recalled = open().await;
    recalled.append("secret").unwrap();
    alice.wait_for_stream((bot.chat, recalled.seq_id()), Open, "secret").await;
    let recall = connection.recall(bot.chat, recalled.seq_id(), new_id()).await.unwrap();
    alice.wait_for_record(bot.chat, recall).await;
    assert_eq!(alice.texts(bot.chat), ["half", "…"]);
    let failure = match recalled.append("more") {
        Ok(()) => within_timeout("the writer to fail", recalled.ended()).await,
        failure => failure,
    };
    assert_eq!(failure.unwrap_err().code(), Some(Code::NotAllowed));
    alice.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quiet_writer_outlasts_a_younger_stream_that_has_none() {
    let server = Server::start_with(|config| config.limits.stream_idle_seconds = 5).await;
    let bot = server.create_bot().await;
    let (mut alice, connection) = (server.start_device("alice").await, server.connect_with(bot.key).await);
    let quiet = connection.open_stream(bot.chat, new_id(), Extras::default()).await.unwrap();
    let (conversation, client_msg_id) = (bot.chat.to_bytes().to_vec().into(), new_id().0.to_be_bytes().to_vec().into());
    let body = proto::OpenStream { conversation, client_msg_id, extras: None };
    let abandoned: proto::OpenedStream = connection.call(Operation::OpenStream, &body).await.unwrap();
    alice.wait_for_stream((bot.chat, SeqId(abandoned.seq_id)), Interrupted, "…").await;
    quiet.finish_with("at last").await.unwrap();
    alice.wait_for_stream((bot.chat, quiet.seq_id()), Finished, "at last").await;
    alice.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_member_sees_the_stream_as_interrupted() {
    let server = Server::start().await;
    let bot = server.create_bot().await;
    let (mut bob, connection) = (server.start_device("bob").await, server.connect_with(bot.key).await);
    let members = [bot.user, bob.store.user().unwrap().unwrap().id];
    let group = bot.owner.create_group("team", &members, new_id()).await.unwrap().conversation;
    let writer = connection.open_stream(group, new_id(), Extras::default()).await.unwrap();
    bob.wait_for_stream((group, writer.seq_id()), Open, "…").await;
    bob.client.connection().unwrap().leave_group(group, new_id()).await.unwrap();
    writer.finish_with("for members").await.unwrap();
    bob.client.network_changed();
    bob.wait_for_stream((group, writer.seq_id()), Interrupted, "…").await;
    bob.stop().await;
    server.stop().await;
}
