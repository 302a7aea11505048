//! A client follows a phone's lifecycle, and has the events and requests that an app needs.

use std::sync::Arc;

use serde_json::json;
use skein_client::protocol::json::Body;
use skein_client::protocol::operation::Operation;
use skein_client::store::{Client, Store, Update};
use skein_client::{
    Code, DeviceClass, Event, Interest, PresenceStatus, SeqId, SessionOptions, SignalKind, Tokens, UserId,
};
use skein_test_support::wait_for;

use crate::harness::{Device, Server, new_id, post};

#[tokio::test(flavor = "multi_thread")]
async fn the_background_state_and_presence_watches_outlast_connections() {
    let server = Server::start().await;
    let (sender, chat) = server.open_chat_of_friends().await;
    post(&sender, chat, &["hello"]).await;
    let tokens = server.login("bob").await;
    let mut bob = start_phone(&server, &tokens);
    bob.client.suspend();
    wait_for_event(&mut bob, &Event::Suspended).await;
    bob.client.send_text(chat, "written while suspended").await.unwrap();

    let mut alice = server.start_device("alice").await;
    let stranger = UserId(12345);
    alice.client.watch_presence(&[stranger, tokens.user.id]).unwrap();
    wait_for_status(&mut alice, PresenceStatus::Offline).await;
    assert_eq!(alice.texts(chat), ["hello"]);
    alice.client.network_changed();
    alice.wait_for_update(|update| matches!(update, Update::Event(Event::Online { .. }))).await;
    wait_for_status(&mut alice, PresenceStatus::Offline).await;
    bob.client.resume();
    wait_for_status(&mut alice, PresenceStatus::Online).await;
    alice.wait_for_record(chat, SeqId(2)).await;

    bob.client.run_in_background();
    wait_for_status(&mut alice, PresenceStatus::Background).await;
    reconnect(&mut bob).await;
    let connection = bob.client.wait_until_online().await.unwrap();
    let phone = wait_for("the new connection to be in the background", async || {
        connection.connected_devices().await.unwrap().into_iter().find(|one| one.is_current && one.is_in_background)
    });
    assert_eq!(phone.await.device_class, DeviceClass::Phone as u32);

    bob.client.suspend();
    wait_for_event(&mut bob, &Event::Suspended).await;
    assert!(connection.is_closed() && bob.client.connection().is_err());
    wait_for_status(&mut alice, PresenceStatus::Offline).await;
    drop((alice, bob));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn typing_signals_and_heads_are_events_and_an_apps_requests_are_typed() {
    let server = Server::start().await;
    let (alice, chat) = server.open_chat_of_friends().await;
    let hello = post(&alice, chat, &["hello"]).await;
    let tokens = server.login("bob").await;
    let mut bob = start_phone(&server, &tokens);
    wait_for_event(&mut bob, &Event::CaughtUp).await;
    let (bob_id, alice_id) = (tokens.user.id, bob.store.conversation(chat).unwrap().unwrap().peer);

    alice.send_typing(chat).await.unwrap();
    wait_for_event(&mut bob, &Event::Typing { conversation: chat, user: alice_id }).await;
    let seq = alice.send_signal(bob_id, "ring", "room 7".into(), new_id()).await.unwrap();
    let connection = bob.client.wait_until_online().await.unwrap();
    let signal = connection.signals(Some(seq), 1).await.unwrap().signals.remove(0);
    assert_eq!((signal.kind, signal.user, signal.text.as_str()), (SignalKind::Custom, alice_id, "ring"));
    wait_for_event(&mut bob, &Event::Signal(signal)).await;

    bob.client.mark_read(chat, hello).await.unwrap();
    wait_for("Bob's receipt", async || alice.readers((chat, hello), false, None, 0).await.unwrap().users == [bob_id])
        .await;
    assert_eq!(connection.remark(alice_id, "Al").await.unwrap().remark, "Al");
    assert_eq!(alice.presence(&[bob_id]).await.unwrap()[0].standing, PresenceStatus::Online);
    let operation = Operation::from_name("user.find").unwrap();
    let request = Body::request(operation, &json!({"names": ["alice"]}), &|| new_id().0).unwrap();
    let found = json!(connection.call_any(operation, &request).await.unwrap());
    assert_eq!(found["users"][0]["user"], alice_id.0.to_string());

    bob.client.set_interest(Interest::Except([chat].into()));
    reconnect(&mut bob).await;
    let last = post(&alice, chat, &["one", "two"]).await;
    bob.wait_until(|store| store.conversation(chat).unwrap().is_some_and(|row| (row.head, row.unread) == (last, 2)))
        .await;
    assert_eq!(bob.texts(chat), ["hello"]);
    bob.client.prefer_conversation(Some(chat));
    bob.wait_for_record(chat, last).await;
    assert_eq!(bob.texts(chat), ["hello", "one", "two"]);
    bob.stop().await;

    alice.change_password("alice-demo", "a new password").await.unwrap();
    assert_eq!(alice.delete_account("alice-demo", false).await.unwrap_err().code(), Some(Code::BadCredentials));
    alice.delete_account("a new password", false).await.unwrap();
    server.stop().await;
}

fn start_phone(server: &Server, tokens: &Tokens) -> Device {
    let store = Store::in_memory().unwrap();
    let options =
        SessionOptions { device: "phone".into(), device_class: DeviceClass::Phone, ..SessionOptions::default() };
    let (client, updates) =
        Client::start(&server.address, options, Arc::new(tokens.access_token.clone()), store.clone());
    Device { client, updates, store }
}

/// Reports a network change, and waits until the next connection has caught up.
async fn reconnect(device: &mut Device) {
    device.client.network_changed();
    let is_immediate =
        |update: &Update| matches!(update, Update::Event(Event::Offline { retry_in, .. }) if retry_in.is_zero());
    device.wait_for_update(is_immediate).await;
    wait_for_event(device, &Event::CaughtUp).await;
}

async fn wait_for_event(device: &mut Device, wanted: &Event) {
    device.wait_for_update(|update| matches!(update, Update::Event(event) if event == wanted)).await;
}

async fn wait_for_status(device: &mut Device, wanted: PresenceStatus) {
    let is_wanted = |update: &Update| matches!(update, Update::Event(Event::Presence(one)) if one.standing == wanted);
    device.wait_for_update(is_wanted).await;
}
