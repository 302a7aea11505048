//! A node that is cut off from its peers silences nobody.

use super::*;

/// Connects a device, and waits until it has caught up.
async fn device(server: &Process, token: &str) -> (Client, Pushes) {
    let (client, mut pushes, _) = attach(server, token, None).await;
    catch_up(&mut pushes).await;
    (client, pushes)
}

async fn wait_until_sent_away(pushes: &mut Pushes) {
    while !matches!(within_timeout("a drain", pushes.next()).await.unwrap(), Push::Drain { .. }) {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn its_devices_are_sent_away_and_its_gateway_moves_to_another_node() {
    let mut cluster = Cluster::start_with(true).await;
    cluster.make_gateway_follow_node_3().await;
    let (healthy, sick) = (&cluster.nodes[0], &cluster.nodes[2]);
    let token = Client::connect(healthy).await.0.register("ann").await;
    let ann = Client::signed_in(healthy, &token).await;
    let group = ann.create_group().await;
    let ((_phone, mut at_node), (laptop, mut at_gateway)) =
        (device(sick, &token).await, device(&cluster.gateway, &token).await);

    cluster.cut_off(true);
    ann.call_until_ok(Operation::Probe, json!({})).await;
    ann.call_until_ok(Operation::Send, message(&group)).await;
    wait_until_sent_away(&mut at_node).await;
    let has_message =
        |push| matches!(push, Push::Deliver { records, .. } if records.iter().any(|one| one.seq_id == SeqId(2)));
    while !has_message(within_timeout("the message", at_gateway.next()).await.unwrap()) {}
    laptop.call_until_ok(Operation::Login, json!({"name": "ann", "password": "long enough"})).await;
    let readiness = async || join_all([healthy, sick, &cluster.gateway].map(Process::is_ready)).await;
    wait_for("only the sick node to be unready", async || readiness().await == [true, false, true]).await;
    let names_it =
        async || ann.call_until_ok(Operation::Probe, json!({})).await.to_string().contains("node 3 does not answer");
    wait_for("a health check to name the lost node", names_it).await;

    cluster.cut_off(false);
    wait_for("all to be ready", async || readiness().await == [true; 3]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_that_reaches_no_other_node_is_unready_and_sends_its_devices_away() {
    let cluster = Cluster::start().await;
    let token = Client::connect(&cluster.gateway).await.0.register("ann").await;
    let (_phone, mut pushes) = device(&cluster.gateway, &token).await;
    cluster.cut_off(true);
    wait_until_sent_away(&mut pushes).await;
    let report = cluster.gateway.request("GET /readyz", "", "").await.unwrap();
    assert!(report.starts_with("HTTP/1.1 503") && report.contains("node 3 is waiting for a majority"), "{report}");
    cluster.cut_off(false);
    wait_for("the gateway to be ready", async || cluster.gateway.is_ready().await).await;
}
