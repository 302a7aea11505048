//! `skein avatar` against a real node.

use crate::support::test_node::TestNode;

#[test]
fn a_user_sets_replaces_and_clears_their_avatar() {
    let env = TestNode::new();
    ["alice", "bob"].iter().for_each(|name| env.sign_in(name));
    // The copy has the longest name that the file system allows.
    let (file, copy) = (env.dir.path().join("me.png"), env.dir.path().join("\u{62a5}".repeat(85)));
    let [file, copy] = [&file, &copy].map(|path| path.to_str().unwrap());
    let get = || env.run(&["avatar", "get", "--user", "alice", "--out", copy, "--profile", "bob"]);
    env.run(&["call", "profile.set", r#"{"nickname": "Al"}"#, "--profile", "alice"]).done();
    for picture in ["a duck", "a swan"] {
        std::fs::write(file, picture).unwrap();
        env.run(&["avatar", "set", file, "--profile", "alice"]).done();
        get().done();
        assert_eq!(std::fs::read_to_string(copy).unwrap(), picture);
    }
    env.run(&["avatar", "clear", "--profile", "alice"]).done();
    get().ended_with(3);
    let request = r#"{"names": ["alice"]}"#;
    let seen = env.run(&["call", "profile.get", request, "--profile", "bob", "-o", "json"]).done().json();
    assert_eq!(seen[0]["profiles"][0]["nickname"], "Al");
}

#[test]
fn a_groups_avatar_is_set_by_its_owner_and_read_by_its_members() {
    let env = TestNode::new();
    ["alice", "bob", "carol"].iter().for_each(|name| env.sign_in(name));
    let path = env.dir.path().join("trip.png");
    std::fs::write(&path, "geese").unwrap();
    let file = path.to_str().unwrap();
    env.run(&["group", "create", "trip", "bob", "--profile", "alice"]).done();
    env.run(&["avatar", "set", file, "--group", "trip", "--profile", "bob"]).ended_with(3);
    let set = env.run(&["avatar", "set", file, "--group", "trip", "--profile", "alice", "-o", "json"]).done().json();
    let get = || env.run(&["avatar", "get", "--group", "trip", "--out", "-", "--profile", "bob"]);
    assert_eq!(get().done().0.stdout, b"geese");
    env.run(&["media", "get", set[0]["media"].as_str().unwrap(), "--out", "-", "--profile", "carol"]).ended_with(3);
    env.run(&["avatar", "clear", "--group", "trip", "--profile", "alice"]).done();
    get().ended_with(3);
}

#[test]
fn a_sent_photo_loses_its_location_unless_that_is_kept() {
    let env = TestNode::new();
    env.sign_in("alice");
    let path = env.path("home.jpg");
    std::fs::write(&path, b"\xff\xd8\xff<rdf:RDF exif:GPSLatitude='48'></rdf:RDF>").unwrap();
    for more in [&[][..], &["--keep-location"]] {
        let put = [&["media", "put", path.to_str().unwrap(), "--to", "bob", "-o", "json"], more].concat();
        let media = env.run(&put).done().json()[0]["media"].take();
        let copy = env.run(&["media", "get", media.as_str().unwrap(), "--out", "-"]).done().0.stdout;
        assert_eq!((copy.len(), copy.ends_with(b"</rdf:RDF>")), (44, !more.is_empty()));
    }
}
