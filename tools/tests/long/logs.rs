//! Tests the JSON logs of a standalone gateway and its core node, at the most detailed level.

use std::io::{Read, Write};
use std::net::TcpStream;

use base64::Engine;
use serde_json::{Value, json};

use crate::support::ports::free_addresses;
use crate::support::server::Server;
use crate::support::test_node::TestNode;

const PASSWORD: &str = "seeded-password-7f3a";
const NEW_PASSWORD: &str = "seeded-new-password-91bc";
const WRONG_PASSWORD: &str = "seeded-wrong-password-55de";
const FORGED_TOKEN: &str = "seeded-forged-token-c0de";
const MESSAGE: &str = "seeded-message-body-2e71";
const WEBHOOK_SECRET: &str = "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

#[test]
fn events_are_json_and_share_a_request_id_between_gateway_and_core_and_hold_no_secrets() {
    let mut env = TestNode::unstarted(tempfile::tempdir().unwrap());
    let [link, clients, http, core_clients, core_http] = free_addresses();
    let (data, core_listen) = (env.data(), format!("core.listen={link}"));
    let storage = ["--dev", "--data-dir", data.to_str().unwrap()];
    // Development mode logs text by default. The gateway is not in that mode, so it must choose JSON by itself.
    let core_settings = ["--set", &core_listen, "--set", "log.format=json"];
    let (core, mut core_log) = start(&env, &core_clients, &core_http, &[&storage[..], &core_settings].concat());
    let (gateway, mut gateway_log) = start(&env, &clients, &http, &["--roles", "gateway", "--core", &link]);
    env.listen = clients;

    let tokens = use_secrets(&env, &http);
    // This request comes last, and marks the end of both logs.
    post(&http, "account.external", "", &json!({ "token": FORGED_TOKEN }));
    core_log.extend(core.lines_until("account.external"));
    gateway_log.extend(gateway.lines_until("account.external"));

    let seeded = [PASSWORD, NEW_PASSWORD, WRONG_PASSWORD, FORGED_TOKEN, MESSAGE, WEBHOOK_SECRET];
    for spelling in seeded.into_iter().chain(tokens.iter().map(String::as_str)).flat_map(spellings) {
        let leak = core_log.iter().chain(&gateway_log).find(|line| line.contains(&spelling));
        assert_eq!(leak, None, "{spelling} is in a log");
    }
    let (core_events, gateway_events) = (events(&core_log), events(&gateway_log));
    for operation in ["account.register", "account.login", "message.send"] {
        let ids = request_ids(&gateway_events, operation);
        assert!(!ids.is_empty(), "the gateway logged no {operation}");
        assert_eq!(ids, request_ids(&core_events, operation), "{operation}");
    }
}

/// Starts a server, and returns it with its log up to the startup message.
fn start(env: &TestNode, clients: &str, http: &str, args: &[&str]) -> (Server, Vec<String>) {
    let server = Server::spawn(env.server_at(clients, http, &[args, &["--set=log.level=trace"]].concat()));
    let log = server.lines_until(" is ready");
    (server, log)
}

/// Makes accepted and refused requests that hold secrets, over TCP and HTTP. Returns the tokens that were issued.
fn use_secrets(env: &TestNode, http: &str) -> Vec<String> {
    env.run_with_input(&["register", "dora", "--password-stdin"], PASSWORD.as_bytes()).done();
    env.run_with_input(&["login", "dora", "--password-stdin"], WRONG_PASSWORD.as_bytes()).ended_with(3);
    env.run_with_input(&["login", "dora", "--password-stdin"], PASSWORD.as_bytes()).done();
    env.run(&["send", "--to", "bob", MESSAGE]).done();
    assert_eq!(env.run(&["history", "--with", "bob", "-o", "json"]).done().texts(), [MESSAGE]);
    let (data, secret) = (env.data(), format!("whsec_{WEBHOOK_SECRET}"));
    let webhook = ["webhook", "set", "x", "not a url", "--secret-stdin", "--data-dir", data.to_str().unwrap()];
    env.run_with_input(&webhook, secret.as_bytes()).ended_with(3);

    let first = post(http, "account.login", "", &json!({ "name": "dora", "password": PASSWORD }));
    let second = post(http, "account.refresh", "", &json!({ "refresh_token": first["refresh_token"] }));
    let token = |reply: &Value, name: &str| reply[name].as_str().unwrap_or_else(|| panic!("{reply}")).to_owned();
    post(http, "account.password", FORGED_TOKEN, &json!({ "old": PASSWORD, "new": NEW_PASSWORD }));
    post(http, "account.password", &token(&second, "access_token"), &json!({ "old": PASSWORD, "new": NEW_PASSWORD }));
    token(&post(http, "account.login", "", &json!({ "name": "dora", "password": NEW_PASSWORD })), "access_token");
    [first, second].iter().flat_map(|reply| [token(reply, "access_token"), token(reply, "refresh_token")]).collect()
}

fn post(http: &str, operation: &str, token: &str, body: &Value) -> Value {
    let (mut stream, body) = (TcpStream::connect(http).unwrap(), body.to_string());
    let headers = format!("Host: x\r\nConnection: close\r\nAuthorization: Bearer {token}\r\n");
    write!(stream, "POST /v1/{operation} HTTP/1.1\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

/// The ways in which a secret could appear: as text, as a list of bytes, in hexadecimal or in base64.
fn spellings(secret: &str) -> [String; 4] {
    let bytes = format!("{:?}", secret.as_bytes()).trim_matches(['[', ']']).to_owned();
    let hex = secret.bytes().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
    [secret.to_owned(), bytes, hex, base64::engine::general_purpose::STANDARD_NO_PAD.encode(secret)]
}

/// Parses every line of a log, except the startup message.
fn events(log: &[String]) -> Vec<Value> {
    let lines = log.iter().filter(|line| !line.starts_with("skein ") && !line.starts_with("  "));
    let parse = |line: &String| {
        let event: Value = serde_json::from_str(line).unwrap_or_else(|_| panic!("not JSON: {line}"));
        assert!(["timestamp", "level", "target"].iter().all(|field| event[field].is_string()), "{line}");
        event
    };
    lines.map(parse).collect()
}

/// The ids of the requests for `operation` that were answered without an error.
fn request_ids<'a>(events: &'a [Value], operation: &str) -> Vec<&'a str> {
    let is_wanted = |event: &&Value| event["span"]["operation"] == operation && event["message"] == "request answered";
    events.iter().filter(is_wanted).map(|event| event["span"]["request_id"].as_str().unwrap()).collect()
}
