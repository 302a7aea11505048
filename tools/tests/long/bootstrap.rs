//! Manual cluster bootstrap: certificates, the first node, joining nodes and refusals.

use std::process::Command;

use serde_json::Value;
use skein_test_support::{reserve_port, wait_for_blocking};

use crate::support::server::Server;
use crate::support::test_node::{CommandOutput, TestNode, run_to_exit};

/// Four simulated machines, and the commands run on them.
struct Machines {
    env: TestNode,
    /// The client, HTTP and peer ports of each node.
    ports: [[u16; 3]; 4],
}

impl Machines {
    /// Creates a certificate for each node, and shared keys. Node 4 gets its certificate from another CA.
    fn new() -> Machines {
        let ports = [(); 4].map(|()| [(); 3].map(|()| reserve_port().port()));
        let site = Machines { env: TestNode::unstarted(tempfile::tempdir().unwrap()), ports };
        for ca in ["ca", "other-ca"] {
            site.run(&["cluster", "ca", "init", "--dir", &site.path(ca)]).done();
        }
        for (node, ca) in [("1", "ca"), ("2", "ca"), ("3", "ca"), ("4", "other-ca")] {
            let (ca, out) = (site.path(ca), site.path(&format!("tls-{node}")));
            let issue = ["cluster", "ca", "issue", "--dir", &ca, "--node", node, "--host", "127.0.0.1", "--out", &out];
            site.run(&issue).done();
        }
        site.run(&["config", "init-keys", "--data-dir", &site.path("data-1")]).done();
        for node in [2, 3, 4] {
            let keys = site.path(&format!("data-{node}/keys"));
            std::fs::create_dir_all(&keys).unwrap();
            for name in ["token.pem", "admin.pem"] {
                std::fs::copy(site.path(&format!("data-1/keys/{name}")), format!("{keys}/{name}")).unwrap();
            }
        }
        site
    }

    fn path(&self, name: &str) -> String {
        self.env.dir.path().join(name).to_str().unwrap().to_owned()
    }

    fn run(&self, args: &[&str]) -> CommandOutput {
        self.env.run(args)
    }

    /// Returns the command-line arguments for `node`, using the certificate of node `certificate`.
    fn node_args(&self, node: usize, certificate: usize) -> Vec<String> {
        let [clients, http, peers] = self.ports[node - 1].map(|port| format!("127.0.0.1:{port}"));
        let tls = self.path(&format!("tls-{certificate}"));
        let set = [
            format!("cluster.listen={peers}"),
            format!("cluster.tls.ca={tls}/ca.pem"),
            format!("cluster.tls.cert={tls}/node.pem"),
            format!("cluster.tls.key={tls}/node.key"),
            format!("cluster.zone=z{node}"),
            "journal.file_bytes=4MiB".into(),
            "shards=2".into(),
        ];
        let config = self.path("skein.toml");
        std::fs::write(&config, "").unwrap();
        let data = self.path(&format!("data-{node}"));
        let first = ["--config", &config, "--data-dir", &data, "--listen", &clients, "--http", &http];
        first.map(str::to_owned).into_iter().chain(set.into_iter().flat_map(|one| ["--set".into(), one])).collect()
    }

    fn first_node_peer_address(&self) -> String {
        format!("127.0.0.1:{}", self.ports[0][2])
    }

    /// The peer addresses of the first three nodes, as `--join` takes them.
    fn peer_addresses(&self) -> String {
        [0, 1, 2].map(|at| format!("127.0.0.1:{}", self.ports[at][2])).join(",")
    }

    fn command(&self, words: &[&str], node: usize) -> Command {
        let arguments = self.node_args(node, node);
        self.env.skein(&words.iter().copied().chain(arguments.iter().map(String::as_str)).collect::<Vec<_>>())
    }

    fn start(&self, node: usize, joins: bool) -> Server {
        let first = self.first_node_peer_address();
        let words = if joins { vec!["server", "--join", &first] } else { vec!["server"] };
        Server::spawn(self.command(&words, node))
    }

