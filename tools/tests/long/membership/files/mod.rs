//! Media files in a cluster: transfers through any process, and the copies that outlast nodes and disks.

mod client;
mod s3;

use std::fs::{read, remove_dir_all, remove_file, write};

use skein_test_support::wait_for_blocking;

use self::client::{File, SIZE, request};
use crate::support::cluster::TestCluster;
use crate::support::process::wait_for_command;

/// A cluster, and a user's token.
struct Scene {
    cluster: TestCluster,
    token: String,
}

impl Scene {
    /// Starts a cluster, and uploads one file to each node.
    fn start() -> (Scene, [File; 3]) {
        let cluster = TestCluster::builder().gateway().start();
        cluster.wait_for_members(&[1, 2, 3]);
        let scene = Scene { token: cluster.env.mint("alice"), cluster };
        let files = [1, 2, 3].map(|node| File::upload(scene.http(node), &scene.token));
        scene.wait_for_copies(&files, &[1, 2, 3]);
        scene.wait_until_readable(&files);
        (scene, files)
    }

    fn http(&self, node: u64) -> &str {
        &self.cluster.machines[&node].http
    }

    fn gateway(&self) -> &str {
        &self.cluster.env.http
    }

    fn addresses(&self) -> impl Iterator<Item = &str> {
        self.cluster.running.keys().map(|node| self.http(*node)).chain([self.gateway()])
    }

    fn is_readable(&self, file: &File) -> bool {
        self.addresses().all(|at| file.is_readable_at(at))
    }

    fn wait_until_readable<'a>(&self, files: impl IntoIterator<Item = &'a File>) {
        files.into_iter().for_each(|file| wait_for_blocking("a file to be readable", || self.is_readable(file)));
    }

    /// The running nodes that have an intact copy.
    fn holders(&self, file: &File) -> Vec<u64> {
        let is_intact = |node: &u64| read(file.path_in(&self.cluster.data(*node))).is_ok_and(|it| it == file.content);
        let mut nodes = Vec::from_iter(self.cluster.running.keys().copied().filter(is_intact));
        nodes.sort_unstable();
        nodes
    }

    fn wait_for_copies<'a>(&self, files: impl IntoIterator<Item = &'a File>, nodes: &[u64]) {
        files.into_iter().for_each(|file| wait_for_blocking("a file's copies", || self.holders(file) == nodes));
    }

    fn wait_for_obstacle(&self, words: &str) {
        wait_for_command(format!("the change to wait for: {words}"), || {
            let status = self.cluster.command("status").json().pop().unwrap_or_default();
            status["changes"].to_string().contains(words)
        });
    }

    /// Checks that one signed URL works at every process, with ranges, and at none once it is altered.
    fn assert_served_everywhere(&self, file: &File, path: &str) {
        for at in self.addresses() {
            let part = request(at, &format!("GET {path}"), "Range: bytes=1000-600000\r\n");
            assert!(part.status == 206 && part.body == file.content[1000..=600_000], "{}", part.head);
            assert_eq!(request(at, &format!("GET {}", path.replace("until=1", "until=2")), "").status, 403);
            assert_eq!(request(at, &format!("GET {}", file.upload_path), "").status, 403);
        }
    }

    /// Uploads a file to node 2 in two parts, neither of which is sent to that node.
    fn upload_in_parts(&self) -> File {
        let file = File::create(self.http(2), &self.token);
        file.put_part(self.gateway(), 400_000);
        file.create_again(self.http(1));
        let offset = file.offset(self.http(1)).unwrap();
        assert!((1..=400_000).contains(&offset), "{offset}");
        assert_eq!(file.put(self.http(3), offset), 201);
        assert_eq!(file.offset(self.gateway()), Some(SIZE));
        file
    }
}

#[test]
fn every_node_and_gateway_takes_and_serves_every_file() {
    let (mut scene, _) = Scene::start();
    let file = scene.upload_in_parts();
    assert!(scene.holders(&file).len() >= 2);
    let (address, path) = file.download_url(scene.http(3)).unwrap();
    assert_eq!(address, scene.http(3));
    scene.assert_served_everywhere(&file, &path);
    scene.wait_for_copies([&file], &[1, 2, 3]);

    let mut other = File::create(scene.http(2), &scene.token);
    other.content[0] ^= 1;
    assert_eq!(other.put(scene.gateway(), 0), 400);
    other.content[0] ^= 1;
    other.put_part(scene.http(1), 400_000);
    scene.cluster.kill(2);
    assert_eq!(request(scene.http(1), &format!("GET {path}"), "").body, file.content);
    wait_for_blocking("the upload to start again elsewhere", || other.offset(scene.http(3)) == Some(0));
    wait_for_blocking("the upload to succeed", || other.put(scene.gateway(), 0) == 201);

    let backups = scene.cluster.env.path("backups");
    let saved = scene.cluster.env.save(&backups);
    assert!(saved["media_files"] == 5 && saved["missing_media_files"] == 0, "{saved}");
    scene.cluster.spawn(2, &["--set=media.sweep_every=1s"]);
    scene.cluster.wait_until_ready(2);
    scene.wait_for_copies([&other], &[1, 2, 3]);
    let incoming = scene.cluster.data(2).join("media/incoming");
    wait_for_blocking("the abandoned part to be deleted", || incoming.read_dir().unwrap().count() == 0);
}

