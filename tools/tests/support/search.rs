//! Searches every file of a data directory for given texts. Segments are compressed, so their decoded contents are
//! searched too.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use logstore::segment::{BlockCache, Item, Segment};

/// The prefix of every text that tests search for, so that one pass over a file finds all of them.
const SECRET_PREFIX: &str = "SECRET-";

/// Returns a unique text to search for, short enough to be used as a message reaction.
pub fn secret(name: &str) -> String {
    format!("{SECRET_PREFIX}{name}-{:08x}", rand::random::<u32>())
}

/// Returns the `secrets` that occur in `bytes`.
pub fn found_in_bytes<'a>(bytes: &[u8], secrets: &[&'a str]) -> BTreeSet<&'a str> {
    const ZERO_PAGE: [u8; 4096] = [0; 4096];
    let mut found = BTreeSet::new();
    // Skip all-zero pages. They make up most of a journal file, and searching them is slow in a debug build.
    for (page, chunk) in bytes.chunks(ZERO_PAGE.len()).enumerate().filter(|(_, chunk)| **chunk != ZERO_PAGE) {
        let starts = chunk.iter().enumerate().filter(|(_, byte)| **byte == SECRET_PREFIX.as_bytes()[0]);
        for (at, _) in starts {
            let rest = &bytes[page * ZERO_PAGE.len() + at..];
            found.extend(secrets.iter().filter(|secret| rest.starts_with(secret.as_bytes())));
        }
    }
    found
}

/// Returns the `secrets` that occur in any file under `dir`. A node may be running on the directory.
pub fn found_in_files<'a>(dir: &Path, secrets: &[&'a str]) -> BTreeSet<&'a str> {
    loop {
        let before = list_files(dir);
        let contents: Option<Vec<_>> = before.iter().map(|file| found_in_file(file, secrets)).collect();
        match contents {
            Some(found) => return found.into_iter().flatten().collect(),
            None => assert_ne!(list_files(dir), before, "a file below {} cannot be read", dir.display()),
        }
    }
}

/// Returns the `secrets` that occur in a file, or `None` if it cannot be read: the node may have renamed or removed it
/// meanwhile.
fn found_in_file<'a>(path: &Path, secrets: &[&'a str]) -> Option<BTreeSet<&'a str>> {
    let mut found = found_in_bytes(&std::fs::read(path).ok()?, secrets);
    if path.extension().is_some_and(|extension| extension == "segment") {
        let (disk, cache) = (logstore::io::read_only(path.parent()?), Arc::new(BlockCache::new(1 << 20)));
        let segment = Arc::new(Segment::open(&disk, path.file_name()?.to_str()?, &cache).ok()?);
        for item in segment.items() {
            if let Item::Record(record) = item.ok()? {
                found.extend(record.body.kept().into_iter().flat_map(|body| found_in_bytes(body, secrets)));
            }
        }
        for row in segment.delta_rows() {
            found.extend(row.ok()?.value.into_iter().flat_map(|value| found_in_bytes(&value, secrets)));
        }
    }
    Some(found)
}

fn list_files(dir: &Path) -> BTreeSet<PathBuf> {
    let paths = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { list_files(&path) } else { BTreeSet::from([path]) }).collect()
}