    fn start_cluster(&self) -> [Server; 3] {
        run_to_exit(self.command(&["cluster", "init", "--nodes", "3"], 1), b"").done();
        let nodes = [self.start(1, false), self.start(2, true), self.start(3, true)];
        nodes.iter().for_each(|node| drop(node.wait_until_ready()));
        nodes
    }

    /// Leaves node 1 with nothing but the shared keys.
    fn wipe_first_node(&self) {
        std::fs::rename(self.path("data-1"), self.path("lost")).unwrap();
        std::fs::rename(self.path("data-4"), self.path("data-1")).unwrap();
    }

    /// Checks that a node's attempt to join the cluster is refused with the message `why`, and leaves no file behind
    /// that would block a retry.
    fn assert_join_refused(&self, node: usize, certificate: usize, why: &str) {
        let (says, first) = (self.node_args(node, certificate), self.first_node_peer_address());
        let args = ["server"].into_iter().chain(says.iter().map(String::as_str)).chain(["--join", &first]);
        let answer = self.run(&args.collect::<Vec<_>>()).ended_with(1);
        assert!(answer.stderr_text().contains(why), "{answer}");
        let left = self.env.path(&format!("data-{node}/joining.toml"));
        assert!(!left.exists(), "it still waits for its place");
    }

    fn status(&self) -> Value {
        let server = format!("127.0.0.1:{}", self.ports[1][0]);
        let data = self.path("data-1");
        let answer = self.run(&["cluster", "status", "--server", &server, "--data-dir", &data, "-o", "json"]);
        answer.done().json().remove(0)
    }
}

#[test]
fn a_cluster_starts_once_all_three_nodes_have_joined_even_if_one_joins_twice() {
    let site = Machines::new();
    let says = site.node_args(1, 1);
    let init: Vec<&str> =
        ["cluster", "init", "--nodes", "3"].into_iter().chain(says.iter().map(String::as_str)).collect();
    site.run(&init).done();
    let again = site.run(&init).ended_with(1);
    assert!(again.stderr_text().contains("being bootstrapped"), "{again}");
    let first = site.start(1, false);
    first.wait_for_line("waiting for nodes to join");
    site.assert_join_refused(3, 1, "node 1 has already joined, with a different data directory");
    site.start(3, true).wait_for_line("admitted to the cluster");
    let all = [site.start(2, true), site.start(3, true), first];
    all.iter().for_each(|node| drop(node.wait_until_ready()));
    site.assert_join_refused(4, 4, "certificate");
    let status = site.status();
    let nodes = status["nodes"].as_array().unwrap();
    assert!(nodes.iter().all(|node| node["reachable"] == true), "{status}");
    assert_eq!(nodes.iter().map(|node| node["zone"].as_str().unwrap()).collect::<Vec<_>>(), ["z1", "z2", "z3"]);
    let is_newest = |node: &Value| node["level"] == node["known_level"] && node["directory_level"] == node["level"];
    assert!(nodes.iter().all(is_newest) && status["level"] == sequencer::Level::NEWEST.0, "{status}");
    assert_eq!(status["shards"].as_array().unwrap().len(), 2);
    drop(all);
}

