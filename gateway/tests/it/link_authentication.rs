//! Authentication between a gateway and a core node: a gateway may act for a user only with that user's token, at any
//! core node that accepts the token, and only while the token is accepted.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use fanout::Code;
use gateway::auth::AdminKey;
use gateway::client::{Connection, Greeting, Options, Push, Tokens};
use gateway::config::token_key_path;
use gateway::wire::operation::Operation;
use gateway::wire::{convert, proto};
use logstore::id::{ConversationId, SeqId};
use prost::Message;
use sequencer::{Clock, SystemClock};
use skein_test_support::{reserve_port, within_timeout};

use crate::raw::link::{
    Announce, AnnounceToAll, Answer, Ask, Here, Outgoing, Question, Resume, ScriptedGateway, Sends,
};
use crate::raw::new_id;
use crate::standalone_gateway::{any, caught_up, gateway_of, node, send, sign_in};

/// The client connection id that the scripted gateway puts in all its requests.
const CLAIMED_CONNECTION_ID: u64 = 7 << 20;

const SENDS_RPC_PATH: &str = "/skein.Core/Sends";
const READS_RPC_PATH: &str = "/skein.Core/Reads";

async fn tokens(server: SocketAddr, name: &str) -> Tokens {
    let (connection, _pushes) = Connection::connect(&server.to_string(), Options::default()).await.unwrap();
    connection.login(name, &format!("{name}-demo")).await.unwrap()
}

fn refusal_code(answer: &Answer) -> Option<Code> {
    answer.refused.as_ref().and_then(|error| Code::from_number(error.code))
}

/// The user for whom a gateway claims to act.
struct ImpersonatedUser {
    user: u64,
    conversation: ConversationId,
    shard: u32,
}

impl ImpersonatedUser {
    fn send_requests(&self, proof: &[u8]) -> Vec<Question> {
        let message = Outgoing {
            conversation: convert::id_bytes(self.conversation.0).to_vec(),
            client_msg_id: new_id().to_vec(),
            kind: 1,
            content: b"hello".to_vec(),
            n: 1,
        };
        let send =
            Sends { sender: self.user, origin: CLAIMED_CONNECTION_ID, messages: vec![message], proof: proof.into() };
        vec![Question { number: 1, send: Some(send), ..Question::default() }]
    }

    /// Builds the requests for the `Reads` stream: a user operation, an admin operation, and subscriptions to one shard
    /// and to all shards.
    fn read_requests(&self, proof: &[u8]) -> Vec<Question> {
        let ask = |operation: Operation, admin| {
            let (operation, proof) = (u32::from(operation.number()), proof.into());
            Some(Ask { user: self.user, admin, operation, proof })
        };
        let announce =
            Announce { shard: self.shard, connection: CLAIMED_CONNECTION_ID, user: self.user, proof: proof.into() };
        let to_all = AnnounceToAll { connection: CLAIMED_CONNECTION_ID, user: self.user, proof: proof.into() };
        vec![
            Question { number: 1, ask: ask(Operation::ListDevices, false), ..Question::default() },
            Question { number: 2, ask: ask(Operation::ListShards, true), ..Question::default() },
            Question { number: 3, announce: Some(announce), ..Question::default() },
            Question { number: 4, announce_to_all: Some(to_all), ..Question::default() },
        ]
    }

    fn register_device(&self, proof: &[u8]) -> Vec<Question> {
        let device = Some(proto::Device { connection: CLAIMED_CONNECTION_ID, ..proto::Device::default() });
        let here = Here { user: self.user, device, proof: proof.into() };
        vec![Question { number: 1, here: Some(here), ..Question::default() }]
    }

