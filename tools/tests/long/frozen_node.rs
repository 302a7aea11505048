//! Tests what a node does with the requests that reached it while it was frozen.

use std::time::Duration;

use gateway::client::{Connection, Greeting, Outgoing};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, waitid};
use tokio::time::{sleep, timeout};

use crate::support::process::send_signal;
use crate::support::test_node::{TestNode, client_options};

#[tokio::test]
async fn a_resumed_node_stores_only_the_sends_of_clients_that_still_wait() {
    let node = TestNode::new();
    let connect = async || {
        let greeting = Greeting { token: node.mint("alice").trim().into(), ..Greeting::default() };
        let (connection, _) = Connection::connect(&node.listen, client_options()).await.unwrap();
        let clock = connection.hello(greeting).await.unwrap().clock;
        (connection, clock)
    };
    let ((leaving, _), (waiting, clock)) = (connect().await, connect().await);
    let conversation = waiting.create_group("notes", &[], clock.id()).await.unwrap().conversation;
    let send = async |connection: &Connection| {
        let (client_msg_id, kind) = (clock.id(), logstore::RecordKind::TEXT);
        let message = Outgoing { conversation, client_msg_id, kind, content: "hi".into(), extras: Default::default() };
        connection.send(0, &[message]).await.unwrap().remove(0).unwrap().seq_id.0
    };
    let before = send(&waiting).await;

    let pid = node.pid().unwrap();
    send_signal(pid, Signal::STOP);
    waitid(WaitId::Pid(Pid::from_raw(pid as i32).unwrap()), WaitIdOptions::STOPPED | WaitIdOptions::NOWAIT).unwrap();
    assert!(timeout(Duration::from_secs(1), send(&leaving)).await.is_err());
    leaving.close();
    tokio::join!(send(&waiting), async {
        sleep(Duration::from_secs(3)).await;
        send_signal(pid, Signal::CONT);
    });
    assert_eq!(send(&waiting).await, before + 2);
}
