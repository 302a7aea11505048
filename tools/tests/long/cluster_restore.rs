//! Restores straight onto a cluster, and saves that go straight from its replicas to a bucket.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use base64::prelude::{BASE64_STANDARD, Engine};
use logstore::id::{ConversationId, MediaId};
use sequencer::ShardTable;

use crate::support::cluster::TestCluster;
use crate::support::http::{get_json, get_text};
use crate::support::manual::Operator;
use crate::support::minio;
use crate::support::process::wait_for_command;
use crate::support::search::{found_in_files, secret};
use crate::support::small_disk::SmallDisk;
use crate::support::test_node::{SHARDS, TestNode, fixture, run_to_exit, snapshot};

const SHARE_IS_RESTORED: &str = "this node's share is restored";

/// A cluster that is founded from a backup.
pub struct Restore {
    pub cluster: TestCluster,
    /// The options of all nodes, and those of the first.
    common: String,
    size: String,
    nodes: u64,
}

impl Restore {
    pub fn new(backups: &Path, nodes: u64, replicas: Option<u8>, options: &str) -> Restore {
        let cluster = TestCluster::in_env(TestNode::unstarted(tempfile::tempdir().unwrap()));
        let replicas = replicas.map(|count| format!("--replicas {count}")).unwrap_or_default();
        let common = format!("--restore {} --keep-sessions {options}", backups.display());
        Restore { cluster, common, size: format!("--nodes {nodes} {replicas}"), nodes }
    }

    fn options_of(&mut self, node: u64) -> String {
        let role = if node == 1 { self.size.clone() } else { format!("--join {}", self.cluster.machine(1).peers) };
        format!("{} {role}", self.common)
    }

    /// Starts a node, and waits until it has its id.
    fn start(&mut self, node: u64) {
        let options = self.options_of(node);
        self.cluster.spawn(node, &words(&options));
        let (founders, address) = (self.cluster.data(1).join("founding.toml"), self.cluster.machine(node).peers);
        let is_listed = |file: &Path| std::fs::read_to_string(file).is_ok_and(|text| text.contains(&address));
        skein_test_support::wait_for_blocking("the node to get its id", || {
            is_listed(&founders) || is_listed(&founders.with_file_name("cluster.toml"))
        });
    }

    fn assert_refused(&mut self, node: u64, more: &str, why: &str) {
        let options = format!("{} {more}", self.options_of(node));
        self.cluster.assert_start_refused(node, &words(&options), why);
    }

    /// Starts the nodes that do not run and a gateway, and waits until all are ready.
    pub fn finish(mut self) -> TestCluster {
        for node in 1..=self.nodes {
            if !self.cluster.running.contains_key(&node) {
                self.start(node);
            }
        }
        (1..=self.nodes).for_each(|node| self.cluster.wait_until_ready(node));
        self.cluster.start_gateway();
        self.cluster
    }
}

fn words(text: &str) -> Vec<&str> {
    text.split_whitespace().collect()
}

fn noise(bytes: usize) -> Vec<u8> {
    let mut noise = vec![0; bytes];
    blake3::Hasher::new_keyed(&rand::random()).finalize_xof().fill(&mut noise);
    noise
}

/// Starts a node that has `mib` of messages that do not compress in each of `shards` shards. Returns their groups too.
fn filled_node(shards: u16, mib: usize) -> (TestNode, Vec<String>) {
    let settings = [&format!("--set=shards={shards}"), "--set=sequencer.seal_bytes=64MiB"];
    let mut node = TestNode::unstarted(tempfile::tempdir().unwrap()).with_server_args(&settings);
    node.start();
    node.sign_in("alice");
    let (mut groups, mut names) = (BTreeMap::new(), (0..).map(|number| format!("group-{number}")));
    while groups.len() < shards.into() {
        let name = names.next().unwrap();
        let created = node.run(&["group", "create", &name, "bob", "-o", "json"]).done().json().remove(0);
        let id = ConversationId(u128::from_str_radix(created["conversation"].as_str().unwrap(), 16).unwrap());
        groups.insert(ShardTable::even(shards).owner(id.bucket()), name);
    }
    let lines: String = noise(mib << 20).chunks(9_000).map(|chunk| BASE64_STANDARD.encode(chunk) + "\n").collect();
    for group in groups.values() {
        node.run_with_input(&["send", "--group", group], lines.as_bytes()).done();
    }
    (node, groups.into_values().collect())
}

fn upload(node: &TestNode, user: &str, content: &[u8]) -> String {
    let file = node.path("upload.bin");
    std::fs::write(&file, content).unwrap();
    let put = ["media", "put", file.to_str().unwrap(), "--to", "bob", "--profile", user, "-o", "json"];
    node.run(&put).done().json()[0]["media"].as_str().unwrap().to_owned()
}

