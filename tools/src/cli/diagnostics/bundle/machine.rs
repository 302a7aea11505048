//! Describes the machine, and the names and sizes of a node's files.

use std::collections::VecDeque;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::Context;

use crate::common::time::{now_ms, time};

/// The Linux system files that describe the machine. Files with the environment or command line of a process are left
/// out, because they may hold secrets.
const SYSTEM_FILES: [&str; 9] = [
    "/etc/os-release",
    "/proc/version",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/pressure/cpu",
    "/proc/pressure/io",
    "/proc/pressure/memory",
    "/proc/self/limits",
    "/sys/kernel/mm/transparent_hugepage/enabled",
];
const LISTED_FILES_MAX: usize = 20_000;

/// This program's version, the time, and those of the [`SYSTEM_FILES`] that exist.
pub(super) fn describe_system() -> String {
    use std::env::consts::{ARCH, OS};
    let (version, cores) = (env!("CARGO_PKG_VERSION"), std::thread::available_parallelism().map_or(0, usize::from));
    let mut text = format!("skein {version} on {OS} {ARCH} with {cores} cores, at {}\n", time(now_ms()));
    for path in SYSTEM_FILES {
        if let Ok(contents) = std::fs::read_to_string(path) {
            text += &format!("\n# {path}\n{contents}");
        }
    }
    text
}

/// Lists the mode, size and path of each file, level by level. Uploaded media and the targets of links are left out.
pub(super) fn list_files(data_dir: &Path) -> anyhow::Result<String> {
    std::fs::read_dir(data_dir).with_context(|| format!("cannot read {}", data_dir.display()))?;
    let (mut lines, mut directories) = (Vec::new(), VecDeque::from([data_dir.to_owned()]));
    while let Some(directory) = directories.pop_front() {
        // A running node deletes files at any time, so an entry that cannot be read is skipped.
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        for entry in entries.take(LISTED_FILES_MAX - lines.len()) {
            let (Ok(file), path) = (entry.metadata(), entry.path()) else { continue };
            let (mode, name) = (file.permissions().mode() & 0o777, path.strip_prefix(data_dir).unwrap_or(&path));
            lines.push((name.to_owned(), format!("{mode:03o} {:>12} {}\n", file.len(), name.display())));
            if file.is_dir() && name != Path::new("media") {
                directories.push_back(path);
            }
        }
    }
    lines.sort();
    let end = (lines.len() == LISTED_FILES_MAX).then(|| format!("(the list stops at {LISTED_FILES_MAX} files)\n"));
    Ok(lines.into_iter().map(|(_, line)| line).chain(end).collect())
}
