//! Tests that a node refuses to start if a file in its data directory is invalid, names that file, and overwrites
//! nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::support::server::Server;
use crate::support::test_node::TestNode;

/// The kind of invalid content that replaces a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Replacement {
    /// Random bytes.
    Random,
    /// An empty file.
    Empty,
    /// Another node's file of the same name.
    Foreign,
    /// A file of a future format, with valid checksums.
    Newer,
}

const ALL_REPLACEMENTS: [Replacement; 4] =
    [Replacement::Random, Replacement::Empty, Replacement::Foreign, Replacement::Newer];

/// The expected result of starting the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExpectedStartup {
    /// The node exits with code 1, and its error message contains the file's name and this text.
    Refused(&'static str),
    /// The node starts, because the file is not essential or the operator may change it.
    Starts,
}

/// A kind of file in the data directory, recognized by its path.
struct FileKind {
    name: &'static str,
    is: fn(&str) -> bool,
    expect: fn(Replacement) -> ExpectedStartup,
    /// Converts a file of this kind to a future format.
    newer: Option<fn(&mut Vec<u8>)>,
}

/// Every kind of file that a data directory contains.
const FILE_KINDS: [FileKind; 7] = [
    FileKind { name: "lock", is: |path| path == "skein.lock", expect: |_| ExpectedStartup::Starts, newer: None },
    FileKind {
        name: "identity",
        is: |path| path == "node.toml",
        expect: |bad| match bad {
            Replacement::Newer => ExpectedStartup::Refused("format 200"),
            Replacement::Foreign => ExpectedStartup::Refused("history"),
            Replacement::Random | Replacement::Empty => ExpectedStartup::Refused("identity"),
        },
        newer: Some(|bytes| {
            let text = String::from_utf8(bytes.clone()).unwrap();
            *bytes = text.replace(&format!("format = {}", gateway::data_dir::FORMAT), "format = 200").into_bytes();
        }),
    },
    FileKind {
        name: "key",
        is: |path| path.starts_with("keys/"),
        // The node accepts another node's key file, because replacing this file is how keys are rotated.
        expect: |bad| {
            if bad == Replacement::Foreign { ExpectedStartup::Starts } else { ExpectedStartup::Refused("key") }
        },
        newer: None,
    },
    FileKind {
        name: "journal file",
        is: |path| path.starts_with("journal/") && path.ends_with(".journal"),
        expect: |bad| match bad {
            Replacement::Newer => ExpectedStartup::Refused("version 2"),
            Replacement::Foreign => ExpectedStartup::Refused("another journal"),
            Replacement::Random | Replacement::Empty => ExpectedStartup::Refused("corruption in"),
        },
        newer: Some(|bytes| {
            bytes[8] = 2;
            let crc = crc32fast::hash(&bytes[..40]);
            bytes[40..44].copy_from_slice(&crc.to_le_bytes());
        }),
    },
    FileKind {
        name: "segment",
        is: |path| path.starts_with("segments/") && path.ends_with(".segment"),
        expect: |bad| match bad {
            Replacement::Newer => ExpectedStartup::Refused("version 200"),
            Replacement::Foreign => ExpectedStartup::Refused("is not the expected file"),
            Replacement::Random => ExpectedStartup::Refused("does not begin with a segment header"),
            Replacement::Empty => ExpectedStartup::Refused("the file is empty"),
        },
        newer: Some(|bytes| {
            bytes[8] = 200;
            let crc = crc32fast::hash(&bytes[..60]);
            bytes[60..64].copy_from_slice(&crc.to_le_bytes());
        }),
    },
    FileKind {
        name: "manifest",
        is: |path| path.ends_with("/MANIFEST"),
        expect: |bad| match bad {
            Replacement::Newer => ExpectedStartup::Refused("version 200"),
            Replacement::Foreign => ExpectedStartup::Refused("missing"),
            Replacement::Random => ExpectedStartup::Refused("does not begin with a manifest header"),
            Replacement::Empty => ExpectedStartup::Refused("the file is empty"),
        },
        newer: Some(|bytes| bytes[8] = 200),
    },
    // The state store is only a cache, so the node reports an invalid one, discards it and rebuilds it.
    FileKind { name: "store", is: |path| path.starts_with("store/"), expect: |_| ExpectedStartup::Starts, newer: None },
];

fn kind_of(path: &str) -> &'static FileKind {
    const STATIC_FILE_KINDS: &[FileKind] = &FILE_KINDS;
    let kind = STATIC_FILE_KINDS.iter().find(|kind| (kind.is)(path));
    kind.unwrap_or_else(|| panic!("{path} is of a new kind: say in FILE_KINDS what a start makes of a bad one"))
}

/// Every file under a directory, by relative path.
fn read_all_files(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    fn read_files_recursively(root: &Path, dir: &Path, found: &mut BTreeMap<String, Vec<u8>>) {
        for entry in std::fs::read_dir(dir).unwrap().map(Result::unwrap) {
            let path = entry.path();
            if path.is_dir() {
                read_files_recursively(root, &path, found);
            } else {
                let name = path.strip_prefix(root).unwrap().to_str().unwrap().to_owned();
                found.insert(name, std::fs::read(&path).unwrap());
            }
        }
    }
    let mut found = BTreeMap::new();
    read_files_recursively(dir, dir, &mut found);
    found
}

