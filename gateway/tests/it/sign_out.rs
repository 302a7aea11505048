//! However a device is signed out, its tokens, connections and push registration end, and other devices keep theirs.

use std::net::SocketAddr;

use fanout::Code;
use gateway::wire::operation::Operation;
use gateway::wire::{convert, proto};
use logstore::id::{ConversationId, UserId};
use sequencer::state::RevokedKey;
use serde_json::json;
use skein_test_support::wait_for;
use tokio::net::TcpStream;

use crate::backend_api::{Api, text};
use crate::external_login::Issuer;
use crate::raw::http::post;
use crate::raw::{Raw, hello, leader_of, register, start_with};
use crate::standalone_gateway::{any, gateway_of};
use crate::token_renewal::{HOUR_MS, admin_token, mint, renew};

async fn connect(server: SocketAddr) -> Raw {
    Raw::over(TcpStream::connect(server).await.unwrap())
}

/// Connects a phone with live delivery, and registers it for notifications.
async fn add_device(server: SocketAddr, token: &str, name: &str) -> Raw {
    let client = "app 1.0".into();
    let hello = proto::Hello { device: name.into(), device_class: 1, client, attach: true, ..hello(token) };
    let (mut raw, _) = connect(server).await.attach_as(hello).await;
    let request = proto::RegisterDevice { device: name.into(), provider: "log".into(), token: name.into() };
    raw.call::<proto::DeviceReply>(Operation::RegisterDevice, &request).await.unwrap();
    raw
}

async fn sessions(raw: &mut Raw) -> proto::SessionList {
    raw.call(Operation::ListSessions, &proto::ListSessions {}).await.unwrap()
}

async fn sign_out(raw: &mut Raw, request: proto::SignOut) {
    raw.call::<proto::AccountReply>(Operation::SignOut, &request).await.unwrap();
}

