//! `device.list` says where each device connects from and when it signed in, wherever it is connected.

use futures::future::join_all;
use gateway::node::Node;
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use sequencer::{Clock, SystemClock};
use skein_test_support::wait_for;

use crate::raw::websocket::WebSocketClient;
use crate::raw::{Raw, hello, register, start_with};
use crate::sources::start_cluster;
use crate::standalone_gateway::{any, gateway_with};

async fn only_device(asker: &mut Raw) -> proto::Device {
    wait_for("the device to be listed", async || {
        let list = asker.call::<proto::DeviceList>(Operation::ListDevices, &proto::ListDevices::default()).await;
        list.ok()?.devices.pop()
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_device_behind_a_proxy_and_a_gateway_has_its_own_address_and_keeps_its_sign_in_time_after_a_refresh() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.core.listen = Some(any())).await;
    let gateway = gateway_with(vec![node.gateways_addr().unwrap()], |config| {
        config.abuse.forwarded_for_from = vec!["127.0.0.1".parse().unwrap()];
    })
    .await;
    let seconds = || SystemClock.now().0 / 1000;
    let (before, first, after) = (seconds(), register(&node, "ada").await, seconds());
    wait_for("the next second", async || seconds() > after).await;
    let mut asker = Raw::signed_in(&node, &first.access_token).await;
    let refresh = proto::Refresh { refresh_token: first.refresh_token };
    let second: proto::Tokens = asker.call(Operation::Refresh, &refresh).await.unwrap();

    let forwarded = "X-Forwarded-For: 2001:db8::7\r\n";
    let mut browser = WebSocketClient::connect(gateway.http_addr(), forwarded).await.into_raw();
    browser.hello(proto::Hello { attach: true, ..hello(&second.access_token) }).await;
    let device = only_device(&mut asker).await;
    assert_eq!(device.address, "2001:db8::7");
    assert!((before..=after).contains(&(device.signed_in_ms / 1000)), "{device:?}");
    drop((asker, browser));
    gateway.drain().await;
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_lists_the_address_and_sign_in_time_of_a_device() {
    let dir = tempfile::tempdir().unwrap();
    let (nodes, _ports) = start_cluster(dir.path(), 3, Some(1)).await;
    let token = register(&nodes[0], "ada").await.access_token;
    let (phone, _) = Raw::attached(&nodes[1], &token, None).await;
    for node in &nodes {
        let device = only_device(&mut Raw::signed_in(node, &token).await).await;
        assert!(device.address == "127.0.0.1" && (1..=device.since_ms).contains(&device.signed_in_ms), "{device:?}");
    }
    drop(phone);
    join_all(nodes.into_iter().map(Node::drain)).await;
}
