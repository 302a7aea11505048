//! `skein check` and `skein debug bundle`, on a stopped and on a running production node.

use std::fs::Permissions;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use serde_json::Value;

use crate::support::binary::skein_binary;
use crate::support::ports::free_addresses;
use crate::support::search::secret;
use crate::support::server::Server;
use crate::support::test_node::{CommandOutput, TestNode, run_to_exit, snapshot, unconfigured};

/// A production node's keys and configuration file.
struct Machine {
    env: TestNode,
    config: PathBuf,
    listen: String,
}

impl Machine {
    /// `sections` is appended to the configuration file.
    fn new(env: TestNode, sections: &str) -> Machine {
        let ([listen, http], config, data) = (free_addresses(), env.path("skein.toml"), env.data());
        let keys = format!("data_dir = {data:?}\nlisten = {listen:?}\nhttp = {http:?}\nshards = 2\n");
        std::fs::write(&config, format!("{keys}[journal]\nfile_bytes = \"4MiB\"\n{sections}")).unwrap();
        env.run(&["config", "init-keys", "--data-dir", data.to_str().unwrap()]).done();
        Machine { env, config, listen }
    }

    fn start(&self) -> Server {
        Server::start(self.env.skein(&["server", "--config", self.config.to_str().unwrap()]))
    }

    fn run(&self, args: &[&str]) -> CommandOutput {
        self.env.run(&[args, &["--config", self.config.to_str().unwrap(), "-o", "json"]].concat())
    }
}

fn assert_finding(output: &CommandOutput, check: &str, result: &str, words: &str) {
    let matches = |row: &Value| {
        row["check"] == check && row["result"] == result && row["detail"].as_str().unwrap().contains(words)
    };
    assert!(output.json().iter().any(matches), "no {check} {result} {words:?} in {output}");
}

/// Writes a certificate that expires at the start of `year`, and returns the settings that use it.
fn write_certificate(dir: &Path, year: i32) -> [String; 2] {
    let mut params = rcgen::CertificateParams::new(["chat.example.org".to_owned()]).unwrap();
    (params.not_before, params.not_after) = (rcgen::date_time_ymd(2020, 1, 1), rcgen::date_time_ymd(year, 1, 1));
    let key = rcgen::KeyPair::generate().unwrap();
    [("cert", params.self_signed(&key).unwrap().pem()), ("key", key.serialize_pem())].map(|(name, pem)| {
        let file = dir.join(format!("{name}-{year}.pem"));
        std::fs::write(&file, pem).unwrap();
        format!("tls.{name} = {file:?}")
    })
}

#[test]
fn check_passes_a_sound_node_and_names_each_fault() {
    let env = TestNode::unstarted(tempfile::tempdir().unwrap());
    let [cert, key] = write_certificate(env.dir.path(), 2099).map(|line| line.replace("tls.", ""));
    let machine = Machine::new(env, &format!("[tls]\nhttps = true\n{cert}\n{key}\n"));
    let before = snapshot(&machine.env.data());
    let stopped = machine.run(&["check"]).done();
    assert_finding(&stopped, "certificates", "ok", "tls.cert is valid until 2099-01-01");
    assert_finding(&stopped, "ports", "ok", "is free");
    assert_finding(&stopped, "versions", "skipped", "not running");
    assert!(stopped.json().iter().any(|row| row["check"] == "fsync"), "{stopped}");
    assert_eq!(snapshot(&machine.env.data()), before);

    let server = machine.start();
    let running = machine.run(&["check"]).done();
    assert_finding(&running, "ports", "ok", "the node is running");
    assert_finding(&running, "versions", "ok", env!("CARGO_PKG_VERSION"));
    drop(server);

    let _taken = TcpListener::bind(&machine.listen).unwrap();
    let lock_file = std::fs::File::open(machine.env.data().join("skein.lock")).unwrap();
    lock_file.set_modified(SystemTime::now() + Duration::from_secs(3600)).unwrap();
    let [cert, key] = write_certificate(machine.env.dir.path(), 2021).map(|line| line.replace('"', ""));
    let mut command = unconfigured("sh");
    command.args(["-c", "ulimit -n 100 && exec \"$@\"", "sh", skein_binary(), "check", "-o", "json"]);
    command.args(["--set", &cert, "--set", &key, "--config"]).arg(&machine.config);
    let faulty = run_to_exit(command, b"").ended_with(1);
    assert_finding(&faulty, "certificates", "failed", "expired at 2021-01-01");
    assert_finding(&faulty, "open files", "failed", "the limit of 100");
    assert_finding(&faulty, "ports", "failed", &format!("listen {} is in use", machine.listen));
    assert_finding(&faulty, "clock", "failed", "earlier than when the node last ran");
    assert!(faulty.stderr_text().contains("certificates, open files, ports, clock"), "{faulty}");
}

