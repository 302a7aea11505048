//! Hooks over plain HTTP. Their receiver is at 127.0.0.2, which counts as another host. Only Linux has that address.

#![cfg(target_os = "linux")]

use std::time::Duration;

use axum::Router;
use axum::routing::post;
use gateway::config::Span;
use serde_json::json;
use skein_test_support::within_timeout;
use tokio::net::TcpListener;

use crate::backend_api::Api;
use crate::raw::start_with;

const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

#[tokio::test(flavor = "multi_thread")]
async fn the_operators_hooks_reach_a_listed_host_without_tls_and_bots_do_not() {
    let listener = TcpListener::bind("127.0.0.2:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (events, mut received) = tokio::sync::mpsc::unbounded_channel();
    let judge = async |body: String| {
        let verdict = if body.contains("spam") {
            json!({"verdict": "refuse", "reason": "no spam"})
        } else {
            json!({"verdict": "allow"})
        };
        json!({"verdicts": [verdict]}).to_string()
    };
    let record = move |body: String| async move { events.send(body).unwrap() };
    tokio::spawn(
        axum::serve(listener, Router::new().route("/judge", post(judge)).route("/", post(record))).into_future(),
    );

    let (dir, secret_file) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&secret_file, SECRET).unwrap();
    let node = start_with(dir.path(), |config| {
        (config.webhook.plain_http_hosts, config.webhook.bots_reach_private_addresses) =
            (vec!["127.0.0.2".into()], true);
        (config.before_send.url, config.before_send.secret_file) = (format!("{url}/judge"), secret_file.path().into());
        config.before_send.deadline = Span(Duration::from_secs(10));
    })
    .await;
    let admin = Api::admin(&node);
    admin.ok("webhook.set", json!({"name": "archive", "url": url, "secret": SECRET, "messages": true})).await;
    let ada = admin.with_bearer(&crate::raw::register(&node, "ada").await.access_token);
    let chat = ada.ok("conversation.open", json!({"name": "bob"})).await["conversation"].take();
    assert!(ada.send(&chat, "spam").await.to_string().contains("no spam"));
    ada.send(&chat, "good morning").await;
    while !within_timeout("an event", received.recv()).await.unwrap().contains("good morning") {}

    let bot = ada.ok("bot.create", json!({"name": "echo"})).await["user"].take();
    assert!(ada.refusal("bot.webhook", json!({"bot": bot, "url": url})).await.contains("not encrypted"));
    node.drain().await;
}