/// Creates a node in which every shard has messages both in segment files and in the journal.
fn node_with_messages() -> TestNode {
    let mut env = TestNode::new();
    let data = env.data();
    env.sign_in("alice");
    env.run_with_input(&["send", "--to", "bob"], b"sealed\n").done();
    env.run(&["shard", "seal", "--all", "--data-dir", data.to_str().unwrap()]).done();
    env.run_with_input(&["send", "--to", "bob"], b"unsealed\n").done();
    env.run(&["health", "--write"]).done();
    env.stop();
    env
}

/// Deterministic pseudo-random bytes.
fn pseudo_random_bytes(len: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as u8
    };
    (0..len).map(|_| next()).collect()
}

/// Returns the replacement content for a file, or `None` if `bad` does not apply to its kind.
fn replacement_bytes(bad: Replacement, path: &str, bytes: &[u8], other: &BTreeMap<String, Vec<u8>>) -> Option<Vec<u8>> {
    match bad {
        Replacement::Random => Some(pseudo_random_bytes(bytes.len().clamp(100, 1 << 20))),
        Replacement::Empty => Some(Vec::new()),
        Replacement::Foreign => other_nodes_file(path, other),
        Replacement::Newer => {
            let mut changed = bytes.to_vec();
            (kind_of(path).newer?)(&mut changed);
            Some(changed)
        }
    }
}

/// Returns another node's file of the same name. A segment's name depends on its content, so segments are matched only
/// by the `Seal` command number at the start of their names.
fn other_nodes_file(path: &str, other: &BTreeMap<String, Vec<u8>>) -> Option<Vec<u8>> {
    let stem = path.find(".L0.").map_or(path, |end| &path[..end]);
    other
        .iter()
        .find(|(name, _)| *name == path || (path.ends_with(".segment") && name.starts_with(stem)))
        .map(|(_, bytes)| bytes.clone())
}

/// Starts the node, and kills it once it is ready. If the node refuses to start, returns its output as the error.
fn start(env: &TestNode) -> Result<(), String> {
    let server = Server::spawn(env.server_command(&[]));
    server.try_wait_until_ready().inspect_err(|said| assert_eq!(server.wait_for_exit(), Some(1), "{said}"))
}

/// Picks the files to corrupt: one of each kind, and one journal file for each role that a journal file can have.
fn files_to_corrupt(all: &BTreeMap<String, Vec<u8>>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let role = |path: &String| {
        (
            kind_of(path).name,
            path.starts_with("journal/").then(|| path.clone()),
            path.starts_with("keys/").then(|| path.clone()),
        )
    };
    all.keys().filter(|path| seen.insert(role(path))).cloned().collect()
}

fn write_files(dir: &Path, files: &BTreeMap<String, Vec<u8>>) {
    let _ = std::fs::remove_dir_all(dir);
    for (path, bytes) in files {
        let path = dir.join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        let is_key = path.extension().is_some_and(|end| end == "pem");
        std::fs::write(&path, bytes).unwrap();
        if is_key {
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        }
    }
}

#[test]
fn every_invalid_file_is_refused_by_name_and_nothing_is_overwritten() {
    let (env, other) = (node_with_messages(), node_with_messages());
    let (mut good, other) = (read_all_files(&env.data()), read_all_files(&other.data()));
    // A real state store file appears only after minutes of compaction, so plant a fake one, which the node must never
    // trust.
    good.insert("store/00000.redb".into(), pseudo_random_bytes(9000));
    let kinds: BTreeSet<_> = good.keys().map(|path| kind_of(path).name).collect();
    assert_eq!(kinds.len(), FILE_KINDS.len(), "of each kind there is one: {kinds:?}");
    for path in files_to_corrupt(&good) {
        for bad in ALL_REPLACEMENTS {
            let Some(bytes) = replacement_bytes(bad, &path, &good[&path], &other) else { continue };
            let mut bad_files = good.clone();
            bad_files.insert(path.clone(), bytes);
            write_files(&env.data(), &bad_files);
            let what = format!("{path}, {bad:?}");
            match ((kind_of(&path).expect)(bad), start(&env)) {
                (ExpectedStartup::Starts, Ok(())) => {}
                (ExpectedStartup::Starts, Err(answer)) => panic!("{what}: {answer}"),
                (ExpectedStartup::Refused(_), Ok(())) => panic!("{what}: it starts"),
                (ExpectedStartup::Refused(words), Err(said)) => {
                    let (name, words) = (path.rsplit('/').next().unwrap(), words);
                    let is_named = said.contains(&path) || (kind_of(&path).name != "segment" && said.contains(name));
                    assert!(is_named && said.contains(words), "{what}: not named, or not {words:?}:\n{said}");
                    assert!(!said.contains("panicked"), "{what}: {said}");
                    let mut after = read_all_files(&env.data());
                    after.insert("skein.lock".into(), bad_files["skein.lock"].clone());
                    let changed: Vec<_> =
                        bad_files.keys().filter(|path| after.get(*path) != bad_files.get(*path)).collect();
                    assert!(changed.is_empty() && after.len() == bad_files.len(), "{what}: overwritten: {changed:?}");
                }
            }
        }
    }
    write_files(&env.data(), &good);
    assert!(start(&env).is_ok(), "and the good one starts");
}
