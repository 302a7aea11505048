//! Tests that a user can read their own acknowledged writes on any node, and through a gateway.

use gateway::wire::operation::Operation;
use serde_json::{Value, json};
use skein_test_support::wait_for;

use super::cluster::Cluster;
use super::{Client, assert_unavailable, cursor, message};

/// Returns the group's row in the user's conversation list. Requests the list again only if the reply marks some shards
/// as possibly stale.
async fn conversation_list_row(client: &Client, group: &Value) -> Value {
    let list = wait_for("a list without stale shards", async || {
        Some(client.call_until_ok(Operation::ListConversations, json!({})).await)
            .filter(|list| list["missing_slots"] == json!([]))
    })
    .await;
    list["conversations"].as_array().unwrap().iter().find(|row| row["conversation"] == *group).unwrap().clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_receipt_shows_in_the_next_conversation_list_on_every_node() {
    let cluster = Cluster::start().await;
    let token = Client::connect(&cluster.nodes[0]).await.0.register("ann").await;
    let mut clients = Vec::new();
    for server in cluster.nodes.iter().chain([&cluster.gateway]) {
        clients.push(Client::signed_in(server, &token).await);
    }
    let group = clients[0].create_group().await;
    for writer in &clients {
        for reader in &clients {
            let seq = writer.call_until_ok(Operation::Send, message(&group)).await["seq_ids"][0].as_u64().unwrap();
            for (operation, field) in [(Operation::Delivered, "delivered_seq"), (Operation::Read, "read_seq")] {
                writer.call_until_ok(operation, cursor(&group, seq)).await;
                assert_eq!(conversation_list_row(reader, &group).await[field], seq);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_replica_does_not_answer_with_the_users_old_data() {
    let cluster = Cluster::start().await;
    let token = Client::connect(&cluster.nodes[0]).await.0.register("ann").await;
    let ann = Client::signed_in(&cluster.nodes[0], &token).await;
    let group = ann.create_group().await;
    let clients =
        [Client::signed_in(&cluster.nodes[2], &token).await, Client::signed_in(&cluster.gateway, &token).await];
    let reads = [
        (Operation::GetProfiles, json!({"names": ["ann"]})),
        (Operation::SetPolicy, json!({})),
        (Operation::ListSessions, json!({})),
        (Operation::ListDevices, json!({})),
        (Operation::ListConfirmed, json!({"conversation": group})),
    ];
    for (operation, body) in &reads {
        clients[0].call_until_ok(*operation, body.clone()).await;
    }

    cluster.cut_off(true);
    ann.call_until_ok(Operation::SetProfile, json!({"nickname": "Annie"})).await;
    assert_unavailable(&clients, &reads).await;
    let list = clients[1].call_until_ok(Operation::ListConversations, json!({})).await;
    assert_eq!(list["missing_slots"], json!([0, 1, 2, 3]));
    cluster.cut_off(false);
    let profiles = clients[1].call_until_ok(Operation::GetProfiles, json!({"names": ["ann"]})).await;
    assert_eq!(profiles["profiles"][0]["nickname"], "Annie");
}
