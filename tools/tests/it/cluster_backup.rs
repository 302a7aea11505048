//! Backups of a three-node cluster, restored to a single node.

use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::Value;

use crate::house::House;
use crate::three_nodes::{Server, ThreeNodes, free_addresses, page};

/// A node that serves a restored data directory.
struct Restored {
    _server: Server,
    house: House,
    http: String,
    /// The output of the restore.
    summary: Value,
}

impl Restored {
    fn from(backups: &str, more: &[&str]) -> Restored {
        Restored::with(backups, more, |_| ())
    }

    /// `prepare` runs between the restore and the start.
    fn with(backups: &str, more: &[&str], prepare: impl FnOnce(&House)) -> Restored {
        let mut house = House::closed(tempfile::tempdir().unwrap());
        let summary = house.admin(&[&["backup", "restore", backups], more].concat()).remove(0);
        prepare(&house);
        let [clients, http] = free_addresses();
        let mut command = house.skein(&["server", "--dev", "--listen", &clients, "--http", &http]);
        command.args(["--set", "journal.file_bytes=4MiB", "--data-dir"]).arg(house.data());
        let server = Server::spawn(command);
        server.wait_for_line("is ready");
        house.listen = clients;
        Restored { _server: server, house, http, summary }
    }

    /// Asserts that the node has these messages, takes new ones, and has a history of its own.
    fn assert_serves(&self, texts: &[&str], old_history: &Value) {
        assert_eq!(page(&self.http, "/readyz")["ready"], true);
        let history = &page(&self.http, "/status")["history"];
        assert_eq!((history, &self.summary["restored_from"]), (&self.summary["history"], old_history));
        assert_ne!(history, old_history);
        self.house.sign_in("alice");
        self.house.send("new");
        assert_eq!(self.house.texts(), [texts, &["new"]].concat());
    }
}

fn path(cluster: &ThreeNodes, name: &str) -> String {
    cluster.house.path(name).to_str().unwrap().to_owned()
}

#[test]
fn a_clusters_saves_points_in_time_and_native_exports_restore_to_a_node_that_serves() {
    let cluster = ThreeNodes::start(4);
    let history = page(cluster.http(1), "/status")["history"].clone();
    let (backups, exported) = (path(&cluster, "backups"), path(&cluster, "exported"));
    let send = |node, text| cluster.run(node, &["send", "--to", "bob", text, "--profile", "alice"]).done();
    cluster.sign_in("alice");
    send(2, "one");
    cluster.admin(2, &["backup", "save", &backups]);
    send(3, "two");
    let second = cluster.admin(3, &["backup", "save", &backups]).remove(0);
    send(1, "three");
    cluster.admin(1, &["backup", "save", &backups]);
    cluster.admin(2, &["export", "--format", "native", "--out", &exported]);
    let at = UNIX_EPOCH + Duration::from_millis(second["points_to_ms"].as_u64().unwrap());
    let at = humantime::format_rfc3339_millis(at).to_string();

    Restored::from(&backups, &["--save", "1"]).assert_serves(&["one"], &history);
    Restored::from(&backups, &["--at", &at]).assert_serves(&["one", "two"], &history);
    Restored::from(&backups, &[]).assert_serves(&["one", "two", "three"], &history);
    Restored::from(&exported, &[]).assert_serves(&["one", "two", "three"], &history);
}

#[test]
fn a_restored_node_serves_the_media_that_other_nodes_of_the_cluster_had() {
    let cluster = ThreeNodes::start(2);
    let (backups, file) = (path(&cluster, "backups"), path(&cluster, "duck.txt"));
    std::fs::write(&file, "quack").unwrap();
    cluster.sign_in("alice");
    let media = cluster.run(3, &["media", "put", &file, "--to", "bob", "-o", "json"]).done().json().remove(0);
    cluster.admin(3, &["backup", "save", &backups]);

    let restored = Restored::with(&backups, &[], |house| {
        let copy = Command::new("cp").arg("-a").arg(cluster.data(3).join("media")).arg(house.data()).status();
        assert!(copy.unwrap().success());
    });
    let out = restored.house.path("fetched.txt");
    restored.house.sign_in("alice");
    restored.house.run(&["media", "get", media["media"].as_str().unwrap(), "--out", out.to_str().unwrap()]).done();
    assert_eq!(std::fs::read_to_string(out).unwrap(), "quack");
}
