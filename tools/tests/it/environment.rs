//! Tests how `skein` handles its environment: mounted volumes, environment variables, the standard streams and changed
//! addresses.

use std::fs::{File, Permissions};
use std::io::Write;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use rustix::process::Signal;
use skein_test_support::wait_for_blocking;

use crate::support::cluster::TestCluster;
use crate::support::ports::free_addresses;
use crate::support::process::{KillOnDrop, send_signal, wait_for_exit_code};
use crate::support::server::Server;
use crate::support::test_node::{CommandOutput, NORMAL_PRIORITY_VARIABLE, TestNode, run_to_exit};

fn unstarted_node() -> TestNode {
    TestNode::unstarted(tempfile::tempdir().unwrap())
}

fn run_with_variables(env: &TestNode, variables: &[(&str, &str)], args: &[&str], input: &[u8]) -> CommandOutput {
    let mut command = env.skein(args);
    command.envs(variables.iter().copied()).current_dir(env.dir.path());
    run_to_exit(command, input)
}

#[test]
fn backup_and_restore_accept_fresh_volumes_and_keys_as_kubernetes_mounts_them() {
    let mut env = TestNode::new();
    env.sign_in("alice");
    env.send("kept");
    let (backups, restored, keys) = (env.path("backups"), env.path("restored"), env.path("restored/keys"));
    [&backups, &restored].into_iter().for_each(|volume| std::fs::create_dir_all(volume.join("lost+found")).unwrap());
    env.save(&backups);
    env.stop();
    std::fs::rename(env.data().join("keys"), &keys).unwrap();
    for (path, mode) in [(keys.clone(), 0o2770), (keys.join("token.pem"), 0o660), (keys.join("admin.pem"), 0o440)] {
        std::fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }
    run_with_variables(&env, &[], &["backup", "restore", "--keep-sessions", "backups", "--data-dir", "restored"], b"")
        .done();
    env.data_at(&restored);
    env.start();
    assert_eq!(env.texts(), ["kept"]);
    assert!(restored.join("lost+found").is_dir());
}

#[test]
fn a_node_starts_with_variables_that_are_injected_unknown_empty_or_numeric_booleans() {
    let env = unstarted_node();
    let mut command = env.server_command(&[]);
    command.envs([("SKEIN_PORT", "tcp://127.0.0.1:1"), ("SKEIN_SERVICE_HOST", "127.0.0.1"), ("SKEIN_VERSION", "7")]);
    command.envs([("SKEIN_TLS", "1"), ("SKEIN_CA", ""), ("SKEIN_CONFIG", "")]);
    // This one node hashes its demo passwords at the default priority.
    command.env_remove(NORMAL_PRIORITY_VARIABLE);
    let server = Server::spawn(command);
    assert!(server.wait_for_line("Kubernetes").contains("SKEIN_SERVICE_HOST"));
    server.wait_for_line("SKEIN_VERSION");
    server.wait_until_ready();
    let health = |tls: &str| {
        let variables = [("SKEIN_TLS", tls), ("SKEIN_DATA_DIR", "data"), ("SKEIN_SERVER", env.listen.as_str())];
        run_with_variables(&env, &variables, &["health", "--admin-key", "data/keys/admin.pem"], b"")
    };
    for off in ["0", "no", ""] {
        health(off).done();
    }
    // With TLS on, the command must fail, because the node has no certificate. The exit code is 4, or 1 if this machine
    // has no trusted root certificates.
    assert!(matches!(health("1").0.status.code(), Some(1 | 4)));
}

#[test]
fn new_profiles_go_to_skein_home_and_earlier_ones_are_still_found() {
    let env = TestNode::new();
    env.sign_in("alice");
    let at_home = |args: &[&str], input: &[u8]| run_with_variables(&env, &[("SKEIN_HOME", "home")], args, input);
    let name = |output: CommandOutput| output.done().json()[0]["name"].clone();
    assert_eq!(name(at_home(&["whoami", "-o", "json"], b"")), "alice");
    at_home(&["login", "bob", "--password-stdin"], b"bob-demo\n").done();
    assert!(env.path("home/bob.json").exists() && !env.path("config/skein/bob.json").exists());
    assert_eq!(name(at_home(&["whoami", "-o", "json"], b"")), "bob");
    assert_eq!(name(at_home(&["whoami", "-o", "json", "--profile", "alice"], b"")), "alice");
    assert_eq!(at_home(&["profiles", "-o", "json"], b"").done().json().len(), 2);
    at_home(&["logout"], b"").done();
    assert!(!at_home(&["whoami"], b"").0.status.success());
    assert_eq!(name(env.run(&["whoami", "-o", "json"])), "alice");
}