#[test]
fn an_interrupted_restore_resumes_on_volumes_that_are_too_small_for_the_whole() {
    const VOLUME_MIB: usize = 48;
    let (mut source, groups) = filled_node(SHARDS, 12);
    let backups = source.path("backups");
    assert!(source.save(&backups)["bytes"].as_u64().unwrap() > (VOLUME_MIB << 20) as u64);
    let newest = |env: &TestNode| -> Vec<String> {
        let read = |group| env.run(&["history", "--group", group, "--newest", "--limit", "3", "-o", "json"]);
        groups.iter().map(|group| read(group.as_str()).done().stdout_text()).collect()
    };
    let expected = newest(&source);
    source.kill();

    let mut restore = Restore::new(&backups, 6, Some(3), "");
    let mount = |node| SmallDisk::mount(&source.path(&format!("volume-{node}")), VOLUME_MIB);
    let Some(volumes) = (1..=6).map(mount).collect::<Option<Vec<_>>>() else {
        return eprintln!("skipped: this user may not mount a tmpfs");
    };
    for (node, volume) in (1..).zip(&volumes) {
        std::fs::create_dir(volume.path.join("data")).unwrap();
        std::os::unix::fs::symlink(volume.path.join("data"), restore.cluster.data(node)).unwrap();
    }
    // Node 6 has room for only one of its two shards.
    volumes[5].fill(VOLUME_MIB - 18);
    (1..=6).for_each(|node| restore.start(node));
    restore.cluster.running[&2].wait_for_line("restored 1 of 2 shards");
    restore.cluster.kill(2);
    let full = restore.cluster.running.remove(&6).unwrap();
    full.wait_for_line("No space left");
    assert_eq!(full.wait_for_exit(), Some(1));
    for node in [1, 3, 4, 5] {
        restore.cluster.running[&node].wait_for_line(SHARE_IS_RESTORED);
        let machine = restore.cluster.machine(node);
        assert_eq!(get_json(&machine.http, "/readyz")["ready"], false);
        assert!(std::net::TcpStream::connect(&machine.clients).is_err(), "node {node} accepts clients");
    }
    restore.cluster.kill(1);
    [1, 2, 6].into_iter().for_each(|node| restore.cluster.assert_start_refused(node, &[], "was interrupted"));
    restore.cluster.kill(3);
    for name in ["joining.toml", "segments"] {
        let lost = restore.cluster.data(3).join(name);
        std::fs::remove_file(&lost).or_else(|_| std::fs::remove_dir_all(&lost)).unwrap();
    }

    let segments = restore.cluster.data(6).join("segments");
    let mut copied = snapshot(&segments);
    copied.retain(|path, _| path.extension().is_some_and(|extension| extension == "segment"));
    volumes[5].remove_filler_file();
    [1, 6].into_iter().for_each(|node| restore.start(node));
    restore.cluster.running[&6].wait_for_line(SHARE_IS_RESTORED);
    let resumed = snapshot(&segments);
    assert!(!copied.is_empty() && copied.iter().all(|(path, file)| resumed[path] == *file), "a file was copied again");

    let cluster = restore.finish();
    cluster.env.sign_in("alice");
    assert!(newest(&cluster.env) == expected);
    groups.iter().for_each(|group| drop(cluster.env.run(&["send", "--group", group, "again"]).done()));
    for machine in cluster.machines.values() {
        assert_eq!(get_json(&machine.http, "/status")["shards"].as_array().unwrap().len(), 2);
    }
}

