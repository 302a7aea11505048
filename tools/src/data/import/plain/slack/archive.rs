//! Reads the entries of a zip file within fixed bounds.
//!
//! Invariants: the name of an entry never becomes a path on disk. No entry yields more than the size that it declares, and
//! those sizes are checked before any is read.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::Path;

use anyhow::{Context, bail, ensure};
use unicode_normalization::UnicodeNormalization;
use zip::ZipArchive;

/// Enough for 500 channels that were written in daily for ten years.
const ENTRIES_MAX: usize = 2_000_000;
/// Slack's JSON shrinks to about a tenth.
const EXPANSION_MAX: u64 = 200;
const SMALL_BYTES: u64 = 64 << 20;
/// The lists of users: that of a workspace, and that of an Enterprise Grid organization.
pub const USER_LISTS: [&str; 2] = ["users.json", "org_users.json"];
/// The folder in which an organization has a folder for each workspace.
const WORKSPACES: &str = "teams/";

pub struct Archive {
    zip: ZipArchive<BufReader<File>>,
    /// The number of each file, by its path within the export.
    pub entries: BTreeMap<String, usize>,
}

impl Archive {
    /// The export is the outermost folder that has a list of users, because people unpack and pack it again.
    pub fn open(path: &Path) -> anyhow::Result<Archive> {
        let file = File::open(path).context("cannot read the file")?;
        let about = file.metadata()?;
        ensure!(about.is_file(), "expected the zip file of the export, not a folder or a pipe");
        let mut zip = ZipArchive::new(BufReader::new(file)).context("not a complete zip file")?;
        ensure!(zip.len() <= ENTRIES_MAX, "the zip file has more than {ENTRIES_MAX} entries");
        let (mut names, mut room) =
            (Vec::with_capacity(zip.len()), SMALL_BYTES + about.len().saturating_mul(EXPANSION_MAX));
        for number in 0..zip.len() {
            let entry = zip.by_index_raw(number)?;
            // Slack writes UTF-8 without the flag that says so.
            let name: String = String::from_utf8_lossy(entry.name_raw()).replace('\\', "/").nfc().collect();
            ensure!(
                !name.starts_with('/') && name.split('/').all(|part| part != ".."),
                "the path {name:?} leads out of the zip file"
            );
            room = room
                .checked_sub(entry.size())
                .with_context(|| format!("the zip file expands more than {EXPANSION_MAX} times"))?;
            names.extend(entry.is_file().then_some((name, number)));
        }
        let folders = || names.iter().filter_map(|(name, _)| folder_of_user_list(name));
        let root = folders().min_by_key(|folder| folder.len()).context("not a Slack export: it has no users.json")?;
        if let Some(other) = folders().find(|folder| !folder.starts_with(root)) {
            bail!("the zip file has several exports, such as {root:?} and {other:?}; pack and import each by itself");
        }
        let entries =
            names.iter().filter_map(|(name, number)| Some((name.strip_prefix(root)?.to_owned(), *number))).collect();
        Ok(Archive { zip, entries })
    }

    /// The folders that have lists of channels and their histories: the top, and each workspace of an organization.
    pub fn workspaces(&self) -> Vec<String> {
        let folder =
            |path: &String| Some(format!("{WORKSPACES}{}/", path.strip_prefix(WORKSPACES)?.split_once('/')?.0));
        BTreeSet::from_iter(self.entries.keys().filter_map(folder).chain([String::new()])).into_iter().collect()
    }

    /// The entries whose paths begin with `prefix`, in the order of their paths.
    pub fn under(&self, prefix: &str) -> Vec<(String, usize)> {
        let from = self.entries.range(prefix.to_owned()..).take_while(|(name, _)| name.starts_with(prefix));
        from.map(|(name, number)| (name.clone(), *number)).collect()
    }

    /// Reads an entry, and fails if it is larger than `bytes_max` or does not match its checksum.
    pub fn read(&mut self, number: usize, bytes_max: u64, mut out: impl std::io::Write) -> anyhow::Result<()> {
        let entry = self.zip.by_index(number)?;
        let size = entry.size();
        ensure!(size <= bytes_max, "has {size} bytes, more than {bytes_max}");
        // The checksum is tested at the end, which takes one more read.
        ensure!(std::io::copy(&mut entry.take(size + 1), &mut out)? == size, "does not have the size that it declares");
        Ok(())
    }
}

fn folder_of_user_list(path: &str) -> Option<&str> {
    let (folder, name) = path.split_at(path.rfind('/').map_or(0, |at| at + 1));
    USER_LISTS.contains(&name).then_some(folder)
}