#[test]
fn a_cluster_forms_again_at_new_addresses_and_a_wiped_member_does_not_start_alone() {
    let mut site = Machines::new();
    drop(site.start_cluster());

    // Two of the nodes swap their addresses.
    (site.ports[0][2], site.ports[1][2], site.ports[2][2]) = (site.ports[1][2], site.ports[0][2], site.ports[3][2]);
    let join = site.peer_addresses();
    let nodes = [1, 2, 3].map(|node| Server::spawn(site.command(&["server", "--join", &join], node)));
    nodes.iter().for_each(|node| drop(node.wait_until_ready()));

    let [first, second, third] = nodes;
    drop(first);
    site.wipe_first_node();
    let refusal = run_to_exit(site.command(&["server"], 1), b"").ended_with(1);
    assert!(refusal.stderr_text().contains("skein cluster replace"), "{refusal}");
    assert!(!site.env.path("data-1/node.toml").exists());

    // While all peers are down, only the certificate can give a member away.
    drop((second, third));
    std::fs::rename(site.path("data-3"), site.path("lost-3")).unwrap();
    std::fs::create_dir(site.path("data-3")).unwrap();
    std::fs::rename(site.path("lost-3/keys"), site.path("data-3/keys")).unwrap();
    let refusal = run_to_exit(site.command(&["server"], 3), b"").ended_with(1);
    assert!(refusal.stderr_text().contains("belongs to node 3"), "{refusal}");

    // A node that asks to join does not keep node 1 from running alone, but a former peer stops it for good.
    let joining = Server::spawn(site.command(&["server", "--join", &join], 3));
    let alone = Server::spawn(site.command(&["server"], 1));
    alone.wait_until_ready();
    drop(joining);
    let second = Server::spawn(site.command(&["server", "--join", &join], 2));
    alone.wait_for_line("has run as a single node");
    assert_eq!(alone.wait_for_exit(), Some(1));
    drop(second);
    let refusal = run_to_exit(site.command(&["server"], 1), b"").ended_with(1);
    assert!(refusal.stderr_text().contains("has run as a single node"), "{refusal}");
}

#[test]
fn a_first_node_that_has_lost_its_disk_rejoins_although_it_is_told_to_create_a_cluster() {
    let site = Machines::new();
    let [first, _second, _third] = site.start_cluster();
    let (server, data) = (format!("127.0.0.1:{}", site.ports[1][0]), site.path("data-2"));
    site.run(&["cluster", "status", "--wait", "--server", &server, "--data-dir", &data]).done();
    let identity = |node: usize| std::fs::read_to_string(site.path(&format!("data-{node}/cluster.toml"))).unwrap();
    let cluster_of = |node| identity(node).lines().find(|line| line.starts_with("cluster")).unwrap().to_owned();
    drop(first);
    site.wipe_first_node();

    run_to_exit(site.command(&["cluster", "init", "--nodes", "3"], 1), b"").done();
    let first = Server::spawn(site.command(&["server", "--join", &site.peer_addresses()], 1));
    first.wait_for_line("waiting for nodes to join");
    site.run(&["cluster", "replace", "1", "--server", &server, "--data-dir", &data]).done();
    first.wait_until_ready();
    assert_eq!(cluster_of(1), cluster_of(2));
}

#[test]
fn a_node_that_took_the_address_of_a_stopped_peer_restarts_first_and_looks_for_that_peer() {
    let mut site = Machines::new();
    let [first, second, third] = site.start_cluster();
    wait_for_blocking("node 2 to have the cluster map", || site.status()["nodes"][1]["state"] == "active");
    drop((first, second));
    (site.ports[0][2], site.ports[1][2]) = (site.ports[1][2], site.ports[0][2]);
    let second = site.start(2, false);
    wait_for_blocking("node 2 to store its new address", || {
        std::fs::read_to_string(site.path("data-2/peers.toml")).is_ok_and(|peers| peers.contains("moved = [2]"))
    });
    drop((second, third));

    let _second = Server::spawn(site.command(&["server", "--join", &site.peer_addresses()], 2));
    site.wipe_first_node();
    site.start(1, false).wait_for_line("expect a member at");
}

#[test]
fn a_node_starts_although_one_peer_took_the_address_of_another_while_it_was_down() {
    let mut site = Machines::new();
    let nodes = site.start_cluster();
    wait_for_blocking("node 2 to have the cluster map", || site.status()["nodes"][1]["state"] == "active");
    drop(nodes);
    site.ports[1][2] = site.ports[0][2];
    let second = site.start(2, false);
    second.wait_for_line("a node is not reachable yet");
    let third = site.start(3, false);
    third.wait_until_ready();
    second.wait_until_ready();
}