#[test]
fn a_relative_ca_path_works_from_any_directory_and_survives_another_login() {
    let dir = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let args = [("cert", made.cert.pem()), ("key", made.signing_key.serialize_pem())].map(|(name, pem)| {
        std::fs::write(dir.path().join(name), pem).unwrap();
        format!("--set=tls.{name}={}", dir.path().join(name).display())
    });
    let env = TestNode::with(dir, args.to_vec());
    for more in [["--ca", "cert"], ["--profile", "alice"]] {
        run_with_variables(&env, &[], &[&["login", "alice", "--password-stdin"], &more[..]].concat(), b"alice-demo\n")
            .done();
        env.run(&["whoami"]).done();
    }
}

fn closed_pipe() -> Stdio {
    std::io::pipe().unwrap().1.into()
}

fn full_disk_output() -> Stdio {
    File::options().write(true).open("/dev/full").unwrap().into()
}

#[cfg(target_os = "linux")]
#[test]
fn a_node_serves_reloads_and_drains_with_a_closed_full_or_unread_stderr() {
    let (_unread, mut stalled) = std::io::pipe().unwrap();
    rustix::io::ioctl_fionbio(&stalled, true).unwrap();
    while stalled.write(&[b'\n'; 4096]).is_ok() {}
    rustix::io::ioctl_fionbio(&stalled, false).unwrap();
    for stderr in [closed_pipe(), full_disk_output(), stalled.into()] {
        let env = unstarted_node();
        let mut node = KillOnDrop(env.server_command(&[]).stdout(closed_pipe()).stderr(stderr).spawn().unwrap());
        wait_for_blocking("the node to listen", || TcpStream::connect(&env.listen).is_ok());
        for signal in [Signal::HUP, Signal::TERM] {
            env.sign_in("alice");
            send_signal(node.0.id(), signal);
        }
        assert_eq!(wait_for_exit_code(&mut node.0), Some(0));
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_command_fails_if_it_cannot_write_results_but_not_on_stderr_errors_or_a_closed_pipe() {
    let env = unstarted_node();
    let full =
        CommandOutput(env.skein(&["config", "print"]).stdout(full_disk_output()).output().unwrap()).ended_with(1);
    assert!(full.stderr_text().starts_with("skein: cannot write to stdout"), "{full}");
    let left = CommandOutput(env.skein(&["config", "print"]).stdout(closed_pipe()).output().unwrap()).done();
    assert_eq!(left.stderr_text(), "");
    for stderr in [closed_pipe, full_disk_output] {
        assert_eq!(env.skein(&["server"]).stderr(stderr()).status().unwrap().code(), Some(2));
        let mut warns = env.skein(&["config", "check", "--dev"]);
        CommandOutput(warns.env("SKEIN_UNKNOWN", "1").stderr(stderr()).output().unwrap()).done();
    }
}

#[test]
fn below_level_5_a_changed_cluster_listen_address_is_reported_by_config_check_and_at_startup() {
    let (cluster, [moved]) =
        (TestCluster::builder().shards(1).level(sequencer::Level::FOURTH).create(), free_addresses());
    let command = |verb: &[&str]| {
        let mut command = cluster.env.skein(verb);
        command.args(["--dev", "--listen", cluster.clients(1), "--http", cluster.http(1)]);
        command.args(["--set", "journal.file_bytes=4MiB", "--set", &format!("cluster.listen={moved}")]);
        command.arg("--data-dir").arg(cluster.data(1));
        command
    };
    let words = format!("cluster.listen is {moved}, but the other nodes connect to this node at {}", cluster.peers(1));
    let checked = run_to_exit(command(&["config", "check"]), b"").done();
    assert!(checked.stderr_text().contains(&words), "{checked}");
    Server::spawn(command(&["server"])).wait_for_line(&words);
}
