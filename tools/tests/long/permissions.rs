//! Checks that every file Skein creates is accessible only to its owner, whatever the umask, and that Skein warns about
//! directories that others can access.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::binary::skein_binary;
use crate::support::ports::free_addresses;
use crate::support::ports::reserve_base_port;
use crate::support::server::Server;
use crate::support::test_node::{CommandOutput, TestNode, run_to_exit, unconfigured};

/// A working directory in which every command runs with umask 000.
struct WorkDir {
    dir: tempfile::TempDir,
    clients: String,
}

impl WorkDir {
    fn new() -> WorkDir {
        let [clients] = free_addresses();
        WorkDir { dir: tempfile::tempdir().unwrap(), clients }
    }

    fn skein(&self, args: &str) -> Command {
        let mut command = unconfigured("sh");
        command.args(["-c", r#"umask 000; exec "$0" "$@""#, skein_binary()]).args(args.split(' '));
        command.current_dir(self.dir.path()).env("XDG_CONFIG_HOME", self.path("config"));
        command.env("SKEIN_SERVER", &self.clients);
        command
    }

    fn run(&self, args: &str) -> CommandOutput {
        run_to_exit(self.skein(args), b"").done()
    }

    fn start_server(&self, data: &str) -> Server {
        let ports = format!("--listen {} --http 127.0.0.1:0", self.clients);
        Server::spawn(self.skein(&format!("server --dev --data-dir {data} {ports} --set journal.file_bytes=4MiB")))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Creates a directory as an operator's `mkdir` would.
    fn mkdir(&self, name: &str) {
        fs::create_dir(self.path(name)).unwrap();
        fs::set_permissions(self.path(name), Permissions::from_mode(0o755)).unwrap();
    }

    fn assert_warns(&self, output: &str, name: &str) {
        let path = self.path(name).canonicalize().unwrap();
        let fix = format!("{name} is accessible to other users (mode 755); to fix this, run: chmod -R go-rwx ");
        assert!(output.contains(&format!("{fix}{}", path.display())), "{output}");
    }

    /// Lists every path below the working directory, relative to it, and whether only its owner can access it.
    fn list_paths_with_owner_only_flag(&self) -> Vec<(String, bool)> {
        let relative = |path: &Path| path.strip_prefix(self.dir.path()).unwrap().display().to_string();
        let (mut found, mut dirs) = (Vec::new(), vec![self.dir.path().to_owned()]);
        while let Some(dir) = dirs.pop() {
            for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
                let metadata = entry.metadata().unwrap();
                let private = if metadata.is_dir() { 0o700 } else { 0o600 };
                found.push((relative(&entry.path()), metadata.permissions().mode() & 0o777 == private));
                dirs.extend(metadata.is_dir().then(|| entry.path()));
            }
        }
        found.sort();
        found
    }

    /// Asserts that every path except those in `open` is accessible only to its owner, and that each path in `expected`
    /// exists.
    fn assert_private_except(&self, open: &[&str], expected: &[&str]) {
        let found = self.list_paths_with_owner_only_flag();
        let exposed: Vec<_> = found.iter().filter(|(_, is_private)| !is_private).map(|(path, _)| path).collect();
        assert_eq!(exposed, open);
        for part in expected {
            assert!(found.iter().any(|(path, _)| path.contains(part)), "no {part} in {found:?}");
        }
    }
}

#[test]
fn a_node_and_its_tools_create_only_private_files_and_warn_about_open_directories() {
    let place = WorkDir::new();
    ["backups", "data", "imported", "restored"].into_iter().for_each(|name| place.mkdir(name));
    let server = place.start_server("data");
    place.assert_warns(&server.wait_for_line("accessible to other users"), "data");
    server.wait_until_ready();
    run_to_exit(place.skein("login alice --password-stdin"), b"alice-demo\n").done();
    let upload = place.run("media put data/node.toml --to bob -o json").json().remove(0);
    place.run(&format!("media get {} --out download", upload["media"].as_str().unwrap()));
    place.assert_warns(&place.run("backup save backups --data-dir data").stderr_text(), "backups");
    place.run("send --to bob hello");
    let save = place.run("backup save backups --data-dir data -o json").json().remove(0);
    let quiet = place.run("export --format native --link --out new/native --data-dir data");
    assert!(!quiet.stderr_text().contains("warning"), "{quiet}");
    place.run("export --format jsonl --out all.jsonl --data-dir data");
    drop(server);

    place.assert_warns(&place.run("import all.jsonl --dev --data-dir imported").stderr_text(), "imported");
    place.assert_warns(&place.run("backup restore backups --data-dir restored").stderr_text(), "restored");
    let at = std::time::UNIX_EPOCH + std::time::Duration::from_millis(save["points_to_ms"].as_u64().unwrap());
    place.run(&format!("backup restore backups --data-dir new/at --at {}", humantime::format_rfc3339_millis(at)));
    place.run("log rebuild --data-dir restored");
    place.run("config init-keys --data-dir new/keys-only");
    place.run("cluster ca init --dir new/ca");
    place.run("cluster ca issue --dir new/ca --node 1 --host 127.0.0.1 --out new/tls");
    let expected = [
        "data/journal/",
        "data/media/kept/",
        "data/keys/token.pem",
        "MANIFEST",
        "restored/store/",
        "backups/entries/",
        "new/native/segments/",
        "config/skein/",
    ];
    place.assert_private_except(&["backups", "data", "imported", "restored"], &expected);
}

#[test]
fn a_restore_does_not_inherit_the_permissions_of_a_world_readable_backup() {
    let env = TestNode::new();
    let place = WorkDir::new();
    let backups = env.path("backups");
    env.save(&backups);
    assert!(Command::new("chmod").args(["-R", "go+rX"]).arg(&backups).status().unwrap().success());
    place.run(&format!("backup restore {} --data-dir restored", backups.display()));
    place.assert_private_except(&[], &[".segment"]);
}

#[test]
fn a_development_cluster_creates_only_private_files() {
    let place = WorkDir::new();
    let base = reserve_base_port(true);
    place.run(&format!("dev cluster -n 3 --shards 1 --gateways 1 --base-port {base} --data-dir new/cluster --exit"));
    place.assert_private_except(&[], &["node-3/cluster.toml", "node-3.log", "ca/ca.key", "gateway-1.log"]);
}
