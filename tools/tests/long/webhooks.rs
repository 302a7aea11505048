//! Tests that a real node sends webhooks, push notifications and pre-send hook requests over HTTPS, even when the node
//! or the receiver is killed.

use std::io::{BufReader, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread::JoinHandle;
use std::time::{SystemTime, UNIX_EPOCH};

use fanout::push::webhook::{Secrets, Signature};
use logstore::id::TimeMs;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::Value;
use skein_test_support::{TIMEOUT, reserve_port, wait_for_blocking};

use crate::support::http::{header, read_http_request, self_signed_server};
use crate::support::server::Server;
use crate::support::test_node::{CommandOutput, TestNode};

const SECRET: &[u8] = b"whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n";

/// The receiver's state, which survives its restarts.
pub struct ReceiverState {
    tls: Arc<ServerConfig>,
    told: mpsc::Sender<(String, Value)>,
    pub status: AtomicU16,
    /// Builds the response body for a request. If it returns `None`, the receiver never responds.
    pub says: Mutex<fn(&Value) -> Option<String>>,
    /// If set, the next request is received but not answered.
    dies: AtomicBool,
    streams: Mutex<Vec<TcpStream>>,
}

/// A webhook receiver that can be killed and restarted.
pub struct Receiver {
    address: SocketAddr,
    pub ca_file: PathBuf,
    pub answering: Arc<ReceiverState>,
    pub told: mpsc::Receiver<(String, Value)>,
    life: Option<(Arc<AtomicBool>, JoinHandle<()>)>,
}

impl Receiver {
    pub fn start(dir: &Path) -> Receiver {
        let ca_file = dir.join("receiver.pem");
        let tls = self_signed_server(&ca_file);
        let (send, told) = mpsc::channel();
        let (status, dies, streams) = (AtomicU16::new(204), AtomicBool::new(false), Mutex::default());
        let says: fn(&Value) -> Option<String> = |_| Some(String::new());
        let answering = Arc::new(ReceiverState { tls, told: send, status, says: Mutex::new(says), dies, streams });
        let address = reserve_port();
        let mut receiver = Receiver { address, ca_file, answering, told, life: None };
        receiver.open();
        receiver
    }

    pub fn url(&self) -> String {
        format!("https://{}/told", self.address)
    }

    /// Starts listening. A restart reuses the address.
    fn open(&mut self) {
        let listener = TcpListener::bind(self.address).unwrap();
        let (is_over, answering) = (Arc::new(AtomicBool::new(false)), self.answering.clone());
        let over = is_over.clone();
        let accepting = std::thread::spawn(move || {
            for stream in listener.incoming().map(Result::unwrap) {
                if over.load(Ordering::SeqCst) {
                    return;
                }
                answering.streams.lock().unwrap().push(stream.try_clone().unwrap());
                let answering = answering.clone();
                std::thread::spawn(move || answering.serve(stream));
            }
        });
        self.life = Some((is_over, accepting));
    }

    /// Simulates a kill of the receiver's process.
    fn kill(&mut self) {
        let (is_over, accepting) = self.life.take().unwrap();
        is_over.store(true, Ordering::SeqCst);
        drop(TcpStream::connect(self.address));
        accepting.join().unwrap();
        for stream in self.answering.streams.lock().unwrap().drain(..) {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// Waits for the next request, and returns its webhook id and body.
    pub fn next(&self) -> (String, Value) {
        self.told.recv_timeout(TIMEOUT).expect("nothing is told")
    }

    /// Collects a conversation's webhook events, each with its seq_id, until the event for seq_id `last` arrives.
    fn events_until(&self, conversation: &str, last: u64) -> Vec<(u64, String)> {
        let mut seqs = Vec::new();
        while seqs.last().is_none_or(|(seq, _)| *seq != last) {
            let (_, body) = self.next();
            for event in body["events"].as_array().unwrap() {
                if event["record"]["conversation"] == conversation {
                    seqs.push((event["record"]["seq_id"].as_u64().unwrap(), json_string(&event["position"])));
                }
            }
        }
        seqs
    }
}

impl ReceiverState {
    /// Serves one connection until either side closes it.
    fn serve(&self, stream: TcpStream) {
        let connection = ServerConnection::new(self.tls.clone()).unwrap();
        let mut stream = BufReader::new(StreamOwned::new(connection, stream));
        while let Some((head, body)) = read_http_request(&mut stream) {
            let [id, timestamp, signatures] =
                ["webhook-id", "webhook-timestamp", "webhook-signature"].map(|name| header(&head, name));
            let signature = Signature { id: id.clone(), timestamp, signatures };
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
            let secrets = Secrets::read(str::from_utf8(SECRET).unwrap()).unwrap();
            assert!(secrets.have_signed(&signature, &body, TimeMs(now)), "{head}");
            // Read the HTTP status to return before handing the request to the test, so that a status the test sets
            // afterwards applies only to the next request.
            let status = self.status.load(Ordering::SeqCst);
            let told: Value = serde_json::from_slice(&body).unwrap();
            let respond = *self.says.lock().unwrap();
            let says = respond(&told);
            let _ = self.told.send((id, told));
            if self.dies.swap(false, Ordering::SeqCst) {
                return;
            }
            let Some(says) = says else {
                loop {
                    std::thread::park();
                }
            };
            let answer = format!("HTTP/1.1 {status} x\r\ncontent-length: {}\r\n\r\n{says}", says.len());
            if stream.get_mut().write_all(answer.as_bytes()).is_err() {
                return;
            }
        }
    }
}

fn json_string(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

/// Starts a webhook receiver, and a node that trusts the receiver's TLS certificate.
pub fn start_node_and_receiver(more: impl FnOnce(&Path, &Receiver) -> Vec<String>) -> (TestNode, Receiver) {
    let dir = tempfile::tempdir().unwrap();
    let receiver = Receiver::start(dir.path());
    let args = more(dir.path(), &receiver);
    let trusted = ["--set".to_owned(), format!("webhook.ca_file={}", receiver.ca_file.display())];
    (TestNode::with(dir, [&trusted[..], &args].concat()), receiver)
}

/// The settings that point a configuration section at the receiver.
pub fn receiver_config_args(section: &str, (dir, receiver): (&Path, &Receiver), more: &[(&str, &str)]) -> Vec<String> {
    let secret = dir.join("secret");
    std::fs::write(&secret, SECRET).unwrap();
    std::fs::set_permissions(&secret, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    let known = [
        ("url", receiver.url()),
        ("ca_file", receiver.ca_file.display().to_string()),
        ("secret_file", secret.display().to_string()),
    ];
    let more = more.iter().map(|(key, value)| (*key, value.to_string()));
    let set = |(key, value): (&str, String)| ["--set".to_owned(), format!("{section}.{key}={value}")];
    more.chain(known).flat_map(set).collect()
}

pub fn run_webhook_command(env: &TestNode, args: &[&str]) -> CommandOutput {
    let data = env.data();
    env.run_with_input(&[&["webhook"], args, &["--data-dir", data.to_str().unwrap(), "-o", "json"]].concat(), SECRET)
}

/// Whether every record arrived at least once, and none before its predecessors.
fn all_records_arrived_in_order(told: &[(u64, String)], last: u64) -> bool {
    let mut newest = 0;
    told.iter().all(|(seq, _)| {
        let follows = *seq <= newest + 1;
        newest = newest.max(*seq);
        follows
    }) && newest == last
}

#[test]
fn a_webhook_gets_every_event_in_order_despite_kills_and_can_be_replayed() {
    let (mut env, mut receiver) = start_node_and_receiver(|_, _| Vec::new());
    env.sign_in("alice");
    let url = receiver.url();
    let set = ["set", "archive", &url, "--events", "messages,groups", "--secret-stdin"];
    assert_eq!(run_webhook_command(&env, &set).done().json()[0]["events"], serde_json::json!(["messages", "groups"]));
    let group = json_string(&env.run(&["group", "create", "g", "-o", "json"]).done().json()[0]["conversation"]);
    let say = |env: &TestNode, lines: u64| {
        let lines: String = (0..lines).map(|n| format!("line {n}\n")).collect();
        env.run_with_input(&["send", "--group", &group], lines.as_bytes()).done();
    };
    say(&env, 9);
    let mut told = receiver.events_until(&group, 10);

    // The receiver gets a request, dies before acknowledging it, and then the node is killed too.
    receiver.answering.dies.store(true, Ordering::SeqCst);
    say(&env, 10);
    told.extend(receiver.events_until(&group, 20));
    receiver.kill();
    say(&env, 10);
    env.kill();
    receiver.open();
    env.start();
    told.extend(receiver.events_until(&group, 30));

    // Stop and restart the webhook receiver. The node must resume delivery without being prompted.
    receiver.kill();
    say(&env, 10);
    receiver.open();
    told.extend(receiver.events_until(&group, 40));
    assert!(all_records_arrived_in_order(&told, 40), "{told:?}");

    let (_, position) = told.iter().find(|(seq, _)| *seq == 35).unwrap();
    run_webhook_command(&env, &["replay", "archive", "--from", position]).done();
    let anew = receiver.events_until(&group, 40);
    assert!(anew[0].0 > 30 && anew.iter().any(|(seq, _)| *seq == 35), "not all of it, and not less: {anew:?}");
    run_webhook_command(&env, &["replay", "archive", "--since", "1h"]).done();
    assert!(all_records_arrived_in_order(&receiver.events_until(&group, 40), 40));
}

#[test]
fn a_webhook_that_is_behind_gets_only_what_it_missed_after_a_change_of_the_shard_count() {
    let (mut env, mut receiver) = start_node_and_receiver(|_, _| Vec::new());
    env.sign_in("alice");
    let create =
        |name| json_string(&env.run(&["group", "create", name, "-o", "json"]).done().json()[0]["conversation"]);
    let mut groups = ["a", "b", "c", "d", "e", "f"].map(create);
    receiver.kill();
    run_webhook_command(&env, &["set", "archive", &receiver.url(), "--events", "messages,groups", "--secret-stdin"])
        .done();
    groups.iter().for_each(|group| drop(env.run(&["send", "--group", group, "missed"]).done()));
    env.save(&env.path("backups"));
    env.stop_cluster();
    receiver.open();
    crate::reshard::restart_with_shards(&mut env, 1);
    let mut told = Vec::new();
    while told.len() < groups.len() {
        for event in receiver.next().1["events"].as_array().unwrap() {
            told.push((json_string(&event["record"]["conversation"]), event["record"]["seq_id"].as_u64().unwrap()));
        }
    }
    told.sort();
    groups.sort();
    assert_eq!(told, groups.map(|group| (group, 2)));
}

/// Starts a node whose log the test reads.
fn start_node_with_captured_log(env: &TestNode, receiver: &Receiver) -> Server {
    Server::start(env.server_command(&[&format!("--set=webhook.ca_file={}", receiver.ca_file.display())]))
}

#[test]
fn a_failing_receiver_is_logged_once_with_its_position_and_410_disables_the_webhook() {
    let env = TestNode::unstarted(tempfile::tempdir().unwrap());
    let receiver = Receiver::start(env.dir.path());
    let server = start_node_with_captured_log(&env, &receiver);
    ["alice", "bob"].iter().for_each(|name| env.sign_in(name));
    let url = receiver.url();
    let set = ["set", "archive", &url, "--events", "messages", "--secret-stdin"];
    let is_disabled = |env: &TestNode| run_webhook_command(env, &["list"]).done().json()[0]["disabled"] == true;
    run_webhook_command(&env, &set).done();

    receiver.answering.status.store(400, Ordering::SeqCst);
    env.send("one");
    let (id, body) = receiver.next();
    let position = json_string(&body["events"][0]["position"]);
    receiver.answering.status.store(503, Ordering::SeqCst);
    assert_eq!([receiver.next().0, receiver.next().0], [id.as_str(); 2]);
    assert!(!is_disabled(&env));
    receiver.answering.status.store(410, Ordering::SeqCst);
    for status in ["400", "503", "410 Gone"] {
        let line = server.wait_for_line(&format!("position={position:?}"));
        assert!(line.contains("WARN") && line.contains(status), "{line}");
    }
    assert!(is_disabled(&env));

    // The webhook stays disabled across a restart, and no event is lost meanwhile.
    drop(server);
    receiver.told.try_iter().for_each(drop);
    let _server = start_node_with_captured_log(&env, &receiver);
    env.send("two");
    assert!(is_disabled(&env));
    assert!(receiver.told.try_recv().is_err());
    receiver.answering.status.store(204, Ordering::SeqCst);
    assert_eq!(run_webhook_command(&env, &set).done().json()[0]["disabled"], false);
    let events = receiver.events_until(&json_string(&body["events"][0]["record"]["conversation"]), 2);
    assert!(all_records_arrived_in_order(&events, 2), "{events:?}");
}

#[test]
fn webhooks_are_validated_listed_without_secrets_and_removed() {
    let (env, receiver) = start_node_and_receiver(|_, _| Vec::new());
    run_webhook_command(&env, &["set", "people", &receiver.url(), "--events", "presence", "--secret-stdin"]).done();
    let listed = run_webhook_command(&env, &["list"]).done();
    assert_eq!((&listed.json()[0]["name"], &listed.json()[0]["events"][0]), (&"people".into(), &"presence".into()));
    assert!(!listed.stdout_text().contains("whsec") && !listed.stdout_text().contains("MfKQ"), "{listed}");

    for (url, words) in [
        ("https://ann:hush@example.org/", "must not contain a user name or password"),
        ("http://example.org/", "not encrypted"),
        ("ftp://example.org/", "unsupported URL scheme"),
    ] {
        let refused = run_webhook_command(&env, &["set", "x", url, "--secret-stdin"]).ended_with(3);
        assert!(refused.stderr_text().contains(words) && !refused.stderr_text().contains("hush"), "{refused}");
    }
    let refused = run_webhook_command(&env, &["set", "x", &receiver.url()]).ended_with(3).stderr_text();
    assert!(refused.contains("no secret") && refused.contains("--secret-stdin"), "{refused}");
    run_webhook_command(&env, &["replay", "x", "--since", "1h"]).ended_with(3);
    run_webhook_command(&env, &["replay", "people", "--since", "1h"]).ended_with(3);

    // A user comes online and goes offline.
    env.sign_in("alice");
    let mut tail = env.skein(&["tail"]).stdout(std::process::Stdio::null()).spawn().unwrap();
    let standing = |(_, body): (String, Value)| {
        assert_eq!(body["events"][0]["type"], "user.presence");
        body["events"][0]["presence"]["standing"].as_u64().unwrap_or(0)
    };
    while standing(receiver.next()) != 2 {}
    tail.kill().unwrap();
    tail.wait().unwrap();
    assert_eq!(standing(receiver.next()), 0, "each change is told once");
    assert!(run_webhook_command(&env, &["remove", "people"]).done().json().is_empty());
}

#[test]
fn a_device_is_notified_through_its_provider_until_that_reports_it_gone() {
    let (env, receiver) = start_node_and_receiver(|dir, receiver| {
        receiver_config_args("push.providers.mine", (dir, receiver), &[("kind", "webhook")])
    });
    env.sign_in("alice");
    env.sign_in("bob");
    let register = ["device", "register", "phone", "--provider", "mine", "--token", "of bob", "--profile", "bob"];
    env.run(&register).done();
    let devices = || env.run(&["device", "list", "--profile", "bob", "-o", "json"]).done().json();
    assert_eq!((&devices()[0]["device"], &devices()[0]["provider"]), (&"phone".into(), &"mine".into()));

    env.run(&["send", "--to", "bob", "lunch?", "--profile", "alice"]).done();
    let (_, push) = receiver.next();
    assert_eq!((&push["token"], &push["body"], &push["badge"]), (&"of bob".into(), &"lunch?".into(), &1.into()));

    receiver.answering.status.store(410, Ordering::SeqCst);
    env.run(&["send", "--to", "bob", "hello?", "--profile", "alice"]).done();
    assert_eq!(receiver.next().1["body"], "hello?");
    wait_for_blocking("the device to be removed", || devices().is_empty());
}

#[test]
fn the_pre_send_hook_sees_messages_first_and_can_refuse_them_with_a_reason() {
    let (env, receiver) = start_node_and_receiver(|dir, receiver| {
        receiver_config_args("before_send", (dir, receiver), &[("deadline", "10s")])
    });
    receiver.answering.status.store(200, Ordering::SeqCst);
    *receiver.answering.says.lock().unwrap() = |asked| {
        let verdict = |message: &Value| match message["content"] == "ducks" {
            true => serde_json::json!({"verdict": "refuse", "reason": "no ducks here"}),
            false => serde_json::json!({"verdict": "allow"}),
        };
        let verdicts: Vec<Value> = asked["messages"].as_array().unwrap().iter().map(verdict).collect();
        Some(serde_json::json!({ "verdicts": verdicts }).to_string())
    };
    ["alice", "bob"].iter().for_each(|name| env.sign_in(name));
    env.send("hello");
    let (_, asked) = receiver.next();
    let message = &asked["messages"][0];
    assert_eq!((&message["content"], &message["kind"], &message["edits"]), (&"hello".into(), &1.into(), &0.into()));
    let refused = env.run(&["send", "--to", "bob", "ducks", "--profile", "alice"]).ended_with(3);
    assert!(refused.to_string().contains("declined: no ducks here"), "{refused}");
    assert_eq!(env.texts(), ["hello"]);
}

#[test]
fn sighup_makes_a_webhook_trust_its_new_ca() {
    let env = TestNode::unstarted(tempfile::tempdir().unwrap());
    let receiver = Receiver::start(env.dir.path());
    let new_ca = std::fs::read(&receiver.ca_file).unwrap();
    self_signed_server(&receiver.ca_file);
    let server = start_node_with_captured_log(&env, &receiver);
    run_webhook_command(&env, &["set", "events", &receiver.url(), "--secret-stdin"]).done();
    env.sign_in("alice");
    env.send("hello");
    server.wait_for_line("peer certificate");
    std::fs::write(&receiver.ca_file, new_ca).unwrap();
    server.hang_up();
    assert!(receiver.next().1["events"][0].is_object());
}

#[test]
fn sighup_makes_the_pre_send_hook_sign_with_its_new_secret() {
    let env = TestNode::unstarted(tempfile::tempdir().unwrap());
    let receiver = Receiver::start(env.dir.path());
    let mut command = env.server_command(&[]);
    let settings = [("deadline", "10s"), ("on_failure", "allow")];
    command.args(receiver_config_args("before_send", (env.dir.path(), &receiver), &settings));
    // The receiver reports only requests that are signed with `SECRET`.
    std::fs::write(env.path("secret"), format!("whsec_{}", "A".repeat(44))).unwrap();
    let server = Server::start(command);
    std::fs::write(env.path("secret"), SECRET).unwrap();
    server.hang_up();
    server.wait_for_line("reloaded the certificates");
    env.sign_in("alice");
    env.send("hello");
    assert_eq!(receiver.next().1["messages"][0]["content"], "hello");
}

#[test]
fn an_unanswered_pre_send_hook_refuses_unless_it_is_set_to_allow() {
    let lenient = [("on_failure", "allow"), ("deadline", "50ms")];
    for (settings, refusal) in [(&lenient[..], Value::Null), (&[], Value::from("unchecked"))] {
        let (env, mut receiver) =
            start_node_and_receiver(|dir, receiver| receiver_config_args("before_send", (dir, receiver), settings));
        receiver.answering.status.store(200, Ordering::SeqCst);
        *receiver.answering.says.lock().unwrap() =
            |asked| (asked["messages"][0]["content"] != "slow").then(|| "what?".to_owned());
        env.sign_in("alice");
        let group = json_string(&env.run(&["group", "create", "g", "-o", "json"]).done().json()[0]["conversation"]);
        for how in ["mad", "slow", "dead"] {
            if how == "dead" {
                receiver.kill();
            }
            let message = serde_json::json!({"messages": [{"conversation": group, "content": how}]}).to_string();
            let sent = env.run(&["call", "message.send", &message, "-o", "json"]).done().json();
            assert_eq!(sent[0]["refusals"][0]["error"]["name"], refusal, "{how}: {}", sent[0]);
        }
    }
}

#[test]
fn a_bots_webhook_receives_the_messages_sent_to_the_bot() {
    let near = || ["--set", "webhook.bots_reach_private_addresses=true"].map(str::to_owned).into();
    let (env, receiver) = start_node_and_receiver(|_, _| near());
    ["bob", "alice"].iter().for_each(|name| env.sign_in(name));
    env.run(&["bot", "create", "helper"]).done();
    let url = receiver.url();
    let set = ["bot", "webhook", "helper", &url, "--secret-stdin", "-o", "json"];
    let made = env.run_with_input(&set, SECRET).done().json();
    assert_eq!((&made[0]["webhook"], made[0].get("secret")), (&url.as_str().into(), None));
    env.run(&["send", "--to", "bob", "not for bots"]).done();
    env.run(&["send", "--to", "helper", "what is the time?"]).done();
    let (_, body) = receiver.next();
    assert_eq!(body["events"][0]["record"]["content"], "what is the time?");
    assert!(json_string(&body["webhook"]).starts_with("bot/"), "{body}");
    assert_eq!(env.run(&["bot", "webhook", "helper", "--remove", "-o", "json"]).done().json()[0]["webhook"], "");
}