#[test]
fn a_point_in_time_is_restored_with_its_media_and_without_erased_data() {
    let source = TestNode::with(tempfile::tempdir().unwrap(), vec!["--set=journal.keep_for_backups=true".into()]);
    let (backups, secrets) = (source.path("backups"), ["saved", "replayed", "file"].map(secret));
    ["alice", "carol"].into_iter().for_each(|user| source.sign_in(user));
    let confide = |text| source.run(&["send", "--to", "bob", text, "--profile", "carol"]).done();
    confide(&secrets[0]);
    source.save(&backups);
    confide(&secrets[1]);
    upload(&source, "carol", secrets[2].as_bytes());
    let files: Vec<_> = (0..12).map(|number| upload(&source, "alice", format!("file {number}").as_bytes())).collect();
    source.send("in time");
    let at = UNIX_EPOCH + Duration::from_millis(source.save(&backups)["points_to_ms"].as_u64().unwrap());
    source.send("too late");
    source.admin(&["user", "erase", "carol"]);
    source.save(&backups);

    let options = format!("--at {}", humantime::format_rfc3339_millis(at));
    let cluster = Restore::new(&backups, 4, Some(3), &options).finish();
    assert_eq!(found_in_files(&cluster.env.data(), &secrets.each_ref().map(String::as_str)), [].into());
    let history = |http: &str| get_json(http, "/status")["history"].take();
    assert_ne!(history(&cluster.machines[&4].http), history(&source.http));
    cluster.env.sign_in("alice");
    assert_eq!(cluster.env.texts(), ["in time"]);
    let copies = |media: &String| {
        let path = gateway::media_file_path(MediaId(media.parse().unwrap()));
        (1..=4).filter(|node| cluster.data(*node).join("media").join(&path).exists()).count()
    };
    wait_for_command("each file to be on the nodes of its shard", || files.iter().all(|media| copies(media) == 3));
    for (number, media) in files.iter().enumerate() {
        wait_for_command("the file's node to be known", || {
            cluster.env.run(&["media", "get", media, "--out", "-"]).stdout_text() == format!("file {number}")
        });
    }
}

#[test]
fn a_node_that_is_down_with_the_only_copy_of_a_file_is_replaced_only_if_that_is_given_up() {
    let source = TestNode::new();
    source.sign_in("alice");
    let media = MediaId(upload(&source, "alice", b"duck").parse().unwrap());
    source.save(&source.path("backups"));
    // A restore puts the file on one node, and the others have no room to fetch it.
    let mut cluster = Restore::new(&source.path("backups"), 3, None, "--set=media.keep_free=1000000GiB").finish();
    cluster.wait_for_members(&[1, 2, 3]);
    let has_file = |node: &u64| cluster.data(*node).join("media").join(gateway::media_file_path(media)).exists();
    let holder = (1..=3).find(has_file).unwrap();
    wait_for_command("another node to hear of the file", || {
        let journal = std::fs::read(cluster.data(holder % 3 + 1).join("journal/0000000001.journal")).unwrap();
        String::from_utf8_lossy(&journal).contains(r#""has_only_copies":true"#)
    });
    cluster.kill(holder);

    let replace = format!("replace {holder}");
    let is_refused = || cluster.command(&format!("{replace} --dry-run")).stderr_text().contains("only copy");
    wait_for_command("the replacement to be refused", is_refused);

    let give_up = format!("{replace} --give-up-media");
    wait_for_command("the loss to be accepted", || cluster.command(&give_up).0.status.success());
    std::fs::remove_dir_all(cluster.data(holder)).unwrap();
    cluster.join(holder, holder % 3 + 1);
    cluster.wait_until_ready(holder);
    cluster.wait_for_members(&[1, 2, 3]);
    let saved = cluster.env.save(&source.path("later"));
    assert!(saved["media_files"] == 0 && saved["missing_media_files"] == 0, "{saved}");
}

#[test]
fn no_cluster_is_founded_without_its_files_unless_that_is_allowed() {
    let source = TestNode::new();
    source.sign_in("alice");
    upload(&source, "alice", b"duck");
    let backups = source.path("backups");
    source.admin(&["backup", "save", backups.to_str().unwrap(), "--no-media"]);

    let mut restore = Restore::new(&backups, 1, None, "");
    restore.assert_refused(1, "", "lacks 1 media files");
    restore.cluster.assert_start_refused(1, &[], "was interrupted");
    restore.common.push_str(" --allow-missing-media");
    restore.finish().env.sign_in("alice");
}

#[test]
fn nodes_with_other_options_are_refused_until_they_are_corrected() {
    let source = TestNode::new();
    let backups = source.path("backups");
    source.save(&backups);
    source.sign_in("alice");
    source.send("saved");
    source.save(&backups);
    let mut restore = Restore::new(&backups, 3, None, "");
    for (options, why) in [(restore.common.as_str(), "needs --nodes"), ("--save 1", "require --restore")] {
        let refused = run_to_exit(restore.cluster.server_command(1, &words(options)), b"").ended_with(2);
        assert!(refused.stderr_text().contains(why), "{refused}");
    }
    restore.assert_refused(1, "--replicas 5", "at least 5 nodes");
    restore.start(1);
    let first = restore.cluster.machine(1).peers;
    restore.cluster.assert_start_refused(2, &["--join", &first], "with --restore too");
    restore.assert_refused(2, "--save 1", "the first node restores save 2");
    let other_key = format!("--set=auth.token_key_file={}", source.data().join("keys/token.pem").display());
    restore.assert_refused(2, &other_key, "token keys differ");

    // Node 3 gets its id and stops, so the others cannot finish.
    restore.start(3);
    restore.cluster.kill(3);
    restore.start(2);
    restore.cluster.running[&2].wait_for_line(SHARE_IS_RESTORED);
    restore.cluster.kill(2);
    restore.assert_refused(2, "--save 1", "holds an unfinished restore of save 2");
    std::fs::remove_dir_all(restore.cluster.data(2).join("segments")).unwrap();
    let key_file = restore.cluster.data(2).join("joining.toml");
    let key = std::fs::read(&key_file).unwrap();
    restore.assert_refused(2, "--save 1", "the first node restores save 2");
    assert_ne!(std::fs::read(key_file).unwrap(), key, "other data must not use the key of the reported data");
    restore.start(2);
    restore.cluster.running[&2].wait_for_line(SHARE_IS_RESTORED);

    let [of_first, of_others] = [1, 2].map(|node| restore.options_of(node));
    let mut cluster = restore.finish();
    cluster.env.sign_in("alice");
    cluster.env.send("new");
    cluster.assert_start_refused(4, &words(&of_others), "join it without --restore");
    assert_eq!(std::fs::read_dir(cluster.data(4)).unwrap().count(), 1, "only the lock file is left");
    cluster.kill(1);
    cluster.assert_start_refused(1, &words(&format!("{of_first} --save 1")), "is not empty");
    cluster.spawn(1, &words(&of_first));
    cluster.running[&1].wait_for_line("already restored");
    cluster.wait_for_members(&[1, 2, 3]);
    assert_eq!(cluster.env.texts(), ["saved", "new"]);
}

#[test]
fn a_backup_of_the_first_release_restores_onto_a_cluster() {
    for (nodes, replicas) in [(3, None), (3, Some(1))] {
        let cluster = Restore::new(&fixture("backups"), nodes, replicas, "").finish();
        assert!(cluster.env.export("again.jsonl") == std::fs::read(fixture("saved.jsonl")).unwrap(), "{replicas:?}");
    }
}

/// The bytes that the nodes have exchanged with each other and with the gateway.
fn bytes_between_processes(cluster: &TestCluster) -> u64 {
    let pages: String = cluster.machines.values().map(|machine| get_text(&machine.http, "/metrics")).collect();
    let counters = pages.lines().filter(|line| line.starts_with("skein_peer_bytes_total"));
    counters.map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap()).sum()
}

