//! Tests TLS from the command line. A client that trusts the certificate connects, and any other client gets an error
//! that explains the fix.

use std::path::{Path, PathBuf};

use crate::support::test_node::{CommandOutput, TestNode, run_to_exit};

/// A self-signed certificate for these names, and its key.
fn write_self_signed_certificate(dir: &Path, name: &str, names: &[&str]) -> (PathBuf, PathBuf) {
    let made =
        rcgen::generate_simple_self_signed(names.iter().map(|name| name.to_string()).collect::<Vec<_>>()).unwrap();
    let (cert, key) = (dir.join(format!("{name}.pem")), dir.join(format!("{name}.key")));
    std::fs::write(&cert, made.cert.pem()).unwrap();
    std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
    (cert, key)
}

/// Starts a node with a TLS certificate for localhost. Also returns the certificate's path.
fn start_tls_node() -> (TestNode, String) {
    let dir = tempfile::tempdir().unwrap();
    let (cert, key) = write_self_signed_certificate(dir.path(), "node", &["localhost"]);
    let set = |name: &str, path: &Path| ["--set".to_owned(), format!("{name}={}", path.display())];
    let args = [set("tls.cert", &cert), set("tls.key", &key)].concat();
    let mut env = TestNode::with(dir, args);
    env.listen = env.listen.replace("127.0.0.1", "localhost");
    (env, cert.to_str().unwrap().to_owned())
}

fn sign_in(env: &TestNode, more: &[&str]) -> CommandOutput {
    env.run_with_input(&[&["login", "alice", "--password-stdin"], more].concat(), b"alice-demo\n")
}

/// Checks the exit code, and that a one-line error gives the problem and the remedy.
fn assert_refused(answer: CommandOutput, code: i32, words: &[&str]) {
    let answer = answer.ended_with(code);
    let stderr_text = answer.stderr_text();
    assert!(words.iter().all(|words| stderr_text.contains(words)), "{answer}");
    assert_eq!(stderr_text.lines().count(), 1, "{answer}");
}

#[test]
fn a_client_that_trusts_the_certificate_signs_in_sends_and_reads() {
    let (env, cert) = start_tls_node();
    sign_in(&env, &["--tls", "--ca", &cert]).done();
    // The address and the trusted certificate are saved with the sign-in.
    env.run(&["send", "--to", "bob", "in private"]).done();
    let lines = (0..3000).map(|n| format!("line {n}\n")).collect::<String>();
    env.run_with_input(&["send", "--to", "bob"], lines.as_bytes()).done();
    let read = env.run(&["history", "--with", "bob", "--limit", "5000", "-o", "json"]).done().texts();
    assert_eq!((read.len(), read[0].as_str(), read[3000].as_str()), (3001, "in private", "line 2999"));
    assert_eq!(env.run(&["tail", "--with", "bob", "--once", "-o", "json"]).done().texts().last(), read.last());
    // Commands with a minted token or the admin key use no saved profile, so each needs `--ca`.
    let data = env.data();
    let minted = env.run(&["token", "mint", "bob", "--ca", &cert, "--data-dir", data.to_str().unwrap()]).done();
    let mut command = env.skein(&["history", "--with", "alice", "--newest", "--limit", "1", "-o", "json"]);
    command.env("SKEIN_TOKEN", minted.stdout_text()).env("SKEIN_CA", &cert);
    assert_eq!(run_to_exit(command, b"").done().texts(), ["line 2999"]);
}

#[test]
fn an_untrusted_certificate_is_reported_with_a_remedy() {
    let (env, cert) = start_tls_node();
    // The exit code depends on whether the machine has a system trust store, so two codes are accepted. In neither case
    // is the certificate trusted.
    let strangers = sign_in(&env, &["--tls"]);
    let stderr_text = strangers.stderr_text();
    assert!(matches!(strangers.0.status.code(), Some(1 | 4)) && stderr_text.contains("--ca FILE"), "{stderr_text}");
    let (other, _) = write_self_signed_certificate(env.dir.path(), "other", &["localhost"]);
    assert_refused(sign_in(&env, &["--ca", other.to_str().unwrap()]), 4, &["not trusted", "--ca FILE"]);
    // The certificate is not valid for the host name that the client connects to.
    let by_number = env.listen.replace("localhost", "127.0.0.1");
    assert_refused(sign_in(&env, &["--ca", &cert, "--server", &by_number]), 4, &["not trusted", "127.0.0.1"]);
    assert_refused(sign_in(&env, &["--ca", "nowhere.pem"]), 1, &["nowhere.pem", "--ca FILE"]);
}