async fn assert_refused(server: SocketAddr, token: &str, case: &str) {
    let refused = connect(server).await.call::<proto::HelloReply>(Operation::Hello, &hello(token)).await;
    assert_eq!(refused.map(drop).map_err(|error| error.code), Err(Code::SessionOver.number()), "{case}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_minted_token_ends_alone_however_its_device_is_signed_out() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.core.listen = Some(any())).await;
    let gateway = gateway_of(vec![node.gateways_addr().unwrap()]).await;
    let mut admin = Raw::signed_in(&node, &admin_token(&node)).await;
    for (server, name) in [(node.client_addr(), "ada"), (gateway.client_addr(), "ben")] {
        let user = register(&node, name).await.user;
        let mut tablet = add_device(server, &mint(&node, name, HOUR_MS).await.access_token, "tablet").await;
        for way in ["others", "itself", "by id", "admin", "close"] {
            let case = format!("{name}, {way}");
            let [first, second] = [mint(&node, name, HOUR_MS).await, mint(&node, name, 2 * HOUR_MS).await];
            // The app has run before, with a token that it did not renew.
            let earlier = mint(&node, name, HOUR_MS).await;
            drop(add_device(server, &earlier.access_token, "phone").await);
            let mut phone = add_device(server, &first.access_token, "phone").await;
            renew(&mut phone, &second.access_token).await.unwrap();
            let listed = sessions(&mut phone).await;
            let (own, device) = (listed.sessions.last().unwrap(), listed.devices.last().unwrap());
            assert!(own.this && own.minted && own.used_ms > 0, "{case}: {listed:?}");
            assert_eq!((device.name.as_str(), device.class, device.client.as_str()), ("phone", 1, "app 1.0"), "{case}");
            let session = own.session;
            match way {
                "others" => sign_out(&mut tablet, proto::SignOut { others: true, ..Default::default() }).await,
                "itself" => sign_out(&mut phone, proto::SignOut::default()).await,
                "by id" => sign_out(&mut tablet, proto::SignOut { session, ..Default::default() }).await,
                "admin" => {
                    let request = proto::EndSessions { user, session };
                    admin.call::<proto::AccountReply>(Operation::EndSessions, &request).await.unwrap();
                }
                _ => {
                    let request = proto::CloseDevices { name: "phone".into(), ..Default::default() };
                    tablet.call::<proto::ClosedDevices>(Operation::CloseDevices, &request).await.unwrap();
                }
            }
            assert_eq!(phone.closing().await.unwrap().code, Code::SessionOver.number(), "{case}");
            let left: Vec<_> = sessions(&mut tablet).await.devices.into_iter().map(|device| device.name).collect();
            assert_eq!(left, ["tablet"], "{case}");
            let devices: proto::DeviceList =
                tablet.call(Operation::ListDevices, &proto::ListDevices::default()).await.unwrap();
            assert_eq!(devices.woken.iter().map(|device| &device.name).collect::<Vec<_>>(), ["tablet"], "{case}");
            assert_refused(server, &earlier.access_token, &case).await;
            assert_refused(server, &first.access_token, &case).await;
            assert_refused(server, &second.access_token, &case).await;
        }
        let mut unattached = connect(server).await;
        unattached.hello(hello(&mint(&node, name, HOUR_MS).await.access_token)).await;
        sign_out(&mut unattached, proto::SignOut::default()).await;
        assert_eq!(unattached.closing().await.unwrap().code, Code::SessionOver.number());
    }
    drop(admin);
    gateway.drain().await;
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_keys_tokens_connections_and_registrations_end_unless_they_are_kept() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.core.listen = Some(any())).await;
    let gateway = gateway_of(vec![node.gateways_addr().unwrap()]).await;
    let (admin, server) = (Api::admin(&node), gateway.client_addr());
    let mut own = add_device(server, &register(&node, "ann").await.access_token, "own").await;
    for (name, keep_tokens) in [("rotated", true), ("leaked", false)] {
        let key = admin.create_key(name, &["tokens", "act-as"]).await;
        let token = text(&key.ok("user.mint_tokens", json!({"names": ["ann"]})).await["tokens"][0]["access_token"]);
        drop(add_device(server, &token, name).await);
        let by_key = format!("{name} itself");
        key.acting_as("ann").ok("device.register", json!({"device": by_key, "provider": "log", "token": by_key})).await;
        let mut connections = [connect(node.client_addr()).await, connect(server).await];
        for open in &mut connections {
            open.hello(hello(&token)).await;
        }

        admin.ok("service_key.revoke", json!({"name": name, "keep_tokens": keep_tokens})).await;
        for open in &mut connections {
            if keep_tokens {
                sessions(open).await;
                continue;
            }
            // The periodic session check gives another reason.
            let closing = open.closing().await.unwrap();
            assert_eq!(closing.code, Code::SessionOver.number());
            assert!(closing.message.ends_with("has been revoked"), "{closing:?}");
            assert_refused(server, &token, name).await;
        }
    }
    let devices: proto::DeviceList = own.call(Operation::ListDevices, &proto::ListDevices::default()).await.unwrap();
    assert_eq!(Vec::from_iter(devices.woken.iter().map(|device| &device.name)), ["own", "rotated", "rotated itself"]);
    drop(own);
    gateway.drain().await;
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_key_stays_ended_after_the_cluster_has_forgotten_it() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |_| {}).await;
    let (admin, server) = (Api::admin(&node), node.client_addr());
    let mut own = add_device(server, &register(&node, "ann").await.access_token, "own").await;
    let mut tokens = Vec::new();
    for (name, keep_tokens) in [("rotated", true), ("leaked", false)] {
        let key = admin.create_key(name, &["tokens"]).await;
        let token = text(&key.ok("user.mint_tokens", json!({"names": ["ann"]})).await["tokens"][0]["access_token"]);
        drop(add_device(server, &token, name).await);
        admin.ok("service_key.revoke", json!({"name": name, "keep_tokens": keep_tokens})).await;
        tokens.push(token);
    }
    let backend = &node.services().backend;
    for _ in 0..RevokedKey::MAX + 8 {
        backend.create_key("later", 0).await.unwrap();
        backend.revoke_key("later", false, |_| true).await.unwrap();
    }
    assert_eq!(node.sequencer().current_facts().await.unwrap().revoked_keys().count(), RevokedKey::MAX + 1);

    connect(server).await.hello(hello(&tokens[0])).await;
    let refused = connect(server).await.call::<proto::HelloReply>(Operation::Hello, &hello(&tokens[1])).await;
    assert_eq!(refused.map(drop).map_err(|error| error.code), Err(Code::Unauthenticated.number()));
    let devices: proto::DeviceList = own.call(Operation::ListDevices, &proto::ListDevices::default()).await.unwrap();
    assert_eq!(Vec::from_iter(devices.woken.iter().map(|device| &device.name)), ["own", "rotated"]);
    drop(own);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sign_out_on_another_gateway_stops_every_connection_of_an_external_sign_in() {
    let (dir, corp) = (tempfile::tempdir().unwrap(), Issuer::new("corp", 1));
    let node = start_with(dir.path(), |config| {
        config.core.listen = Some(any());
        corp.add_to_config(config, true);
    })
    .await;
    let gateway = gateway_of(vec![node.gateways_addr().unwrap()]).await;
    let (server, login) = (gateway.client_addr(), proto::ExternalLogin { token: corp.token("1", "ann") });
    let tokens: proto::Tokens = connect(server).await.call(Operation::ExternalLogin, &login).await.unwrap();
    let other: proto::Tokens = connect(server).await.call(Operation::ExternalLogin, &login).await.unwrap();
    let mut phone = add_device(server, &tokens.access_token, "phone").await;
    let mut unattached = connect(server).await;
    unattached.hello(hello(&tokens.access_token)).await;
    let mut desk = Raw::signed_in(&node, &other.access_token).await;
    sign_out(&mut desk, proto::SignOut { others: true, ..Default::default() }).await;

    // The request is refused. The periodic check alone would close the connection without an answer.
    let find = proto::FindUsers { names: vec!["ann".into()], ..Default::default() };
    let refused = wait_for("a request to be refused", async || {
        unattached.call::<proto::FoundUsers>(Operation::FindUsers, &find).await.err()
    })
    .await;
    assert_eq!(refused.code, Code::SessionOver.number());
    for raw in [&mut unattached, &mut phone] {
        assert_eq!(raw.closing().await.unwrap().code, Code::SessionOver.number());
    }
    assert_refused(server, &tokens.access_token, "the access token").await;
    let refresh = proto::Refresh { refresh_token: tokens.refresh_token };
    let refreshed = desk.call::<proto::Tokens>(Operation::Refresh, &refresh).await;
    assert_eq!(refreshed.map(drop).map_err(|error| error.code), Err(Code::SessionOver.number()));
    let devices: proto::DeviceList = desk.call(Operation::ListDevices, &proto::ListDevices::default()).await.unwrap();
    assert!(devices.woken.is_empty(), "{devices:?}");
    drop((phone, unattached, desk));
    gateway.drain().await;
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_is_signed_out_while_it_catches_up_is_closed() {
    let dir = tempfile::tempdir().unwrap();
    // No timer fires before the idle timeout, so the periodic session check cannot be what closes the connection.
    let node =
        start_with(dir.path(), |config| (config.limits.idle_seconds, config.limits.handshake_seconds) = (25, 60)).await;
    let tokens = register(&node, "ada").await;
    let home = leader_of(&node, ConversationId::system(UserId(tokens.user))).await.id();
    let history = Raw::connect(&node).await.hello(hello(&tokens.access_token)).await.history;
    let mut admin = Raw::signed_in(&node, &admin_token(&node)).await;
    // A cursor that is ahead of the log keeps the connection from subscribing to the user's shard for a while.
    let steps = vec![proto::CursorStep { slot: home.0.into(), value: 1 << 40 }];
    let cursor = Some(proto::Cursor { history, steps });
    let mut phone = Raw::connect(&node).await;
    phone.hello(proto::Hello { attach: true, cursor, ..hello(&tokens.access_token) }).await;
    let request = proto::EndSessions { user: tokens.user, session: 0 };
    admin.call::<proto::AccountReply>(Operation::EndSessions, &request).await.unwrap();
    assert_eq!(phone.closing().await.map(|error| error.code), Some(Code::SessionOver.number()));
    drop((phone, admin));
    node.drain().await;
}

/// Collects the errors that a device meets in each way after `end` has ended its session.
async fn errors_after(server: SocketAddr, tokens: &proto::Tokens, end: impl Future) -> Vec<proto::Error> {
    let mut attached = add_device(server, &tokens.access_token, "phone").await;
    let mut unattached = connect(server).await;
    unattached.hello(hello(&tokens.access_token)).await;
    end.await;
    let find = proto::FindUsers::default();
    let refused = async || unattached.call::<proto::FoundUsers>(Operation::FindUsers, &find).await.err();
    let refresh = proto::Refresh { refresh_token: tokens.refresh_token.clone() };
    vec![
        wait_for("a request to be refused", refused).await,
        unattached.closing().await.unwrap(),
        attached.closing().await.unwrap(),
        connect(server)
            .await
            .call::<proto::HelloReply>(Operation::Hello, &hello(&tokens.access_token))
            .await
            .unwrap_err(),
        connect(server).await.call::<proto::Tokens>(Operation::Refresh, &refresh).await.unwrap_err(),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_a_session_names_the_history_and_says_whether_the_account_was_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.core.listen = Some(any())).await;
    let gateway = gateway_of(vec![node.gateways_addr().unwrap()]).await;
    let (admin, history) = (admin_token(&node), node.sequencer().history().0);
    let check = async |server, name: &str, operation: &str| {
        let (tokens, is_deleted) = (register(&node, name).await, operation == "account.delete");
        let user = json!({"user": tokens.user.to_string()});
        let end = async { assert_eq!(post(&node, operation, &admin, user).await.status, 200) };
        for (way, error) in errors_after(server, &tokens, end).await.into_iter().enumerate() {
            let expected = (Code::SessionOver.number(), convert::id_bytes(history), is_deleted);
            assert_eq!((error.code, error.history, error.account_deleted), expected, "{name}, way {way}");
        }
        for (request, body) in
            [("user.find", json!({})), ("account.refresh", json!({"refresh_token": tokens.refresh_token}))]
        {
            let error = post(&node, request, &tokens.access_token, body).await.json["error"].take();
            assert_eq!(error["history"], format!("{history:032x}"), "{name}, {request}");
            assert_eq!(error["account_deleted"], is_deleted, "{name}, {request}");
        }
    };
    tokio::join!(
        check(node.client_addr(), "ada", "account.delete"),
        check(node.client_addr(), "ben", "account.disable"),
        check(gateway.client_addr(), "cleo", "account.delete"),
        check(gateway.client_addr(), "dan", "admin.end_sessions"),
    );
    let other = post(&node, "user.find", "x.y.z", json!({})).await.json;
    assert_eq!((&other["error"]["name"], &other["error"]["history"]), (&json!("unauthenticated"), &json!("")));
    gateway.drain().await;
    node.drain().await;
}
