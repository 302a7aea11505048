//! Tests that a bot's API key is accepted wherever an access token is, within the key's scopes, until it is revoked.

use fanout::Code;
use gateway::client::{Connection, Greeting, Options};
use gateway::node::Node;
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use serde_json::{Value, json};

use crate::raw::http::post;
use crate::raw::link::{Announce, Ask, Question, ScriptedGateway};
use crate::raw::{Raw, hello, new_id, open, register, start, text_message, texts};
use crate::standalone_gateway::{any, gateway_of, node};

async fn create_bot(owner: &mut Raw, name: &str) -> proto::Bot {
    let create = proto::CreateBot { name: name.into(), request_id: new_id(), user: 0 };
    owner.call(Operation::CreateBot, &create).await.unwrap()
}

async fn add_key(owner: &mut Raw, bot: &proto::Bot, scopes: &[&str]) -> proto::NewBotKey {
    let scopes = scopes.iter().map(|scope| scope.to_string()).collect();
    let add = proto::AddBotKey { bot: bot.user, name: "a program".into(), scopes };
    owner.call(Operation::AddBotKey, &add).await.unwrap()
}

async fn call_with_key(node: &Node, operation: &str, key: &proto::NewBotKey, body: Value) -> Result<Value, String> {
    let answer = post(node, operation, &key.api_key, body).await;
    if answer.status == 200 { Ok(answer.json) } else { Err(answer.refused().to_owned()) }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_signs_in_everywhere_and_revoking_it_ends_its_connections() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let ada = register(&node, "ada").await;
    let mut to_ada = Raw::signed_in(&node, &ada.access_token).await;
    let bot = create_bot(&mut to_ada, "helper").await;
    assert!(bot.owner == ada.user && bot.keys.is_empty(), "{bot:?}");
    let (key, other) =
        (add_key(&mut to_ada, &bot, &["read", "send"]).await, add_key(&mut to_ada, &bot, &["groups"]).await);
    let chat = open(&mut to_ada, "helper").await;
    to_ada.send_texts(&chat, &["what is the time?"]).await;

    let (mut to_bot, told) = Raw::attached(&node, &key.api_key, None).await;
    assert_eq!(told.texts(&chat), ["what is the time?"]);
    to_bot.send_texts(&chat, &["tea time"]).await;
    assert_eq!(texts(&to_ada.history(&chat).await), ["what is the time?", "tea time"]);
    let profile = call_with_key(&node, "profile.get", &key, json!({"names": ["helper", "ada"]})).await.unwrap();
    let owners = [0, 1].map(|at| profile["profiles"][at]["bot_of"].as_str().unwrap().to_owned());
    assert_eq!(owners, [ada.user.to_string(), "0".into()]);
    let login = proto::BotLogin { api_key: key.api_key.clone() };
    let tokens: proto::Tokens = to_bot.call(Operation::BotLogin, &login).await.unwrap();
    let mut by_token = Raw::signed_in(&node, &tokens.access_token).await;
    assert_eq!(by_token.history(&chat).await.len(), 2);

    let listed: proto::BotList = to_ada.call(Operation::ListBots, &proto::ListBots::default()).await.unwrap();
    let scopes = |at: usize| listed.bots[0].keys[at].scopes.clone();
    assert_eq!((scopes(0), scopes(1)), (vec!["read".into(), "send".into()], vec!["groups".to_owned()]));
    let revoke = proto::RevokeBotKey { bot: bot.user, key: key.key };
    let _: proto::AccountReply = to_ada.call(Operation::RevokeBotKey, &revoke).await.unwrap();
    assert_eq!(to_bot.closing().await.unwrap().code, Code::SessionOver.number());
    let refused: Result<proto::HelloReply, _> =
        Raw::connect(&node).await.call(Operation::Hello, &hello(&key.api_key)).await;
    assert_eq!(refused.unwrap_err().code, Code::Unauthenticated.number());
    let refused: Result<proto::HelloReply, _> =
        Raw::connect(&node).await.call(Operation::Hello, &hello(&tokens.access_token)).await;
    assert_eq!(refused.unwrap_err().code, Code::SessionOver.number());
    assert!(call_with_key(&node, "group.create", &other, json!({"name": "tea"})).await.is_ok(), "each by itself");
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_allows_only_its_scopes_and_no_account_operations() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let mut to_ada = Raw::signed_in(&node, &register(&node, "ada").await.access_token).await;
    let bot = create_bot(&mut to_ada, "helper").await;
    let chat = open(&mut to_ada, "helper").await;
    to_ada.send_texts(&chat, &["hello"]).await;
    let (reads, sends) = (add_key(&mut to_ada, &bot, &["read"]).await, add_key(&mut to_ada, &bot, &["send"]).await);
    let conversation = uuid::Uuid::from_slice(&chat).unwrap().simple().to_string();
    let message = || json!({"messages": [{"conversation": conversation, "content": "hello"}]});
    let history = || json!({"conversation": conversation});
    let missing = Err("scope_missing".to_owned());
    assert_eq!(call_with_key(&node, "message.send", &reads, message()).await, missing);
    assert_eq!(call_with_key(&node, "message.history", &sends, history()).await, missing);
    assert!(call_with_key(&node, "message.send", &sends, message()).await.is_ok());
    assert!(call_with_key(&node, "message.history", &reads, history()).await.is_ok());
    for operation in ["bot.list", "bot.create", "account.delete", "account.signout", "device.register"] {
        assert_eq!(call_with_key(&node, operation, &reads, json!({})).await, missing, "{operation}");
    }
    assert_eq!(call_with_key(&node, "admin.list_shards", &reads, json!({})).await, Err("forbidden".into()));
    let attach = proto::Hello { attach: true, ..hello(&sends.api_key) };
    let refused: Result<proto::HelloReply, _> = Raw::connect(&node).await.call(Operation::Hello, &attach).await;
    assert_eq!(refused.unwrap_err().code, Code::ScopeMissing.number(), "it is told nothing");
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standalone_gateway_accepts_keys_and_its_core_checks_their_scopes() {
    let dir = tempfile::tempdir().unwrap();
    let core = node(dir.path(), any()).await;
    let gateway = gateway_of(vec![core.gateways_addr().unwrap()]).await;
    let connect = async || {
        let server = gateway.client_addr().to_string();
        Connection::connect(&server, Options::default()).await.unwrap().0
    };
    let hello = |token: &str| Greeting { token: token.into(), device: "test".into(), ..Greeting::default() };
    let alice = connect().await;
    let token = alice.login("alice", "alice-demo").await.unwrap().access_token;
    alice.hello(hello(&token)).await.unwrap();
    let bot = alice.create_bot("helper", logstore::id::ClientMsgId(uuid::Uuid::now_v7().as_u128())).await.unwrap();
    let (key, api_key) = alice.add_bot_key(bot.user, "a program", &["send".into()]).await.unwrap();
    let program = connect().await;
    assert_eq!(program.hello(hello(&api_key)).await.unwrap().user.id, bot.user);
    let chat = program.open_direct_named("alice").await.unwrap().conversation;
    let body = proto::History { conversation: chat.to_bytes().to_vec().into(), ..Default::default() };
    let refused = program.call::<proto::HistoryReply>(Operation::History, &body).await.unwrap_err();
    assert_eq!(refused.code(), Some(Code::ScopeMissing));
    let send =
        proto::Send { messages: vec![text_message(&chat.to_bytes().to_vec().into(), "hello")], ..Default::default() };
    let sent: proto::SendReply = program.call(Operation::Send, &send).await.unwrap();
    assert_eq!(sent.seq_ids, [1]);

    // The core node enforces a key's scopes even if a gateway does not.
    let login = proto::BotLogin { api_key: api_key.clone() };
    let tokens: proto::Tokens = program.call(Operation::BotLogin, &login).await.unwrap();
    let (user, proof) = (bot.user.0, tokens.access_token.into_bytes());
    let shard = u32::from(core.sequencer().local_replicas()[0].id().0);
    let announce = Announce { shard, connection: 7 << 20, user, proof: proof.clone() };
    let ask = Ask { user, admin: false, operation: u32::from(Operation::History.number()), proof };
    let questions = vec![
        Question { number: 1, ask: Some(ask), ..Question::default() },
        Question { number: 2, announce: Some(announce), ..Question::default() },
    ];
    let mut stranger = ScriptedGateway::follow(core.gateways_addr().unwrap()).await;
    let answers = stranger.call("/skein.Core/Reads", questions).await;
    let codes = answers.values().map(|answer| answer.refused.as_ref().map(|error| error.code));
    assert_eq!(codes.collect::<Vec<_>>(), [Some(Code::ScopeMissing.number()); 2]);
    drop(stranger);

    alice.revoke_bot_key(bot.user, key).await.unwrap();
    assert_eq!(connect().await.hello(hello(&api_key)).await.unwrap_err().code(), Some(Code::Unauthenticated));
    gateway.drain().await;
    core.drain().await;
}
