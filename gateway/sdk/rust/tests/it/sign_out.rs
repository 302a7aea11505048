//! A session that has ended leaves nothing in its store.

use skein_client::store::{NewFile, Store, StoreError};
use skein_client::{Code, Progress, SignOut};

use crate::harness::{Device, Server, post};

#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_was_ended_empties_its_store_but_a_refused_token_does_not() {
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
    assert_empty(&bob.store);
    server.wait_until_files_hold("bob", &[], &["marzipan", "dumpling", "anchovy"]).await;
    assert!(matches!(bob.client.send_text(chat, "too late").await, Err(StoreError::SignedOut)));

    // The file now serves a new sign-in. Signing out ends that session, and stops the file's other client too.
    let (token, mut other) = (server.login("bob").await.access_token, server.start_device("bob").await);
    let leaving = Device::start(&server.address, token.clone(), &path);
    leaving.client.wait_until_online().await.unwrap();
    assert!(!bob.client.sign_out().await.unwrap());
    assert_eq!(other.texts(chat), ["marzipan"], "a client of the earlier session cannot empty the store again");
    assert!(leaving.client.sign_out().await.unwrap());
    post(&alice, chat, &["cardamom"]).await;
    assert!(matches!(other.wait_for_failure().await, StoreError::SignedOut));
    assert_empty(&other.store);
    assert_eq!(code_of(Device::start(&server.address, token, &path).wait_for_failure().await), Some(Code::SessionOver));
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
