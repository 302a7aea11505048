//! Writes and reads messages and media on the nodes that an [`Operator`] runs. Nodes are named by data directory.

use crate::support::manual::Operator;

const CLUSTER_PAGE: &str = include_str!("../../../docs/operations/cluster.md");

impl Operator {
    /// Creates the manual's cluster of three, with the users alice and bob.
    pub fn with_cluster() -> Operator {
        let mut operator = Operator::new();
        operator.follow(CLUSTER_PAGE, &["Create a cluster"]);
        (1..=3).for_each(|node| operator.wait_for_node(node));
        operator.create_users("data-1", &["alice", "bob"]);
        operator
    }

    /// Waits until a node of the manual's cluster commits on every shard.
    pub fn wait_for_node(&mut self, node: usize) {
        self.retry(&format!("skein health --data-dir data-{node} --server 127.0.0.1:75{node}0"));
    }

    /// Waits until all three nodes of the manual's cluster have caught up and vote.
    pub fn wait_for_three_voters(&mut self) {
        (1..=3).for_each(|node| self.wait_for_node(node));
        self.run("skein cluster status --wait --data-dir data-1");
    }

    pub fn create_users(&mut self, data_dir: &str, names: &[&str]) {
        let lines: String = names.iter().map(|name| format!("{{\"name\": \"{name}\"}}\n")).collect();
        std::fs::write(self.path("users.jsonl"), lines).unwrap();
        self.run(&format!("skein user import users.jsonl --data-dir {data_dir}"));
    }

    /// Returns the beginning of a command line that runs `skein` as a user, against the node in `data_dir`.
    pub fn as_user(&self, name: &str, data_dir: &str) -> String {
        let owner = std::fs::read_to_string(self.path(data_dir).join("skein.lock")).unwrap();
        let address = owner.lines().find_map(|line| line.strip_prefix("listen = ")).unwrap();
        format!("SKEIN_TOKEN=$(skein token mint {name} --data-dir {data_dir}) skein --server {address}")
    }

    /// Sends a text from alice to bob.
    pub fn send(&mut self, data_dir: &str, text: &str) {
        self.run(&format!("{} send --to bob {text}", self.as_user("alice", data_dir)));
    }

    /// Returns the texts exchanged by alice and bob.
    pub fn texts(&mut self, data_dir: &str) -> Vec<String> {
        let records = self.json(&format!("{} history --with bob", self.as_user("alice", data_dir)));
        records.iter().filter_map(|record| record["text"].as_str().map(str::to_owned)).collect()
    }

    /// Uploads a file that contains `content` as alice, and returns its id.
    pub fn upload(&mut self, data_dir: &str, content: &str) -> String {
        std::fs::write(self.path("upload.txt"), content).unwrap();
        let sent = self.json(&format!("{} media put upload.txt --to bob", self.as_user("alice", data_dir)));
        sent[0]["media"].as_str().unwrap().to_owned()
    }

    /// Downloads a file as alice, and returns its content.
    pub fn download(&mut self, data_dir: &str, media: &str) -> String {
        let alice = self.as_user("alice", data_dir);
        self.retry(&format!("rm -f download.txt; {alice} media get {media} --out download.txt"));
        std::fs::read_to_string(self.path("download.txt")).unwrap()
    }
}
