//! A session that has ended leaves only what the user wrote in its store, and the next user gets nothing.

use std::sync::Arc;

use skein_client::store::{Client, NewFile, PresentUser, Store, StoreError};
use skein_client::{
    Code, Options, Progress, RefreshingTokens, SeqId, SessionOptions, SignOut, TimeMs, Tokens, UserId, end_session,
};
use skein_test_support::reserve_port;

use crate::harness::{Device, Server, post};

#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_was_ended_keeps_only_its_queue_but_a_refused_token_keeps_all() {
    let server = Server::start().await;
    let (alice, chat) = server.open_chat().await;
    let (token, path) = (server.login("bob").await.access_token, server.store_path("bob"));
    let first = post(&alice, chat, &["marzipan"]).await;
    let mut bob = Device::start(&server.address, token.clone(), &path);
    bob.wait_for_record(chat, first).await;
    bob.stop().await;

    let mut bob = Device::start(&server.address, "expired".into(), &path);
    assert_eq!(code_of(bob.wait_for_failure().await), Some(Code::Unauthenticated));
    let file = NewFile::new(server.write_file("notes.txt", b"dumpling"), "text/plain");
    bob.client.send_file(chat, file, "anchovy").await.unwrap();
    server.wait_until_files_hold("bob", &["marzipan", "dumpling", "anchovy"], &[]).await;

    server.connect("bob").await.sign_out(SignOut::Others).await.unwrap();
    let mut bob = Device::start(&server.address, token, &path);
    assert_eq!(code_of(bob.wait_for_failure().await), Some(Code::SessionOver));
    server.wait_until_files_hold("bob", &["dumpling", "anchovy"], &["marzipan"]).await;
    assert_eq!((bob.store.progress().unwrap(), bob.store.queued(None).unwrap().len()), (Progress::default(), 1));
    assert!(matches!(bob.client.send_text(chat, "too late").await, Err(StoreError::SignedOut)));
    assert!(bob.client.sign_out().await.unwrap());
    assert_empty(&bob.store);
    server.wait_until_files_hold("bob", &[], &["marzipan", "dumpling", "anchovy"]).await;

    // The file now serves a new sign-in. Signing out ends that session, and stops the file's other client too.
    let (token, mut other) = (server.login("bob").await.access_token, server.start_device("bob").await);
    let leaving = Device::start(&server.address, token.clone(), &path);
    leaving.client.wait_until_online().await.unwrap();
    assert!(bob.client.sign_out().await.unwrap());
    assert_eq!(other.texts(chat), ["marzipan"], "a client of the earlier session cannot empty the store again");
    assert!(leaving.client.sign_out().await.unwrap());
    post(&alice, chat, &["cardamom"]).await;
    assert!(matches!(other.wait_for_failure().await, StoreError::SignedOut));
    assert_empty(&other.store);
    assert_eq!(code_of(Device::start(&server.address, token, &path).wait_for_failure().await), Some(Code::SessionOver));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_without_a_connection_ends_its_session_or_says_that_it_could_not() {
    let server = Server::start().await;
    let (token, path) = (server.login("bob").await.access_token, server.store_path("bob"));
    let stopped = Device::start(&server.address, token.clone(), &path);
    let client = stopped.client.clone();
    client.wait_until_online().await.unwrap();
    stopped.stop().await;
    assert!(client.sign_out().await.unwrap());
    assert_eq!(code_of(Device::start(&server.address, token, &path).wait_for_failure().await), Some(Code::SessionOver));

    let (tokens, options) = (server.login("bob").await, SessionOptions::default());
    let offline = Device::start(&reserve_port().to_string(), tokens.access_token.clone(), &path);
    assert!(!offline.client.sign_out().await.unwrap());
    assert!(end_session(&server.address, &options, &tokens.access_token, Some(UserId(7))).await.is_err());
    let connection = server.connect("bob").await;
    let open = connection.sessions().await.unwrap().len();
    let expired =
        RefreshingTokens::new(&server.address, Options::default(), Tokens { access_expires: TimeMs(0), ..tokens });
    for _ in 0..2 {
        end_session(&server.address, &options, &expired, None).await.unwrap();
        assert_eq!(connection.sessions().await.unwrap().len(), open - 1);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_users_sign_in_deletes_the_queue_of_a_session_that_was_ended() {
    let server = Server::start().await;
    let (alice, chat) = server.open_chat().await;
    let (token, path) = (server.login("bob").await.access_token, server.store_path("bob"));
    server.start_device("bob").await.stop().await;
    server.start_offline_device("bob").await.client.send_text(chat, "anchovy").await.unwrap();
    server.connect("bob").await.sign_out(SignOut::Others).await.unwrap();
    let mut bob = Device::start(&server.address, token, &path);
    assert_eq!(code_of(bob.wait_for_failure().await), Some(Code::SessionOver));
    server.wait_until_files_hold("bob", &["anchovy"], &[]).await;

    let next = Device::start(&server.address, server.login("alice").await.access_token, &path);
    next.client.wait_until_online().await.unwrap();
    server.wait_until_files_hold("bob", &[], &["anchovy"]).await;
    assert_eq!(post(&alice, chat, &["the first message"]).await, SeqId(1));
    assert!(bob.client.sign_out().await.unwrap());
    assert_eq!(next.store.user().unwrap().unwrap().name, "alice", "the earlier client leaves her store alone");
    next.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_is_claimed_offline_by_name_or_id_and_refuses_other_tokens() {
    let server = Server::start().await;
    let (_alice, chat) = server.open_chat().await;
    let (tokens, path) = (server.login("bob").await, server.store_path("bob"));
    let store = Store::open(&path).unwrap();
    store.claim(&PresentUser::with_name("BOB")).unwrap();
    server.start_offline_device("bob").await.client.send_text(chat, "mine").await.unwrap();
    let mut wrong = Device::start(&server.address, server.login("alice").await.access_token, &path);
    assert!(matches!(wrong.wait_for_failure().await, StoreError::OtherUser { .. }));

    let mut bob = server.start_device("bob").await;
    bob.wait_for_record(chat, SeqId(1)).await;
    assert_eq!(skein_client::User::of_token(&tokens.access_token).as_ref(), Some(&tokens.user));
    for same in [PresentUser::with_id(tokens.user.id), PresentUser::with_name("Bob"), tokens.user.into()] {
        store.claim(&same).unwrap();
        assert_eq!(bob.texts(chat), ["mine"]);
    }
    bob.stop().await;
    store.claim(&PresentUser::with_id(UserId(7))).unwrap();
    assert_eq!((store.conversation(chat).unwrap(), store.user().unwrap().unwrap().id), (None, UserId(7)));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_accounts_queue_can_be_read_until_the_store_is_closed() {
    let server = Server::start().await;
    let (_alice, chat) = server.open_chat().await;
    let expired = Tokens { access_expires: TimeMs(0), ..server.login("bob").await };
    server.start_device("bob").await.stop().await;
    let bob = server.start_offline_device("bob").await;
    bob.client.send_text(chat, "anchovy").await.unwrap();
    bob.stop().await;
    server.connect("bob").await.delete_account("bob-demo", false).await.unwrap();

    let tokens = Arc::new(RefreshingTokens::new(&server.address, Options::default(), expired));
    let store = Store::open(server.store_path("bob")).unwrap();
    let (client, updates) = Client::start(&server.address, SessionOptions::default(), tokens, store.clone());
    let mut bob = Device { client, updates, store };
    assert_eq!(code_of(bob.wait_for_failure().await), Some(Code::SessionOver));
    assert!(bob.store.is_account_deleted());
    assert_eq!(bob.store.queued(None).unwrap()[0].message.content, "anchovy");
    drop(bob);
    server.wait_until_files_hold("bob", &[], &["anchovy"]).await;
    server.stop().await;
}

fn code_of(error: StoreError) -> Option<Code> {
    if let StoreError::Client(error) = error { error.code() } else { None }
}

fn assert_empty(store: &Store) {
    assert_eq!((store.user().unwrap(), store.progress().unwrap()), (None, Progress::default()));
    assert!(store.conversations(10).unwrap().is_empty() && store.contacts().unwrap().is_empty());
    assert!(store.queued(None).unwrap().is_empty() && store.search("marzipan", None, 1).unwrap().is_empty());
}