#[test]
fn an_upload_needs_a_majority_of_the_disks() {
    let (mut scene, _) = Scene::start();
    for node in [2, 3] {
        scene.cluster.kill(node);
        scene.cluster.spawn(node, &["--set=media.keep_free=1000000GiB"]);
        scene.cluster.wait_until_ready(node);
    }
    scene.cluster.wait_for_members(&[1, 2, 3]);
    let file = File::create(scene.http(1), &scene.token);
    wait_for_blocking("the upload to be refused for lack of space", || {
        let status = file.put(scene.http(1), 0);
        assert_ne!(status, 201);
        status == fanout::Code::NoSpace.http_status()
    });
    assert!(file.offset(scene.http(1)).is_none() && file.download_url(scene.http(1)).is_none());

    scene.cluster.kill(3);
    scene.cluster.spawn(3, &[]);
    scene.cluster.wait_until_ready(3);
    wait_for_blocking("the upload to be completed", || file.offset(scene.http(1)) == Some(SIZE));
    assert_eq!(scene.holders(&file), [1, 3]);
}

#[test]
fn a_node_leaves_only_after_the_others_have_its_files() {
    let (mut scene, files) = Scene::start();
    let late = File::create(scene.http(3), &scene.token);
    // Only node 3 has the file, as after an upgrade, and its copy is corrupt.
    let stored = [1, 2, 3].map(|node| files[2].path_in(&scene.cluster.data(node)));
    write(&stored[2], vec![0; SIZE]).unwrap();
    stored[..2].iter().for_each(|path| remove_file(path).unwrap());
    scene.cluster.run("remove 3");
    scene.wait_for_obstacle("does not match the declared hash");
    wait_for_blocking("an upload through the node that leaves", || late.put(scene.http(3), 0) == 201);
    assert_eq!(scene.holders(&late), [1, 2]);
    assert_eq!(scene.cluster.run("remove 3")["finished"], false);

    write(&stored[2], &files[2].content).unwrap();
    assert_eq!(scene.cluster.run("remove 3 --wait")["state"], "removed");
    super::assert_has_left(&mut scene.cluster, 3);
    assert_eq!(scene.holders(&files[2]), [1, 2]);
    scene.wait_until_readable(files.iter().chain([&late]));
}

#[test]
fn a_new_disk_gets_the_files_and_scrubs_and_downloads_repair_them() {
    let (mut scene, files) = Scene::start();
    scene.cluster.kill(2);
    remove_dir_all(scene.cluster.data(2)).unwrap();
    scene.cluster.run("replace 2");
    scene.cluster.join(2, 1);
    scene.cluster.wait_until_ready(2);
    scene.cluster.wait_for_members(&[1, 2, 3]);
    assert!(files.iter().all(|file| scene.holders(file) == [1, 2, 3]));

    write(files[0].path_in(&scene.cluster.data(1)), b"rot").unwrap();
    remove_file(files[1].path_in(&scene.cluster.data(3))).unwrap();
    let scrubbed = scene.cluster.command("scrub --wait").done().json();
    assert_eq!(Vec::from_iter(scrubbed.iter().map(|node| node["corrupt_files"].as_u64().unwrap())), [1, 0, 0]);
    assert_eq!(scene.holders(&files[0]), [1, 2, 3]);
    scene.wait_for_copies(&files, &[1, 2, 3]);

    write(files[0].path_in(&scene.cluster.data(2)), vec![0; SIZE]).unwrap();
    let get = format!("GET {}", files[0].download_url(scene.http(2)).unwrap().1);
    assert!(request(scene.http(2), &get, "").body.len() < SIZE, "a corrupt copy was served to its end");
    assert!(request(scene.http(2), &get, "").body == files[0].content);

    (1..=3).for_each(|node| {
        let file = &files[node as usize - 1];
        write(file.path_in(&scene.cluster.data(node)), vec![0; SIZE]).unwrap();
    });
    assert_eq!(scene.cluster.env.save(&scene.cluster.env.path("backups"))["media_files"], 3);

    (1..=3).for_each(|node| write(files[2].path_in(&scene.cluster.data(node)), b"rot").unwrap());
    let scrubbed = scene.cluster.command("scrub --wait").ended_with(5).json();
    assert!(scrubbed.len() == 3 && scrubbed.iter().all(|node| node["unrepaired_media_files"] == 1), "{scrubbed:?}");
}

#[test]
fn files_follow_their_shard_and_leave_every_disk_with_an_erasure() {
    let (scene, files) = Scene::start();
    scene.cluster.run("set-replicas 1 --wait");
    wait_for_blocking("the spare copies to be dropped", || files.iter().all(|file| scene.holders(file).len() == 1));
    scene.wait_until_readable(&files);
    scene.cluster.run("set-replicas 3 --wait");
    scene.wait_for_copies(&files, &[1, 2, 3]);

    let (_, path) = files[0].download_url(scene.http(1)).unwrap();
    assert_eq!(scene.cluster.env.admin(&["user", "erase", "alice"])[0]["done"], true);
    assert!(files.iter().all(|file| scene.holders(file).is_empty()));
    assert!(scene.addresses().all(|at| request(at, &format!("GET {path}"), "").status == 404));
}
