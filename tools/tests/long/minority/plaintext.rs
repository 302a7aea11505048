//! Tests that a replica that has yet to hear of a conversation's encryption does not treat it as plain.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::{join_all, select_all};
use gateway::wire::operation::Operation;
use serde_json::json;
use skein_client::SessionOptions;
use skein_client::store::{self, RecoveryKey, Store};

use super::cluster::Cluster;
use super::{Client, message, new_id};
use crate::webhooks::{Receiver, receiver_config_args};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_replica_passes_on_no_plaintext_and_admits_no_member_without_keys() {
    let dir = tempfile::tempdir().unwrap();
    let hook = Receiver::start(dir.path());
    let cluster = Cluster::start_with_args(false, receiver_config_args("before_send", (dir.path(), &hook), &[])).await;
    let (current, lagging) = (&cluster.nodes[0], &cluster.nodes[2]);
    let guest = Client::connect(current).await.0;
    let (token, _) = tokio::join!(guest.register("ann"), guest.register("ben"));
    let (tokens, keys) = (Arc::new(token.clone()), Store::in_memory().unwrap());
    let (device, _updates) = store::Client::start(&current.clients, SessionOptions::default(), tokens, keys);
    device.wait_until_online().await.unwrap();
    device.keys().enroll(&RecoveryKey::generate()).await.unwrap();
    let (ann, unaware) = (Client::signed_in(current, &token).await, Client::signed_in(lagging, &token).await);
    let ben =
        unaware.call_until_ok(Operation::GetProfiles, json!({"names": ["ben"]})).await["profiles"][0]["user"].clone();
    let groups = join_all((0..8).map(|_| ann.create_group())).await;
    join_all(groups.iter().map(|id| unaware.call_until_ok(Operation::History, json!({"conversation": id})))).await;

    // The first group to be encrypted has needed no election, so the replica still believes that it is current.
    cluster.cut_off(true);
    let encrypt = |id| ann.call_until_ok(Operation::EncryptConversation, json!({"conversation": id})).boxed_local();
    let group = &groups[select_all(groups.iter().map(encrypt)).await.1];
    let hash = format!("{}=", "A".repeat(43));
    let requests = [
        (Operation::Send, message(group)),
        (Operation::CreateMedia, json!({"conversation": group, "name": "anchovy.txt", "size": 1, "sha256": hash})),
        (Operation::AddMembers, json!({"conversation": group, "users": [ben], "request_id": new_id()})),
    ];
    let answers = join_all(requests.iter().map(|(operation, body)| unaware.call_with_retries(*operation, body)));
    let reconnect = async {
        unaware.0.ping().await.unwrap();
        cluster.cut_off(false);
    };
    let (answers, ()) = tokio::join!(biased; answers, reconnect);
    assert!(
        answers.iter().all(|answer| answer.as_ref().is_err_and(|error| error["name"] == "not_allowed")),
        "{answers:#?}"
    );
    assert_eq!(hook.told.try_recv().ok(), None);
}