#[test]
fn plain_tcp_to_a_tls_port_is_reported() {
    let (env, cert) = start_tls_node();
    assert_refused(sign_in(&env, &[]), 4, &["the server requires TLS", "--ca FILE", "--tls"]);
    let data = env.data();
    let health = env.run(&["health", "--data-dir", data.to_str().unwrap()]);
    assert_refused(health, 4, &["the server requires TLS", "--ca FILE"]);
    // A client session must also report the error at once, instead of reconnecting for a long time.
    let token = env.run(&["token", "mint", "bob", "--ca", &cert, "--data-dir", data.to_str().unwrap()]).done();
    for args in [&["send", "--to", "alice", "hi"][..], &["tail"], &["chat", "--with", "alice"]] {
        let mut plain = env.skein(args);
        plain.env("SKEIN_TOKEN", token.stdout_text());
        assert_refused(run_to_exit(plain, b""), 4, &["the server requires TLS"]);
    }
}

#[test]
fn tls_to_a_plain_port_is_reported() {
    let env = TestNode::new();
    let (cert, _) = write_self_signed_certificate(env.dir.path(), "node", &["localhost"]);
    let cert = cert.to_str().unwrap();
    assert_refused(sign_in(&env, &["--ca", cert]), 4, &["does not speak TLS", "omit --tls and --ca"]);
    sign_in(&env, &[]).done();
}

#[test]
fn load_generators_use_tls_and_commands_of_a_server_refuse_its_options() {
    let (env, cert) = start_tls_node();
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/sample/sample.jsonl");
    let data = env.data();
    let data = data.to_str().unwrap();
    // Each fails if a message is lost or altered. A frame of 256 messages takes several TLS records.
    let send = "bench send --connections 2 --conversations 2 --batch 256 --seconds 0.2 --warmup 0 --no-baselines";
    for args in [vec!["replay", sample], send.split(' ').collect()] {
        env.run(&[&args[..], &["--data-dir", data, "--ca", &cert]].concat()).done();
    }
    assert_refused(env.run(&["replay", sample, "--data-dir", data]), 4, &["the server requires TLS"]);
    // `--tls` and `--ca` are client options, and do not configure a node's own certificate.
    for args in [&["server", "--dev", "--tls"][..], &["config", "check", "--ca", &cert], &["--tls", "demo"]] {
        assert_refused(env.run(args), 2, &["tls.cert=FILE"]);
    }
}

#[test]
fn an_unusable_certificate_is_reported_by_config_check_and_at_startup() {
    let dir = tempfile::tempdir().unwrap();
    let (cert, key) = write_self_signed_certificate(dir.path(), "one", &["localhost"]);
    let (_, other) = write_self_signed_certificate(dir.path(), "two", &["localhost"]);
    let env = TestNode::unstarted(dir);
    let data = env.data();
    let with = |command: &[&str], cert: &Path, key: &Path| {
        let (cert, key) = (format!("tls.cert={}", cert.display()), format!("tls.key={}", key.display()));
        env.run(&[command, &["--set", &cert, "--set", &key, "--data-dir", data.to_str().unwrap()]].concat())
    };
    let start = ["server", "--dev", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0"];
    let check = ["config", "check", "--dev"];
    for command in [&check[..], &start] {
        assert_refused(with(command, &cert, &other), 1, &["one.pem", "two.key", "correct tls.cert and tls.key"]);
        assert_refused(with(command, &dir_of(&cert).join("none.pem"), &key), 1, &["none.pem"]);
    }
    with(&check, &cert, &key).done();
}

fn dir_of(path: &Path) -> &Path {
    path.parent().unwrap()
}

#[test]
fn a_command_that_is_pointed_at_the_http_port_says_so() {
    let env = TestNode::new();
    let (http, data) = (env.http.clone(), env.data());
    let words = ["its HTTP port", "--server ADDR"];
    assert_refused(sign_in(&env, &["--server", &http]), 4, &words);
    assert_refused(env.run(&["health", "--server", &http, "--data-dir", data.to_str().unwrap()]), 4, &words);
    // A client session must also report the error at once, instead of reconnecting for a long time.
    let token = env.run(&["token", "mint", "bob", "--data-dir", data.to_str().unwrap()]).done();
    let mut tail = env.skein(&["tail", "--server", &http]);
    tail.env("SKEIN_TOKEN", token.stdout_text());
    assert_refused(run_to_exit(tail, b""), 4, &words);
}