fn read_bundle(dir: &Path) -> String {
    snapshot(dir).into_values().map(|(bytes, _)| String::from_utf8(bytes).unwrap()).collect()
}

#[test]
fn a_bundle_describes_the_node_and_holds_none_of_its_secrets() {
    let env = TestNode::unstarted(tempfile::tempdir().unwrap());
    let seeded = ["invite", "url", "header", "file", "password", "message", "pasted", "variable"].map(secret);
    let [invite, in_url, in_header, in_file, password, message, pasted, variable] = seeded.each_ref();
    let webhook = "c2VlZGVkLXdlYmhvb2stc2VjcmV0LTMyLWJ5dGVzISE=";
    let receiver = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/{in_url}", receiver.local_addr().unwrap());
    let secret_file = env.path("provider-secret");
    std::fs::write(&secret_file, in_file).unwrap();
    std::fs::set_permissions(&secret_file, Permissions::from_mode(0o600)).unwrap();
    let sections = format!(
        "[cluster]\nzone = \"east\"\n[auth]\nregistration = \"invite\"\ninvite_codes = [{invite:?}]\n\
         [push.providers.vendor]\nkind = \"http\"\nurl = {url:?}\nsecret_file = {secret_file:?}\n\
         headers = [\"x-api-key: {in_header}\"]\nbody = '{{\"to\": \"${{token}}\"}}'\n"
    );
    let machine = Machine::new(env, &sections);
    let server = machine.start();
    let data = machine.env.data();
    let run = |args: &[&str], input: &str| {
        machine.env.run_with_input(&[args, &["--server", &machine.listen]].concat(), input.as_bytes()).done()
    };
    let admin = |args: &[&str], input: &str| run(&[args, &["--data-dir", data.to_str().unwrap()]].concat(), input);
    admin(&["webhook", "set", "archive", &url, "--events", "messages", "--secret-stdin"], webhook);
    for name in ["bob", "alice"] {
        run(&["register", name, "--invite", invite, "--password-stdin"], password);
    }
    run(&["send", "--to", "bob", message], "");
    let service_key = admin(&["service-key", "create", "app", "--scope", "users", "-o", "json"], "").json().remove(0);

    let (first, second) = (machine.env.path("running"), machine.env.path("stopped"));
    let mut command = machine.env.skein(&["debug", "bundle", "--config", machine.config.to_str().unwrap(), "--out"]);
    command.arg(&first).env("SKEIN_TOKEN", variable);
    run_to_exit(command, b"").done();
    drop(server);
    let misplaced = format!("push.providers.vendor.secret_file={pasted}");
    assert_finding(&machine.run(&["check", "--set", &misplaced]).ended_with(1), "files", "failed", pasted);
    machine.run(&["debug", "bundle", "--set", &misplaced, "--out", second.to_str().unwrap()]).done();
    machine.run(&["debug", "bundle", "--out", second.to_str().unwrap()]).ended_with(1);

    let (running, stopped) = (read_bundle(&first), read_bundle(&second));
    for words in
        ["\"zone\": \"east\"", "skein_messages_stored_total", "\"known_level\"", "keys/admin.pem", "durability"]
    {
        assert!(running.contains(words), "the bundle lacks {words}");
    }
    assert!(!first.join("missing.txt").exists() && stopped.contains("metrics.txt: the node is not running"));
    let keys = ["admin", "token"].map(|name| std::fs::read_to_string(data.join(format!("keys/{name}.pem"))).unwrap());
    let key_lines = keys.iter().flat_map(|pem| pem.lines()).filter(|line| line.len() > 40 && !line.contains(' '));
    // Every token is a JSON Web Token, whose header begins with these characters.
    let secrets: Vec<&str> =
        key_lines.chain(["SECRET-", "eyJ", webhook, service_key["key"].as_str().unwrap()]).collect();
    assert!(secrets.len() >= 6, "{secrets:?}");
    for secret in secrets {
        assert!(!running.contains(secret) && !stopped.contains(secret), "the bundle contains {secret}");
    }
}