    fn resume_requests(&self, pass: &[u8]) -> Vec<Question> {
        let resume =
            Resume { connections: vec![CLAIMED_CONNECTION_ID], users: vec![self.user], passes: vec![pass.into()] };
        vec![Question { number: 1, resume: Some(resume), ..Question::default() }]
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_cannot_act_for_a_user_without_their_token() {
    let dir = tempfile::tempdir().unwrap();
    let core = node(dir.path(), any()).await;
    let (alice, bob) = (tokens(core.client_addr(), "alice").await, tokens(core.client_addr(), "bob").await);
    let victim = ImpersonatedUser {
        user: alice.user.id.0,
        conversation: ConversationId::direct(alice.user.id, bob.user.id),
        shard: u32::from(core.sequencer().local_replicas()[0].id().0),
    };
    let mut stranger = ScriptedGateway::follow(core.gateways_addr().unwrap()).await;
    for proof in [&b""[..], &[7; 49], b"a.b.c", bob.access_token.as_bytes(), bob.refresh_token.as_bytes()] {
        let answers = [
            stranger.call(SENDS_RPC_PATH, victim.send_requests(proof)).await,
            stranger.call(READS_RPC_PATH, victim.read_requests(proof)).await,
        ];
        let codes: Vec<_> = answers.iter().flat_map(BTreeMap::values).map(refusal_code).collect();
        assert_eq!(codes, [Some(Code::Unauthenticated); 5]);
        for told in [victim.register_device(proof), victim.resume_requests(proof)] {
            assert!(stranger.call(READS_RPC_PATH, told).await.is_empty());
            assert_eq!(stranger.closed().await, (Some(Code::Unauthenticated), vec![CLAIMED_CONNECTION_ID]));
        }
    }

    // The same requests succeed with the user's token, and with the proof of verification (`pass`) that the core node
    // issued for that token.
    let answers = stranger.call(READS_RPC_PATH, victim.read_requests(alice.access_token.as_bytes())).await;
    let pass = answers[&1].vouched.clone().unwrap().pass;
    assert_eq!(refusal_code(&answers[&2]), Some(Code::Forbidden), "she is no administrator, whatever a gateway says");
    assert!(answers[&3].attached.is_some() && answers[&4].unchanged.is_some());
    let answers = stranger.call(READS_RPC_PATH, victim.read_requests(&pass)).await;
    let devices = proto::DeviceList::decode(&answers[&1].body.clone().unwrap()[..]).unwrap().devices;
    assert!(devices.is_empty(), "{devices:?}");
    assert!(answers[&3].attached.is_some() && answers[&4].unchanged.is_some());
    let sent = stranger.call(SENDS_RPC_PATH, victim.send_requests(&pass)).await[&1].sent.clone().unwrap();
    assert_eq!(sent.seq_ids, [1], "nothing was stored before");
    drop(stranger);
    core.drain().await;
}

/// Returns a token with the same claims and an invalid signature.
fn with_invalid_signature(token: &str) -> String {
    let (said, signature) = token.rsplit_once('.').unwrap();
    let other = if signature.starts_with('A') { 'B' } else { 'A' };
    format!("{said}.{other}{}", &signature[1..])
}

async fn hello_error_code(server: SocketAddr, token: &str) -> Option<Code> {
    let (connection, _pushes) = Connection::connect(&server.to_string(), Options::default()).await.unwrap();
    let greeting = Greeting { token: token.into(), device: "test".into(), ..Greeting::default() };
    connection.hello(greeting).await.err().map(|refused| refused.code().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forged_token_is_refused_with_or_without_a_core() {
    let dir = tempfile::tempdir().unwrap();
    let core = node(dir.path(), any()).await;
    let gateway = gateway_of(vec![core.gateways_addr().unwrap()]).await;
    let server = gateway.client_addr();
    let of_admin = AdminKey::load(&core.admin_key_file()).unwrap().token(SystemClock.now());
    let good = [tokens(server, "alice").await.access_token, of_admin];
    let only_good_ones = async || {
        for token in &good {
            assert_eq!(hello_error_code(server, token).await, None);
            assert_eq!(hello_error_code(server, &with_invalid_signature(token)).await, Some(Code::Unauthenticated));
        }
    };
    only_good_ones().await;
    core.drain().await;
    only_good_ones().await;
    gateway.drain().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateway_clients_stay_signed_in_across_cores_until_the_token_key_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let listen = reserve_port();
    let core = node(dir.path(), listen).await;
    let gateway = gateway_of(vec![listen]).await;
    let (ann, mut to_ann, as_ann) = sign_in(gateway.client_addr(), "alice").await;
    let (_ben, _to_ben, as_ben) = sign_in(gateway.client_addr(), "bob").await;
    caught_up(&mut to_ann).await;
    core.drain().await;

    let core = node(dir.path(), listen).await;
    let direct = ConversationId::direct(as_ann.user.id, as_ben.user.id);
    assert_eq!(send(&ann, direct, "still here", &as_ann).await, SeqId(1));
    ann.call::<proto::DeviceList>(Operation::ListDevices, &proto::ListDevices::default()).await.unwrap();
    let (key, has_other_core) = (token_key_path(core.data_dir()), core.sequencer().replica_count().is_some());
    core.drain().await;
    if has_other_core {
        // That node keeps the old key, so the gateway would go on with it.
        return gateway.drain().await;
    }

    std::fs::remove_file(key).unwrap();
    let core = node(dir.path(), listen).await;
    let why = loop {
        if let Push::Closing(why) = within_timeout("a push", to_ann.next()).await.expect("it is told why") {
            break why;
        }
    };
    assert_eq!(why.code(), Some(Code::Unauthenticated));
    gateway.drain().await;
    core.drain().await;
}
