//! Tests that a node without a quorum reports conversations as unavailable, and never refuses a request permanently
//! based on stale state.

mod cluster;
mod cut_off;
mod own_writes;
mod plaintext;

use std::collections::BTreeMap;

use futures::future::join_all;
use gateway::client::{Connection, Error, Greeting, MessageClock, Push, Pushes};
use gateway::wire::json::Body;
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use logstore::id::SeqId;
use serde_json::{Value, json};
use skein_test_support::{wait_for, within_timeout};

use crate::support::test_node::client_options;
use cluster::{Cluster, Process};

/// A client connection whose requests and replies are JSON values.
struct Client(Connection);

/// A JSON reply. `Err` holds the protocol error that refused either the request or its first item.
type Reply = Result<Value, Value>;

impl Client {
    async fn connect(server: &Process) -> (Client, Pushes) {
        let (connection, pushes) = Connection::connect(&server.clients, client_options()).await.unwrap();
        (Client(connection), pushes)
    }

    async fn signed_in(server: &Process, token: &str) -> Client {
        let (client, _) = Client::connect(server).await;
        client.0.hello(Greeting { token: token.to_owned(), ..Greeting::default() }).await.unwrap();
        client
    }

    async fn call(&self, operation: Operation, body: &Value) -> Reply {
        let body = Body::request(operation, body, &|| MessageClock::default().id().0).unwrap();
        match self.0.call_any(operation, &body).await {
            Ok(answer) => {
                let answer = serde_json::to_value(&answer).unwrap();
                answer["refusals"].get(0).map(|refusal| refusal["error"].clone()).map_or(Ok(answer), Err)
            }
            Err(Error::Refused(refusal)) => Err(gateway::wire::json::refusal(&(&refusal).into())["error"].clone()),
            Err(error) => panic!("{}: {error}", operation.name()),
        }
    }

    /// Sends a request, and retries temporary errors as a client does, until it succeeds or is refused permanently.
    async fn call_with_retries(&self, operation: Operation, body: &Value) -> Reply {
        wait_for("a final response", async || match self.call(operation, body).await {
            Err(error) if error["retry_after_ms"] != 0 => Err(error),
            answer => Ok(answer),
        })
        .await
    }

    async fn call_until_ok(&self, operation: Operation, body: Value) -> Value {
        self.call_with_retries(operation, &body).await.unwrap()
    }

    /// Returns the new account's access token.
    async fn register(&self, name: &str) -> String {
        let body = json!({"name": name, "password": "long enough", "request_id": new_id()});
        self.call_until_ok(Operation::Register, body).await["access_token"].as_str().unwrap().to_owned()
    }

    async fn create_group(&self) -> Value {
        self.call_until_ok(Operation::CreateGroup, json!({"name": "group", "request_id": new_id()})).await["conversation"]
            .clone()
    }
}

fn new_id() -> String {
    uuid::Uuid::now_v7().to_string()
}

fn message(conversation: &Value) -> Value {
    json!({"messages": [{"conversation": conversation, "content": "hello"}]})
}

fn cursor(conversation: &Value, seq: u64) -> Value {
    json!({"moves": [{"conversation": conversation, "seq_id": seq}]})
}

/// Makes all requests through all clients at once, and expects `unavailable` for each.
async fn assert_unavailable(clients: &[Client], requests: &[(Operation, Value)]) {
    let calls = clients.iter().flat_map(|client| {
        requests
            .iter()
            .map(move |(operation, body)| async move { (operation.name(), client.call(*operation, body).await) })
    });
    let is_unavailable = |error: &Value| {
        let says_so = error["message"].as_str().unwrap().contains("unavailable");
        says_so && error["code"] == 407 && error["retry_after_ms"].as_u64() > Some(0)
    };
    let mut others = join_all(calls).await;
    others.retain(|(_, answer)| !answer.as_ref().is_err_and(is_unavailable));
    assert!(others.is_empty(), "{others:#?}");
}

/// Connects and subscribes to live delivery, resuming from `cursor` if one is given.
async fn attach(server: &Process, token: &str, cursor: Option<proto::Cursor>) -> (Client, Pushes, proto::Cursor) {
    let (client, pushes) = Client::connect(server).await;
    let greeting = Greeting { token: token.to_owned(), cursor, attach: true, bodies: true, ..Greeting::default() };
    let history = client.0.hello(greeting).await.unwrap().history;
    (client, pushes, proto::Cursor { history, steps: Vec::new() })
}

/// Reads pushed frames until every shard is caught up. Returns the delivered seq_ids and the session cursor update of
/// each shard.
async fn catch_up(pushes: &mut Pushes) -> (Vec<SeqId>, Vec<proto::CursorStep>) {
    let (mut seqs, mut steps) = (Vec::new(), BTreeMap::new());
    loop {
        match within_timeout("a push", pushes.next()).await.unwrap() {
            Push::Deliver { records, .. } => seqs.extend(records.iter().map(|record| record.seq_id)),
            Push::CaughtUp { step, all } => {
                steps.insert(step.slot, proto::CursorStep { slot: step.slot, value: step.value });
                if all {
                    return (seqs, steps.into_values().collect());
                }
            }
            _ => {}
        }
    }
}

