//! `token.renew`, on a node and on a standalone gateway.

use std::net::SocketAddr;

use fanout::Code;
use gateway::auth::AdminKey;
use gateway::node::Node;
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use sequencer::{Clock, SystemClock};
use tokio::net::TcpStream;

use crate::raw::{Raw, hello, open, register, start_with};
use crate::standalone_gateway::{any, gateway_of};

pub const HOUR_MS: u64 = 3_600_000;

async fn sign_in(server: SocketAddr, token: &str) -> Raw {
    let mut raw = Raw::over(TcpStream::connect(server).await.unwrap());
    raw.hello(hello(token)).await;
    raw
}

pub async fn renew(raw: &mut Raw, token: &str) -> Result<u64, Code> {
    let reply = raw.call(Operation::RenewToken, &proto::RenewToken { token: token.into() }).await;
    reply
        .map(|reply: proto::RenewTokenReply| reply.expires_at_ms)
        .map_err(|error| Code::from_number(error.code).unwrap())
}

pub fn admin_token(node: &Node) -> String {
    AdminKey::load(&node.admin_key_file()).unwrap().token(SystemClock.now())
}

pub async fn mint(node: &Node, name: &str, lifetime_ms: u64) -> proto::Tokens {
    let request = proto::MintTokens { names: vec![name.into()], lifetime_ms, ..Default::default() };
    let mut admin = Raw::signed_in(node, &admin_token(node)).await;
    admin.call::<proto::MintedTokens>(Operation::MintTokens, &request).await.unwrap().tokens.remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewed_connection_outlives_its_first_token() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.core.listen = Some(any())).await;
    let gateway = gateway_of(vec![node.gateways_addr().unwrap()]).await;
    let (long, short) = (mint(&node, "alice", HOUR_MS).await, mint(&node, "alice", 8000).await);
    let mut connections = Vec::new();
    for server in [node.client_addr(), gateway.client_addr()] {
        let mut renewed = sign_in(server, &short.access_token).await;
        assert_eq!(renew(&mut renewed, &long.access_token).await, Ok(long.access_expires_ms));
        assert_eq!(renew(&mut renewed, &short.access_token).await, Ok(long.access_expires_ms), "it is never shortened");
        connections.push((renewed, sign_in(server, &short.access_token).await));
    }
    for (mut renewed, mut not_renewed) in connections {
        assert_eq!(not_renewed.closing().await.unwrap().code, Code::Unauthenticated.number());
        let chat = open(&mut renewed, "bob").await;
        assert!(renewed.send_texts(&chat, &["still here"]).await.refusals.is_empty());
    }
    gateway.drain().await;
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_valid_token_of_the_same_session_renews_a_connection() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.core.listen = Some(any())).await;
    let gateway = gateway_of(vec![node.gateways_addr().unwrap()]).await;
    for (server, name) in [(node.client_addr(), "ada"), (gateway.client_addr(), "ben")] {
        let first = register(&node, name).await;
        let mut raw = sign_in(server, &first.access_token).await;
        let login = proto::Login { name: name.into(), password: format!("{name}-password") };
        let other_session: proto::Tokens = raw.call(Operation::Login, &login).await.unwrap();
        for (token, code) in [
            (String::new(), Code::Unauthenticated),
            (first.refresh_token.clone(), Code::Unauthenticated),
            (other_session.access_token, Code::Forbidden),
            (mint(&node, "bob", HOUR_MS).await.access_token, Code::Forbidden),
            (admin_token(&node), Code::Forbidden),
        ] {
            assert_eq!(renew(&mut raw, &token).await, Err(code));
            open(&mut raw, "bob").await;
        }
        let refresh = proto::Refresh { refresh_token: first.refresh_token };
        let second: proto::Tokens = raw.call(Operation::Refresh, &refresh).await.unwrap();
        assert_eq!(renew(&mut raw, &second.access_token).await, Ok(second.access_expires_ms));
    }
    gateway.drain().await;
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_token_renews_no_connection() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |_| {}).await;
    let ada = register(&node, "ada").await;
    let (first, second) = (mint(&node, "ada", HOUR_MS).await, mint(&node, "ada", 2 * HOUR_MS).await);
    let mut raw = Raw::signed_in(&node, &first.access_token).await;
    // The user's own sign-out on this node would close the connection before it could try.
    let end = proto::EndSessions { user: ada.user, session: 0 };
    let mut admin = Raw::signed_in(&node, &admin_token(&node)).await;
    admin.call::<proto::AccountReply>(Operation::EndSessions, &end).await.unwrap();
    assert_eq!(renew(&mut raw, &second.access_token).await, Err(Code::SessionOver));
    assert_eq!(raw.closing().await.unwrap().code, Code::SessionOver.number());
    drop((raw, admin));
    node.drain().await;
}
