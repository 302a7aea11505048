//! Requests that are under way during splits, on a node with every shard and on a node with none.

use std::collections::BTreeSet;
use std::sync::mpsc;
use std::thread::Scope;

use fanout::{Code, RequestError};
use gateway::config::Sources;
use gateway::node::Node;
use logstore::id::{ClientMsgId, ConversationId, TimeMs, UserId};
use sequencer::state::NameRow;
use sequencer::{Import, SplitError};
use serde_json::{Value, json};
use skein_test_support::{TIMEOUT, wait_for};

use super::api::{Api, User, message, new_id};
use crate::backend_api::{count_system_messages, wait_for_broadcasts};
use crate::support::cluster::TestCluster;

#[test]
fn requests_continue_at_the_children_and_none_is_left_half_done() {
    let (mut cluster, runtime) = (super::start(2), tokio::runtime::Runtime::new().unwrap());
    let node = runtime.block_on(join_in_process(&mut cluster));
    let local = Api::new(&cluster, 1);
    let remote = Api { http: node.http_addr().to_string(), ..local.clone() };
    let users: Vec<_> = (0..8).map(|number| local.create_user(format!("listener-{number}"))).collect();
    users.chunks(2).for_each(|pair| _ = pair[0].open(&pair[1]));
    let sequencer = node.sequencer().clone();
    let long_wait = runtime.spawn(async move {
        let first = (1..).map(ConversationId::group).find(|group| group.bucket().0 == 0).unwrap();
        sequencer
            .owner_of(first)
            .wait_for(TIMEOUT, |state| state.facts().get("test/done").map(|_| state.shard().0))
            .await
    });
    std::thread::scope(|scope| {
        let mut clients = vec![repeat(scope, |round| runtime.block_on(imports(&node, round)))];
        for api in [&local, &remote] {
            for scenario in [direct_chat, group_chat, account_deletion] {
                let client = clients.len();
                clients.push(repeat(scope, move |round| scenario(api, &format!("{client}-{round}"))));
            }
        }
        // Shard 0 stores the metadata, and so does its child, shard 2.
        for shard in ["0", "2", "1"] {
            remote.call("system.broadcast", json!({"text": shard, "request_id": new_id()}));
            super::split(&cluster, shard);
        }
    });
    assert_eq!(super::live_shards(&cluster), [3, 4, 5, 6, 7]);
    runtime.block_on(node.sequencer().tell("test/done", Some("yes"))).unwrap();
    assert_eq!(runtime.block_on(long_wait).unwrap(), Some(4), "a wait follows its bucket from shard 0");
    assert!(node.sequencer().local_replicas().is_empty());
    wait_for_broadcasts(&remote.http, &remote.key);
    for (number, user) in users.iter().enumerate() {
        assert_eq!(count_system_messages(&local.http, &local.key, &user.name), 3, "{}", user.name);
        runtime.block_on(wait_for_exact_places(&node, user, &users[number ^ 1]));
    }
    runtime.block_on(node.drain());
}

/// Adds a node that runs in this process, so that the test can call its services.
async fn join_in_process(cluster: &mut TestCluster) -> Node {
    let (machine, keys) = (cluster.machine(4), cluster.env.data().join("keys"));
    let settings = [
        ("data_dir", cluster.data(4).display().to_string()),
        ("listen", machine.clients),
        // A joining node listens twice. A fixed port could still be held by a child that another test is spawning.
        ("http", "127.0.0.1:0".to_owned()),
        ("core.listen", machine.gateways),
        ("cluster.listen", machine.peers),
        ("cluster.join", cluster.machine(1).peers),
        ("cluster.zone", "zone-1".to_owned()),
        ("auth.token_key_file", keys.join("token.pem").display().to_string()),
        ("auth.admin_key_file", keys.join("admin.pem").display().to_string()),
        ("journal.file_bytes", "4MiB".to_owned()),
    ];
    let flags = settings.map(|(key, value)| (key.to_owned(), value)).into();
    let sources = Sources { dev: true, file: None, environment: Vec::new(), flags };
    Node::start(gateway::config::load(&sources).unwrap()).await.unwrap()
}

/// Runs numbered rounds on a thread until the result is dropped.
fn repeat<'scope>(scope: &'scope Scope<'scope, '_>, round: impl Fn(u64) + Send + 'scope) -> mpsc::Sender<()> {
    let (running, stop) = mpsc::channel();
    scope.spawn(move || (0..).take_while(|_| stop.try_recv() == Err(mpsc::TryRecvError::Empty)).for_each(round));
    running
}

