//! Calls between devices, and their messages in the store.

use std::sync::Arc;

use skein_client::{
    CallEvent, CallId, CallState, CallStatus, Calls, Code, Event, HistoryQuery, SeqId, Session, SessionOptions,
};
use skein_test_support::within_timeout;

use crate::encryption::encrypted_chat;
use crate::harness::{Server, new_id};

#[tokio::test(flavor = "multi_thread")]
async fn three_devices_ring_one_wins_and_signals_keep_their_order_across_a_reconnect() {
    let server = Server::start().await;
    let (requests, chat) = server.open_chat().await;
    let mut alice = server.start_device("alice").await;
    let (caller, token) = (alice.client.open_calls(), server.login("bob").await.access_token);
    let mut phones = Vec::new();
    for name in ["phone", "tablet", "laptop"] {
        phones.push(open_calls(&server, &token, name).await);
    }

    let started = caller.start(chat, true).await.unwrap();
    assert_eq!((started.is_here, started.is_outgoing, started.should_ring), (true, true, false));
    let id = started.id;
    caller.signal(id, "offer").unwrap();
    for phone in &phones {
        let ring = wait_for_state(phone, CallState::Ringing).await;
        assert_eq!((ring.id, ring.should_ring, ring.video), (id, true, true));
    }
    let answers = futures::future::join_all(phones[..2].iter().map(|phone| phone.answer(id))).await;
    let winner = answers.iter().position(Result::is_ok).unwrap();
    assert_eq!(answers[1 - winner].as_ref().unwrap_err().code(), Some(Code::NotAllowed));
    for (index, phone) in phones.iter().enumerate() {
        let status = wait_for_state(phone, CallState::Answered).await;
        assert_eq!((status.is_here, status.should_ring), (index == winner, false));
    }

    let callee = &phones[winner];
    assert_eq!(take_signals(callee, id, 1).await, ["offer"]);
    let sent = Vec::from_iter((0..8).map(|number| format!("candidate {number}")));
    for (index, data) in sent.iter().enumerate() {
        if index == 4 {
            alice.client.connection().unwrap().close();
        }
        [&caller, callee].into_iter().for_each(|device| device.signal(id, data).unwrap());
    }
    assert_eq!(take_signals(callee, id, sent.len()).await, sent);
    assert_eq!(take_signals(&caller, id, sent.len()).await, sent);

    let ended = callee.end(id).await.unwrap();
    assert_eq!(wait_for_state(&caller, CallState::Ended).await.length, ended.length);
    assert_eq!(caller.signal(id, "late").unwrap_err().code(), Some(Code::NotAllowed));
    alice.wait_until(|store| store.call(chat, id.1).unwrap().is_some_and(|call| !call.state.is_open())).await;
    let stored = alice.store.call(chat, id.1).unwrap().unwrap();
    assert_eq!((stored.state, stored.video, stored.length), (CallState::Ended, true, ended.length));
    let query = HistoryQuery { conversation: chat, from: id.1, to: id.1, limit: 1, newest_first: false };
    let page = requests.history_with_threads(query).await.unwrap();
    assert_eq!(page.roots.call_of(&page.records[0]), Some(stored));

    alice.stop().await;
    assert!(within_timeout("the calls to end", caller.next()).await.is_err());
    drop(phones);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_woken_device_declines_crossing_calls_become_one_and_an_older_store_learns_its_calls() {
    let server = Server::start().await;
    let (requests, chat) = server.open_chat().await;
    let alice = open_calls(&server, &server.login("alice").await.access_token, "phone").await;
    let first = alice.start(chat, false).await.unwrap().id;

    let mut bob = server.start_device("bob").await;
    let woken = bob.client.open_calls();
    assert!(woken.get(first).await.unwrap().unwrap().should_ring);
    assert_eq!(woken.end(first).await.unwrap().state, CallState::Declined);
    assert_eq!(woken.get((chat, SeqId(0))).await.unwrap(), None);

    let (ours, theirs) = tokio::try_join!(alice.start(chat, false), woken.start(chat, false)).unwrap();
    assert_eq!((ours.id, ours.is_here, theirs.is_here, ours.is_outgoing), (theirs.id, true, true, !theirs.is_outgoing));
    assert_eq!(ours.state.max(theirs.state), CallState::Answered);
    alice.end(ours.id).await.unwrap();
    bob.wait_until(|store| store.call(chat, ours.id.1).unwrap().is_some_and(|it| it.state == CallState::Ended)).await;
    bob.stop().await;

    // Version 7 has no column for the call.
    let database = rusqlite::Connection::open(server.store_path("bob")).unwrap();
    database.execute_batch(crate::harness::UNDO_VERSION_9).unwrap();
    database.execute_batch("ALTER TABLE messages DROP COLUMN call; PRAGMA user_version = 7").unwrap();
    let mut bob = server.start_device("bob").await;
    bob.wait_until(|store| store.call(chat, first.1).unwrap().is_some_and(|it| it.state == CallState::Declined)).await;
    requests.recall(chat, first.1, new_id()).await.unwrap();
    bob.wait_until(|store| store.call(chat, first.1).unwrap().is_none()).await;
    bob.stop().await;
    drop(alice);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn encrypted_signals_cross_each_other_and_the_longest_fits_in_its_envelope() {
    let server = Server::start().await;
    let ((alice, _), (bob, _), chat) = encrypted_chat(&server).await;
    let (caller, callee) = (alice.client.open_calls(), bob.client.open_calls());
    let id = caller.start(chat, false).await.unwrap().id;
    wait_for_state(&callee, CallState::Ringing).await;
    callee.answer(id).await.unwrap();

    let candidates = Vec::from_iter((0..16).map(|number| format!("candidate {number}")));
    for data in &candidates {
        [&caller, &callee].into_iter().for_each(|device| device.signal(id, data).unwrap());
    }
    for device in [&caller, &callee] {
        assert_eq!(take_signals(device, id, candidates.len()).await, candidates);
    }

    let longest = "x".repeat(skein_model::FIXED_LIMITS.call_signal_bytes);
    caller.signal(id, &longest).unwrap();
    assert_eq!(caller.signal(id, &(longest.clone() + "x")).unwrap_err().code(), Some(Code::TooLong));
    assert_eq!(take_signals(&callee, id, 1).await, [longest]);
    drop((alice, bob));
    server.stop().await;
}

/// Opens the calls of a session that has caught up, and whose other events are dropped.
async fn open_calls(server: &Server, token: &str, device: &str) -> Calls {
    let options = SessionOptions { device: device.into(), ..SessionOptions::default() };
    let mut session = Session::start(&server.address, options, Arc::new(token.to_owned())).await.unwrap();
    let calls = session.sender().open_calls();
    while within_timeout("the catch-up", session.next()).await.unwrap() != Event::CaughtUp {}
    calls
}

async fn wait_for_state(calls: &Calls, state: CallState) -> CallStatus {
    loop {
        match within_timeout(&format!("the state {state:?}"), calls.next()).await.unwrap() {
            CallEvent::Changed(status) if status.state == state => return status,
            event => assert!(matches!(event, CallEvent::Changed(status) if status.state < state), "{event:?}"),
        }
    }
}

async fn take_signals(calls: &Calls, id: CallId, count: usize) -> Vec<String> {
    let mut signals = Vec::new();
    while signals.len() < count {
        if let CallEvent::Signal { call, data } = within_timeout("a signal", calls.next()).await.unwrap() {
            assert_eq!(call, id);
            signals.push(data);
        }
    }
    signals
}