#[test]
fn replicas_without_credentials_send_their_files_straight_to_the_bucket() {
    let mut operator = Operator::new();
    if !minio::start(&mut operator, "backups") {
        return;
    }
    // Each shard has a file that takes two parts.
    let (source, _) = filled_node(2, 9);
    let [_, large] = [0, 9 << 20].map(|bytes| MediaId(upload(&source, "alice", &noise(bytes)).parse().unwrap()));
    source.save(&source.path("backups"));
    let allowed = operator.localize("--set=webhook.plain_http_hosts=127.0.0.1");
    let cluster = Restore::new(&source.path("backups"), 3, Some(1), &allowed).finish();
    operator.export("SKEIN_SERVER", &cluster.env.listen);
    let key = cluster.env.data().join("keys/admin.pem");
    let save = |prefix: &str| format!("skein backup save s3://backups/{prefix} --admin-key {}", key.display());

    // A restore may put a file on any node, and its way from there must not count.
    let segments = format!("segments/{:05}", ShardTable::even(2).owner(large.home()).0);
    let holder = (1..=3).map(|node| cluster.data(node)).find(|data| data.join(&segments).exists()).unwrap();
    let copy = holder.join("media").join(gateway::media_file_path(large));
    wait_for_command("the file to reach the node of its shard", || copy.exists());
    let before = bytes_between_processes(&cluster);
    // With this limit on the size of its files, the command cannot relay any.
    let output = operator.run(&format!("ulimit -f 1024; {}", save("direct")));
    let relayed = bytes_between_processes(&cluster) - before;
    assert!(!output.contains("warning") && before > 0 && relayed < 9 << 20, "{relayed} bytes\n{output}");
    let status = operator.json("skein backup status s3://backups/direct --deep").remove(0);
    assert!(status["state"] == "verified" && status["media_files"] == 2, "{status}");

    let files = snapshot(&cluster.data(1).join("segments"));
    let (largest, (bytes, _)) = files.iter().max_by_key(|(_, (bytes, _))| bytes.len()).unwrap();
    let file = std::fs::File::options().write(true).open(largest).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, b"damage", bytes.len() as u64 / 2).unwrap();
    let (has_succeeded, output) = operator.try_run(&save("damaged"));
    assert!(!has_succeeded, "a damaged segment was saved\n{output}");
}