/// Catches up at one server, and returns there whenever it is sent away. Returns the seq_ids of all attempts.
async fn catch_up_despite_drains(server: String, token: String, cursor: proto::Cursor) -> Vec<SeqId> {
    let mut seqs = Vec::new();
    loop {
        let (connection, mut pushes) = Connection::connect(&server, client_options()).await.unwrap();
        let (token, cursor) = (token.clone(), Some(cursor.clone()));
        connection.hello(Greeting { token, cursor, attach: true, bodies: true, ..Greeting::default() }).await.unwrap();
        loop {
            match within_timeout("a push", pushes.next()).await.unwrap() {
                Push::Deliver { records, .. } => seqs.extend(records.iter().map(|record| record.seq_id)),
                Push::CaughtUp { all: true, .. } => return seqs,
                Push::Drain { .. } => break,
                _ => {}
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_replica_never_permanently_refuses_what_the_cluster_would_accept() {
    let cluster = Cluster::start().await;
    let (current, lagging) = (&cluster.nodes[0], &cluster.nodes[2]);
    let token = Client::connect(current).await.0.register("ann").await;
    let ann = Client::signed_in(current, &token).await;
    let old = ann.create_group().await;
    let clients = [Client::signed_in(lagging, &token).await, Client::signed_in(&cluster.gateway, &token).await];
    clients[0].call_until_ok(Operation::History, json!({"conversation": old})).await;

    cluster.cut_off(true);
    // The `Probe` request returns once every shard has a leader among the two connected nodes.
    ann.call_until_ok(Operation::Probe, json!({})).await;
    assert_eq!(ann.call_until_ok(Operation::Send, message(&old)).await["seq_ids"], json!([2]));
    let new = ann.create_group().await;
    ann.register("ben").await;
    let (_device, mut pushes, mut known) = attach(current, &token, None).await;
    known.steps = catch_up(&mut pushes).await.1;

    let resumed = tokio::spawn(catch_up_despite_drains(lagging.clients.clone(), token.clone(), known));
    let upload = json!({"conversation": new, "type": "image/png", "size": 1, "sha256": format!("{}=", "A".repeat(43))});
    let requests = [
        // The replica's own state shows that this receipt is valid, but the node cannot store it.
        (Operation::Read, cursor(&old, 1)),
        (Operation::Read, cursor(&old, 2)),
        (Operation::Delivered, cursor(&new, 1)),
        (Operation::Typing, json!({"conversation": new})),
        (Operation::ListConfirmed, json!({"conversation": new})),
        (Operation::CreateMedia, upload),
        (Operation::Recall, json!({"conversation": old, "seq_id": 2, "request_id": new_id()})),
        (Operation::OpenDirect, json!({"name": "ben"})),
        (Operation::FindUsers, json!({"names": ["ben"]})),
    ];
    assert_unavailable(&clients, &requests).await;

    // These requests arrive while the replica still lags, and wait for it to catch up.
    let answers = join_all(requests.iter().map(|(operation, body)| clients[0].call_with_retries(*operation, body)));
    let reconnect = async {
        clients[0].0.ping().await.unwrap();
        cluster.cut_off(false);
    };
    let (answers, ()) = tokio::join!(biased; answers, reconnect);
    assert!(answers.iter().all(Result::is_ok), "{answers:#?}");
    let seqs = resumed.await.unwrap();
    assert!(!seqs.contains(&SeqId(2)), "a cursor that was only ahead of this replica was dropped: {seqs:?}");

    let ahead = clients[1].call_with_retries(Operation::Read, &cursor(&old, 99)).await.unwrap_err();
    let nobody = clients[1].call_with_retries(Operation::OpenDirect, &json!({"name": "nobody"})).await.unwrap_err();
    assert_eq!([&ahead["name"], &nobody["name"]], ["cursor_ahead", "no_such_user"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_quorum_the_conversation_is_unavailable_on_every_path() {
    let mut cluster = Cluster::start().await;
    let token = Client::connect(&cluster.nodes[2]).await.0.register("ann").await;
    let server = cluster.nodes[2].clients.clone();
    let login = ["login", "ann", "--password-stdin", "--server", &server];
    tokio::task::block_in_place(|| cluster.servers.env.run_with_input(&login, b"long enough\n").done());
    let clients =
        [Client::signed_in(&cluster.nodes[2], &token).await, Client::signed_in(&cluster.gateway, &token).await];
    let group = clients[0].create_group().await;
    // The remaining node leads some shards and is a follower on others. A send must get an answer on both kinds of
    // shard.
    let mut sends = Vec::new();
    for _ in 0..20 {
        sends.push((Operation::Send, message(&clients[0].create_group().await)));
    }
    (1..=2).for_each(|node| cluster.servers.kill(node));

    let history = json!({"conversation": group});
    let requests = [
        (Operation::Send, message(&group)),
        (Operation::History, history.clone()),
        (Operation::CreateGroup, json!({"name": "another"})),
        (Operation::Login, json!({"name": "ann", "password": "long enough"})),
    ];
    let requests = [&requests[..], &sends].concat();
    let history = history.to_string();
    let http = join_all(
        [&cluster.nodes[2], &cluster.gateway].map(|at| at.request("POST /v1/message.history", &token, &history)),
    );
    let commands = [
        vec!["call", "message.history", &history],
        vec!["send", "--group", group.as_str().unwrap(), "--retry-for=1ms", "hi"],
    ];
    let commands = join_all(commands.map(|words| {
        let command = cluster.servers.env.skein(&[&words[..], &["--server", &server]].concat());
        tokio::task::spawn_blocking(move || crate::support::test_node::run_to_exit(command, b""))
    }));
    let ((), http, commands) = tokio::join!(assert_unavailable(&clients, &requests), http, commands);
    for response in http.into_iter().map(Result::unwrap) {
        assert!(response.starts_with("HTTP/1.1 503") && response.contains("retry-after: 1"), "{response}");
        assert!(response.contains(r#""name":"unavailable""#), "{response}");
    }
    for command in commands {
        let stderr_text = command.unwrap().ended_with(3).stderr_text();
        assert!(stderr_text.contains("is unavailable") && stderr_text.contains("try again in"), "{stderr_text}");
    }
}
