//! Media files in a cluster: transfers through any process, and the files of a node that is down or leaves.

mod client;
mod s3;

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
    assert!(scene.cluster.run("status")["notices"][0].as_str().unwrap().contains("not replicated"));
    let file = scene.upload_in_parts();
    let (address, path) = file.download_url(scene.http(3)).unwrap();
    assert_eq!(address, scene.http(3));
    scene.assert_served_everywhere(&file, &path);
    assert_eq!([1, 2, 3].map(|node| file.path_in(&scene.cluster.data(node)).exists()), [false, true, false]);

    let mut other = File::create(scene.http(2), &scene.token);
    other.content[0] ^= 1;
    assert_eq!(other.put(scene.gateway(), 0), 400);
    other.content[0] ^= 1;
    other.put_part(scene.http(1), 400_000);
    scene.cluster.kill(2);
    let refused = request(scene.http(1), &format!("GET {path}"), "");
    assert!(refused.status == 503 && refused.head.contains("retry-after"), "{}", refused.head);
    wait_for_blocking("the upload to start again elsewhere", || other.offset(scene.http(3)) == Some(0));
    wait_for_blocking("the upload to succeed", || other.put(scene.gateway(), 0) == 201);

    let backups = scene.cluster.env.path("backups");
    let saved = scene.cluster.env.save(&backups);
    assert!(saved["media_files"] == 3 && saved["missing_media_files"] == 2, "{saved}");
    scene.cluster.spawn(2, &["--set=media.sweep_every=1s"]);
    scene.cluster.wait_until_ready(2);
    scene.wait_until_readable([&file, &other]);
    let saved = scene.cluster.env.save(&backups);
    assert!(saved["new_media_files"] == 2 && saved["missing_media_files"] == 0, "{saved}");
    let incoming = scene.cluster.data(2).join("media/incoming");
    wait_for_blocking("the abandoned part to be deleted", || incoming.read_dir().unwrap().count() == 0);
}

#[test]
fn a_node_leaves_only_after_its_heir_has_its_files() {
    let (mut scene, files) = Scene::start();
    let late = File::create(scene.http(3), &scene.token);
    let stored = files[2].path_in(&scene.cluster.data(3));
    std::fs::write(&stored, vec![0; SIZE]).unwrap();
    scene.cluster.run("remove 3");
    scene.wait_for_obstacle("does not match its hash");
    wait_for_blocking("an upload through the node that leaves", || late.put(scene.http(3), 0) == 201);
    assert!(!late.path_in(&scene.cluster.data(3)).exists());

    scene.cluster.kill(3);
    scene.wait_for_obstacle("start node 3");
    // Neither repeating the command nor naming another heir ends the wait.
    for repeated in ["remove 3", "remove 3 --media-heir 1", "remove 3 --media-heir 2"] {
        assert_eq!(scene.cluster.run(repeated)["finished"], false);
    }
    std::fs::write(&stored, &files[2].content).unwrap();
    scene.cluster.spawn(3, &[]);
    assert_eq!(scene.cluster.run("remove 3 --wait")["state"], "removed");
    super::assert_has_left(&mut scene.cluster, 3);
    assert!(files[2].path_in(&scene.cluster.data(2)).exists());
    scene.wait_until_readable(files.iter().chain([&late]));
}

#[test]
fn files_survive_a_new_disk_and_an_heir_by_hand() {
    let (mut scene, files) = Scene::start();
    scene.cluster.run("replace 2 --media-heir 3");
    wait_for_blocking("the copy", || files[1].path_in(&scene.cluster.data(3)).exists());
    scene.cluster.kill(2);
    std::fs::remove_dir_all(scene.cluster.data(2)).unwrap();
    scene.cluster.join(2, 1);
    scene.cluster.wait_until_ready(2);
    scene.cluster.wait_for_members(&[1, 2, 3]);
    scene.wait_until_readable(&files);

    scene.cluster.kill(3);
    let (from, to) = (scene.cluster.data(3).join("media/kept"), scene.cluster.data(1).join("media"));
    assert!(std::process::Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
    assert_eq!(scene.cluster.run("remove 3 --media-heir 1 --wait")["state"], "removed");
    scene.wait_until_readable(&files);
}
