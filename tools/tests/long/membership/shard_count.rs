//! New data gets its number of shards from one rule, and existing data keeps its number without any setting.

use gateway::cluster_file::ClusterFile;
use gateway::config::Config;
use serde_json::Value;

use crate::support::cluster::TestCluster;
use crate::support::http::get_json;
use crate::support::test_node::{TestNode, fixture};

const TWO_CORES: &str = "--set=process.workers=2";
const TEN_CORES: &str = "--set=process.workers=10";

pub fn empty_cluster() -> TestCluster {
    TestCluster::in_env(TestNode::unstarted(tempfile::tempdir().unwrap()))
}

/// Waits until a node is ready, and returns its number of shards.
fn shards_of(cluster: &TestCluster, node: u64) -> usize {
    cluster.wait_until_ready(node);
    get_json(&cluster.machines[&node].http, "/status")["shards"].as_array().unwrap().len()
}

/// Writes the configuration with which node 1 founds a cluster, and returns its path.
fn founder_config(cluster: &mut TestCluster) -> String {
    let (peers, data, file) = (cluster.machine(1).peers, cluster.data(1), cluster.env.path("skein.toml"));
    let [token, admin] = ["keys/token.pem", "keys/admin.pem"].map(|key| cluster.env.data().join(key));
    let keys = format!("auth.token_key_file = {token:?}\nauth.admin_key_file = {admin:?}\n");
    std::fs::write(&file, format!("data_dir = {data:?}\ncluster.listen = {peers:?}\n{keys}")).unwrap();
    file.display().to_string()
}

/// Runs `skein cluster init`, and returns the number of shards that it reports.
pub fn init(cluster: &mut TestCluster, more: &[&str]) -> Value {
    let config = founder_config(cluster);
    let args = [&["cluster", "init", "--dev", "-o", "json", "--config", &config], more].concat();
    cluster.env.run(&args).done().json()[0]["shards"].take()
}

#[test]
fn a_node_keeps_its_shards_when_it_restarts_with_other_cores() {
    let mut cluster = empty_cluster();
    for (node, starts, shards) in [(1, [TWO_CORES, TEN_CORES], 3), (2, [TEN_CORES, TWO_CORES], 5)] {
        for cores in starts {
            cluster.spawn(node, &[cores]);
            assert_eq!(shards_of(&cluster, node), shards, "{cores}");
            cluster.kill(node);
        }
    }
}

#[test]
fn cluster_init_follows_the_founders_and_cores_unless_a_count_is_given() {
    for (args, shards) in [
        (&[TEN_CORES][..], 15),
        (&[TWO_CORES, "--nodes=5"], 5),
        (&[TWO_CORES, "--nodes=6", "--replicas=3", "--set=cluster.zone=a"], 6),
        (&[TEN_CORES, "--set=shards=3"], 3),
        (&["--set=shards=3", "--shards=7"], 7),
    ] {
        assert_eq!(init(&mut empty_cluster(), args), shards, "{args:?}");
    }
}

#[test]
fn founders_with_different_cores_and_settings_agree_on_one_count() {
    let mut cluster = empty_cluster();
    assert_eq!(init(&mut cluster, &[TWO_CORES]), 3);
    let first = cluster.machine(1).peers;
    cluster.spawn(1, &["--set=process.workers=4"]);
    cluster.spawn(2, &[TEN_CORES, "--join", &first]);
    cluster.spawn(3, &["--set=shards=64", "--join", &first]);
    assert_eq!([1, 2, 3].map(|node| shards_of(&cluster, node)), [3; 3]);
}

#[test]
fn data_with_64_shards_converts_grows_and_restores_without_a_setting() {
    let mut cluster = empty_cluster();
    cluster.spawn(1, &["--set=shards=64"]);
    cluster.wait_until_ready(1);
    cluster.kill(1);
    assert_memory_is_planned_for_64_shards(&cluster, 1);

    assert_eq!(init(&mut cluster, &["--keep-data"]), 64);
    cluster.spawn(1, &[]);
    assert_eq!(shards_of(&cluster, 1), 64);
    cluster.start_gateway();
    cluster.env.sign_in("alice");
    cluster.env.send("hello");
    let backups = cluster.env.path("backups");
    cluster.env.save(&backups);
    cluster.join(2, 1);
    assert_eq!(shards_of(&cluster, 2), 64);
    assert_memory_is_planned_for_64_shards(&cluster, 2);

    let (config, restored) = (founder_config(&mut cluster), cluster.data(3));
    let restore = ["backup", "restore", "--keep-sessions", backups.to_str().unwrap(), "--cluster-config", &config];
    cluster.env.run(&[&restore[..], &["--data-dir", restored.to_str().unwrap()]].concat()).done();
    assert_eq!(ClusterFile::read(&restored).unwrap().unwrap().shards, 64);
}

fn assert_memory_is_planned_for_64_shards(cluster: &TestCluster, node: u64) {
    let data = format!("--data-dir={}", cluster.data(node).display());
    let checked = cluster.env.run(&["config", "check", "--dev", "--set=process.memory=128MiB", &data]).done();
    assert!(checked.stderr_text().contains("a node with 64 shards needs at least 160MiB"), "{checked}");
}

#[test]
fn prepared_files_leave_the_count_to_the_first_node_unless_one_is_given() {
    for (more, shards) in [(&[][..], 15), (&["--shards=64"], 64)] {
        let env = TestNode::unstarted(tempfile::tempdir().unwrap());
        let [out, each] = ["files", "files/{name}"].map(|name| env.path(name).display().to_string());
        let prepare = ["config", "prepare", "--hosts=127.0.0.1,::1,localhost", "--out", &out, "--config-dir", &each];
        env.run(&[&prepare, more].concat()).done();
        let founded = env.admin(&["cluster", "init", TEN_CORES, "--config", &format!("{out}/node-1/skein.toml")]);
        assert_eq!(founded[0]["shards"], shards);
    }
}

#[test]
fn an_import_gets_the_shards_of_a_new_node() {
    let env = TestNode::unstarted(tempfile::tempdir().unwrap());
    let imported = env.admin(&["import", fixture("data.jsonl").to_str().unwrap()]);
    assert_eq!(imported[0]["shards"], Config::default().shards_for_new_cluster(1));
}
