//! A real HAProxy, with the configurations in `tools/deploy/haproxy`, in front of two standalone gateways.
//!
//! The test is skipped if `HAPROXY` is not set and `haproxy` is not on the path. It uses a second loopback address,
//! which only Linux has without configuration.

#![cfg(target_os = "linux")]

use std::net::TcpStream;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fanout::Code;
use gateway::client::{Backlog, Connection, ConversationId, Event, Outgoing, Session, SessionOptions, SessionSender};
use skein_test_support::{has_programs, wait_for_blocking, within_timeout};
use tokio::net::TcpSocket;
use tokio::sync::watch;

use crate::support::http::get_json;
use crate::support::ports::free_addresses;
use crate::support::server::Server;
use crate::support::test_node::{TestNode, client_options};

/// The number of messages that must arrive before each fault, and after the last.
const MESSAGES_PER_PHASE: usize = 20;

/// The client port and the HTTP port of a gateway or a balancer.
type Ports = [String; 2];

/// What one device has received.
#[derive(Default)]
struct Received {
    texts: Vec<String>,
    connections: usize,
    was_asked_to_move: bool,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_message_is_lost_when_one_gateway_is_killed_and_the_other_is_drained() {
    let haproxy = std::env::var("HAPROXY").unwrap_or_else(|_| "haproxy".to_owned());
    if !has_programs(&[&haproxy]) {
        return;
    }
    let [core_port] = free_addresses();
    let core = TestNode::with(tempfile::tempdir().unwrap(), vec!["--set".into(), format!("core.listen={core_port}")]);
    let [a, b, c, d, e, f, g, h] = free_addresses();
    let (gateways, by_load, by_source) = ([[a, b], [c, d]], [e, f], [g, h]);
    let [first, second] = gateways.each_ref().map(|ports| start_gateway(&core, &core_port, ports));
    let _balancers = [("least-connections", &by_load), ("source-hash", &by_source)]
        .map(|(name, ports)| start_balancer(&haproxy, name, ports, &gateways));

    let mut devices = Vec::new();
    for (user, [tcp, _]) in [("alice", &by_load), ("bob", &by_load), ("bob", &by_source)] {
        let options = SessionOptions { device: tcp.clone(), backlog: Backlog::All, ..SessionOptions::default() };
        devices.push(Session::start(tcp, options, Arc::new(core.mint(user))).await.unwrap());
    }
    let sender = devices[0].sender();
    let conversation = sender.connection().await.unwrap().open_direct_named("bob").await.unwrap().conversation;
    let mut devices: Vec<_> = devices.into_iter().map(|session| receive(session, conversation)).collect();
    let stop = Arc::new(AtomicBool::new(false));
    let sending = tokio::spawn(send_until_stopped(sender, conversation, stop.clone()));

    wait_for_more_messages(&mut devices).await;
    assert!(gateways.iter().all(|[_, http]| get_json(http, "/status")["connections"] != 0), "both have clients");
    drop(first);
    wait_for_more_messages(&mut devices).await;
    assert!(devices.iter().any(|device| device.borrow().connections > 1), "the kill disconnected nobody");
    let _first = start_gateway(&core, &core_port, &gateways[0]);
    let connections: Vec<usize> = devices.iter().map(|device| device.borrow().connections).collect();
    second.terminate();
    for (device, before) in devices.iter_mut().zip(connections) {
        wait_for_device(device, |received| received.connections > before).await;
    }
    // The sender may see its connection close before it reads the request to move.
    assert!(devices.iter().any(|device| device.borrow().was_asked_to_move), "the gateway did not drain");
    wait_for_more_messages(&mut devices).await;

    stop.store(true, Ordering::Relaxed);
    let sent = within_timeout("the sender to stop", sending).await.unwrap();
    for device in &mut devices {
        wait_for_device(device, |received| received.texts.last() == sent.last()).await;
        assert_eq!(device.borrow().texts, sent, "each message arrives once, and in order");
    }
    for [tcp, _] in [&by_load, &by_source] {
        assert_gateway_sees_the_client_address(tcp).await;
    }
}

fn start_gateway(core: &TestNode, core_port: &str, [tcp, http]: &Ports) -> Server {
    let mut command = core.server_at(tcp, http, &["--dev", "--roles", "gateway", "--core", core_port]);
    command.args(["--set=abuse.proxy_protocol_from=127.0.0.1", "--set=abuse.address_login_failures=1/1h"]);
    Server::start(command)
}

fn start_balancer(haproxy: &str, name: &str, [tcp, http]: &Ports, gateways: &[Ports; 2]) -> Server {
    let mut command = Command::new(haproxy);
    command.args(["-db", "-f", &format!("{}/deploy/haproxy/{name}.cfg", env!("CARGO_MANIFEST_DIR"))]);
    command.env("BALANCER_TCP", tcp).env("BALANCER_HTTP", http).env("CONNECTIONS_MAX", "100");
    for (number, [tcp, http]) in (1..).zip(gateways) {
        command.env(format!("GATEWAY_{number}_TCP"), tcp).env(format!("GATEWAY_{number}_HTTP"), http);
    }
    let balancer = Server::spawn(command);
    wait_for_blocking("HAProxy to listen", || TcpStream::connect(http).is_ok());
    assert_eq!(get_json(http, "/readyz")["ready"], true);
    balancer
}

/// The balancer's own address is exempt from the limit on wrong passwords, so only a client's address can reach it.
async fn assert_gateway_sees_the_client_address(balancer: &str) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
    let stream = socket.connect(balancer.parse().unwrap()).await.unwrap();
    let (connection, _pushes) = Connection::over(stream, &client_options());
    connection.login("carol", "a wrong password").await.unwrap_err();
    assert_eq!(connection.login("carol", "a wrong password").await.unwrap_err().code(), Some(Code::RateLimited));
}

/// Sends numbered messages, several at a time, so that a fault always finds some in flight. Returns their texts.
async fn send_until_stopped(sender: SessionSender, conversation: ConversationId, stop: Arc<AtomicBool>) -> Vec<String> {
    let mut sent = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let mut tickets = Vec::new();
        for _ in 0..4 {
            let text = sent.len().to_string();
            tickets.push(sender.send(Outgoing::text(conversation, &text, sender.clock())).await.unwrap());
            sent.push(text);
        }
        for ticket in tickets {
            ticket.settled().await.unwrap().unwrap();
        }
    }
    sent
}

fn receive(mut session: Session, conversation: ConversationId) -> watch::Receiver<Received> {
    let (updates, received) = watch::channel(Received::default());
    tokio::spawn(async move {
        loop {
            let event = session.next().await.unwrap();
            updates.send_modify(|received| match event {
                Event::Record(record) if record.conversation == conversation => {
                    received.texts.extend(record.text().map(str::to_owned));
                }
                Event::Online { .. } => received.connections += 1,
                Event::Draining { .. } => received.was_asked_to_move = true,
                _ => {}
            });
        }
    });
    received
}

async fn wait_for_more_messages(devices: &mut [watch::Receiver<Received>]) {
    let newest = devices.iter().map(|device| device.borrow().texts.len()).max().unwrap();
    for device in devices {
        wait_for_device(device, |received| received.texts.len() >= newest + MESSAGES_PER_PHASE).await;
    }
}

async fn wait_for_device(device: &mut watch::Receiver<Received>, condition: impl FnMut(&Received) -> bool) {
    drop(within_timeout("an event at a device", device.wait_for(condition)).await.unwrap());
}