/// Waits until the place index lists only the shards of a user's account and of their one conversation.
async fn wait_for_exact_places(node: &Node, user: &User<'_>, peer: &User<'_>) {
    let [user, peer] = [user, peer].map(|user| UserId(user.id.as_str().unwrap().parse().unwrap()));
    let conversations = [ConversationId::system(user), ConversationId::direct(user, peer)];
    let expected = BTreeSet::from(conversations.map(|id| node.sequencer().handle_of(id).id()));
    let is_exact = async || {
        let listed = BTreeSet::from_iter(fanout::shards_of_user(node.sequencer(), user).await.unwrap());
        assert!(listed.is_superset(&expected), "{listed:?} lacks one of {expected:?}");
        listed == expected
    };
    wait_for("the place index to forget the parents", is_exact).await;
}

/// Both kinds of import group their items by shard.
async fn imports(node: &Node, round: u64) {
    let (services, names) = (node.services(), |kind: &'static str| (0..6).map(move |n| format!("{kind}-{round}-{n}")));
    let created = services.accounts.import(names("imported").map(|name| (name, String::new())).collect()).await;
    let users: Vec<UserId> = created.into_iter().filter_map(unless_too_slow).collect();
    let row = |user| NameRow { user, request: ClientMsgId(1), confirmed: true, claimed: TimeMs(1) };
    let steps = names("alias").zip(&users).map(|(name, user)| Import::Name { name, row: row(*user) });
    let taken = services.imports.take(steps.collect()).await.into_iter().filter_map(unless_too_slow).count();
    if let Some(found) = unless_too_slow(services.imports.look(&users, &Vec::from_iter(names("alias")), &[]).await) {
        assert!(found.users.len() == users.len() && found.names.len() >= taken, "{found:?}");
    }
}

/// Tolerates only the errors that a busy machine causes.
fn unless_too_slow<T>(result: Result<T, RequestError>) -> Option<T> {
    let check = |fault: &RequestError| {
        assert!(matches!(fault.code, Code::Timeout | Code::Unavailable) && !fault.is_retired(), "{fault}");
        eprintln!("skipping part of an import after {fault}");
    };
    result.inspect_err(check).ok()
}

fn direct_chat(api: &Api, tag: &str) {
    let [ann, ben] = ["ann", "ben"].map(|name| api.create_user(format!("{name}-{tag}")));
    let chat = ann.open(&ben);
    let request = message(&chat, "hello");
    let first = ann.call("message.send", request.clone());
    ann.call("friend.request", json!({"user": ben.id}));
    ben.call("friend.accept", json!({"user": ann.id}));
    assert_eq!(ann.call("message.send", request)["server_msg_ids"], first["server_msg_ids"]);
    for _ in 0..3 {
        ben.call("block.add", json!({"user": ann.id}));
        ann.assert_cannot_send(&chat);
        ben.call("block.remove", json!({"user": ann.id}));
        let seq = ann.send(&chat, "again");
        assert_ne!(ben.listed(&chat)["unread"], 0);
        ben.call("receipt.read", json!({"moves": [{"conversation": chat, "seq_id": seq}]}));
        assert_eq!(ben.listed(&chat)["unread"], 0);
    }
}

fn group_chat(api: &Api, tag: &str) {
    let [ann, ben] = ["ann", "ben"].map(|name| api.create_user(format!("{name}-{tag}")));
    let group = create_group(&ann, &ben);
    let seq = ann.send(&group, "hello");
    ben.call(
        "message.forward",
        json!({"conversation": group, "seq_ids": [seq], "to_conversation": group, "client_msg_id": new_id()}),
    );
    ben.call("message.report", json!({"conversation": group, "seq_id": seq, "reason": "spam"}));
    ann.call("message.recall", json!({"conversation": group, "seq_id": seq, "request_id": new_id()}));
    let history = ben.call("message.history", json!({"conversation": group}));
    assert_eq!(history["records"].as_array().unwrap().len(), 4, "{history}");
    ann.call("group.dissolve", json!({"conversation": group, "request_id": new_id()}));
    ben.assert_cannot_send(&group);
}

fn create_group(owner: &User<'_>, member: &User<'_>) -> Value {
    let request = json!({"name": "tea", "members": [member.id], "request_id": new_id()});
    owner.call("group.create", request)["conversation"].take()
}

/// Deleting an account visits every shard several times.
fn account_deletion(api: &Api, tag: &str) {
    let [ann, ben] = ["ann", "ben"].map(|name| api.create_user(format!("{name}-{tag}")));
    let chat = ann.open(&ben);
    let group = create_group(&ann, &ben);
    api.call("user.delete", json!({"user": ben.id}));
    ann.assert_cannot_send(&chat);
    assert_eq!(ann.call("group.members", json!({"conversation": group}))["members"].as_array().unwrap().len(), 1);
    let before = ann.id.as_str().unwrap().parse::<u64>().unwrap() - 1;
    assert_eq!(api.call("user.list", json!({"after": before.to_string(), "limit": 1}))["users"][0]["user"], ann.id);
}
