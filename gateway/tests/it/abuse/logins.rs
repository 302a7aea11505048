//! Password guessing and registration.

use std::cell::Cell;

use futures::future::join_all;

use super::*;
use crate::raw::{hello, new_id};

/// Logs in from another address while 50 connections from 127.0.0.`host`, and 10 HTTP clients, guess a password.
/// Returns how many guesses were checked, and how many `limit` has refused.
async fn correct_logins_succeed_during_guessing(server: Server, host: u8, limit: &str) -> (u32, u32) {
    let (is_over, wrong, refused) = (Cell::new(false), Cell::new(0), Cell::new(0));
    let failures = server.metric("skein_login_failures_total").await;
    let under_way = tokio::sync::Notify::new();
    let count = |is_refused: bool| {
        let counter = if is_refused { &refused } else { &wrong };
        counter.set(counter.get() + 1);
        if wrong.get() >= 10 {
            under_way.notify_one();
        }
    };
    let guess = || async {
        let mut raw = server.connect(host).await;
        while !is_over.get() {
            raw.send(Operation::Login, &proto::Login { name: "alice".into(), password: "a guess".into() }).await;
            match raw.frame().await.filter(|frame| frame.header.operation == Operation::Login.number()) {
                Some(frame) => match code(prost::Message::decode(frame.body).unwrap()) {
                    Code::Timeout => {}
                    code => count(code == Code::RateLimited),
                },
                None => raw = server.connect(host).await,
            }
        }
    };
    let guess_over_http = || async {
        while !is_over.get() {
            count(server.http_login(host, "", "alice", "a guess").await == 429);
        }
    };
    let log_in = async {
        under_way.notified().await;
        for name in ["alice", "bob", "alice", "bob"] {
            let password = format!("{name}-demo");
            assert_eq!(login(&mut server.connect(3).await, name, &password).await.unwrap().name, name);
            assert_eq!(server.http_login(4, "", name, &password).await, 200);
        }
        is_over.set(true);
    };
    tokio::join!(join_all((0..50).map(|_| guess())), join_all((0..10).map(|_| guess_over_http())), log_in);
    assert!(server.metric("skein_login_failures_total").await >= failures + 10);
    let limited = server.metric(&format!("skein_rate_limited_total{{limit=\"{limit}\"}}")).await;
    assert!(limited >= u64::from(refused.get()));
    server.stop().await;
    (wrong.get(), refused.get())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_limits_password_guessing_without_locking_out_the_real_user() {
    let server = Server::node().await;
    assert!(correct_logins_succeed_during_guessing(server, 2, "address_account_login_failures").await.1 > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_gateway_limits_password_guessing_without_locking_out_the_real_user() {
    let server = Server::standalone_gateway().await;
    assert!(correct_logins_succeed_during_guessing(server, 2, "address_account_login_failures").await.1 > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn password_guessing_from_a_shared_address_is_refused_only_past_the_accounts_limit_and_locks_no_user_out() {
    let server = Server::node().await;
    let (checked, refused) = correct_logins_succeed_during_guessing(server, 1, "account_login_failures").await;
    assert!(refused == 0 || checked >= 100, "{refused} were refused after {checked}");
}

/// Repeats a request that fails with `wrong` until it is refused, and returns how often it failed.
async fn count_failures_until_limited(
    raw: &mut Raw,
    operation: Operation,
    body: &impl prost::Message,
    wrong: Code,
) -> usize {
    for failed in 0..20 {
        let error = raw.call::<proto::Ping>(operation, body).await.unwrap_err();
        if code(error.clone()) != wrong {
            assert!(error.retry_after_ms > 0);
            assert_eq!(code(error), Code::RateLimited);
            return failed;
        }
    }
    panic!("{} is not limited", operation.name());
}

#[tokio::test(flavor = "multi_thread")]
async fn every_operation_that_checks_a_password_limits_failures() {
    let server = Server::node_with_config(|config| {
        config.auth.registration = gateway::config::Registration::Invite;
        config.auth.invite_codes = vec!["spring".into()];
    })
    .await;
    let token = login(&mut server.connect(1).await, "alice", "alice-demo").await.unwrap().access_token;
    let mut raw = server.connect(2).await;
    raw.hello(hello(&token)).await;
    let guess = || "a wrong guess".to_owned();
    let register = proto::Register { name: "zoe".into(), password: guess(), request_id: new_id(), invite: guess() };
    assert_eq!(count_failures_until_limited(&mut raw, Operation::Register, &register, Code::BadInvite).await, 10);
    let unknown = proto::Login { name: "nobody".into(), password: guess() };
    assert_eq!(count_failures_until_limited(&mut raw, Operation::Login, &unknown, Code::BadCredentials).await, 10);
    let change = proto::ChangePassword { old: guess(), new: guess(), ..Default::default() };
    assert_eq!(
        count_failures_until_limited(&mut raw, Operation::ChangePassword, &change, Code::BadCredentials).await,
        10
    );
    let delete = proto::DeleteAccount { password: guess(), ..Default::default() };
    assert_eq!(
        count_failures_until_limited(&mut raw, Operation::DeleteAccount, &delete, Code::BadCredentials).await,
        0
    );
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_registers_a_hundred_accounts_and_then_must_wait() {
    let server = Server::node().await;
    let register = async |host: u8, number: usize| {
        let body = json!({"name": format!("user-{number}"), "password": "long enough"});
        server.post(host, "account.register", "", body).await.0
    };
    let mut registered = 0;
    while register(2, registered).await == 200 {
        registered += 1;
        assert!(registered < 120);
    }
    assert!(registered >= 100, "{registered}");
    assert_eq!((register(3, 200).await, server.http_login(2, "", "user-0", "long enough").await), (200, 200));
    assert!(server.metric("skein_rate_limited_total{limit=\"address_registrations\"}").await > 0);
    server.stop().await;
}
