//! The free space check for a new node. It runs before any data is written, and reports the required and available
//! sizes.

use std::path::Path;

use super::error::StartError;
use crate::config::{Config, Size};

/// Checks that there is disk space for the active journal file and its reserve. A node that already has data may start
/// with less, to serve reads.
pub(super) fn require_disk_space_for_new_node(config: &Config) -> Result<(), StartError> {
    let needed = journal_bytes(config);
    // A restore has already created some journal files.
    let created = std::fs::read_dir(config.data_dir.join("journal")).into_iter().flatten();
    let created: u64 = created.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum();
    let available = available_bytes(&config.data_dir).saturating_add(created);
    if available >= needed {
        return Ok(());
    }
    let (dir, needed, available) = (config.data_dir.display(), Size(needed), Size(available >> 20 << 20));
    let what = format!("the disk of {dir} has {available} free, but a new node needs {needed} for journal files");
    Err(StartError::new(what, "free some space on that disk, or use another --data-dir"))
}

/// The space for the active journal file and its reserve.
pub(super) fn journal_bytes(config: &Config) -> u64 {
    config.journal.file_bytes.0.saturating_mul(1 + config.journal.reserve_files as u64)
}

/// The free space on the disk of `dir`. Unlimited if the file system does not report it, so that checks pass.
pub(super) fn available_bytes(dir: &Path) -> u64 {
    rustix::fs::statvfs(dir).map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_little_free_space_is_refused_with_the_sizes() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config { data_dir: dir.path().into(), ..Config::dev() };
        config.journal.file_bytes = Size(1 << 60);
        let refused = require_disk_space_for_new_node(&config).unwrap_err().to_string();
        assert!(refused.contains("3221225472GiB") && refused.contains("free"), "{refused}");
        config.journal.file_bytes = Size(4096);
        require_disk_space_for_new_node(&config).unwrap();
    }
}
