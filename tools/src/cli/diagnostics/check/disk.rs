//! Checks of the data directory and its disk: format, permissions, free space and the time of an fsync.

use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use gateway::config::{Config, MemoryPlan};
use gateway::data_dir::DataDirError;
use logstore::io::private::find_exposed;

use super::{Finding, Verdict};
use crate::cli::diagnostics::local_node::LocalNode;

/// The fsync test ends after this many syncs, or after [`SYNC_TEST_TIME_MAX`].
const SYNCS_MAX: usize = 100;
const SYNC_TEST_TIME_MAX: Duration = Duration::from_secs(2);
const SYNC_BLOCK_BYTES: usize = 4096;
/// The highest acceptable median fsync time. Every message waits for an fsync, so users notice anything slower.
const SYNC_MEDIAN_MAX: Duration = Duration::from_millis(10);
/// The minimum share of free disk space, in percent. Compaction needs free space to rewrite segments.
const FREE_PERCENT_MIN: u64 = 10;

/// Checks the data directory, its disk's free space, and the time of an fsync.
pub(super) fn check_disk(node: &LocalNode) -> Vec<Finding> {
    let Some(directory) = &node.directory else {
        let skipped = |check| Finding::new(check, Verdict::Skipped, "a standalone gateway stores nothing");
        return ["data directory", "disk", "fsync"].map(skipped).into();
    };
    let path = &node.config.data_dir;
    let (verdict, detail) = match directory {
        Ok(identity) if identity.dev != node.config.dev => {
            (Verdict::Failed, "the data directory was created with a different --dev setting".into())
        }
        Ok(identity) => (Verdict::Ok, format!("node {} at format level {}", identity.node.0, identity.level.0)),
        Err(in_use @ DataDirError::InUse { .. }) => (Verdict::Ok, in_use.to_string()),
        Err(DataDirError::NotANodes { .. }) => (Verdict::Ok, format!("{} holds no node yet", path.display())),
        Err(_) if matches!(path.try_exists(), Ok(false)) => {
            (Verdict::Ok, format!("{} does not exist yet", path.display()))
        }
        Err(error) => (Verdict::Failed, error.to_string()),
    };
    let mut findings = vec![Finding::new("data directory", verdict, detail)];
    findings.extend(find_exposed(path).map(|it| Finding::new("data directory", Verdict::Warning, it.to_string())));
    let existing = path.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new("."));
    findings.extend([check_free_space(existing, &node.config), check_fsync(existing)]);
    findings
}

fn check_free_space(directory: &Path, config: &Config) -> Finding {
    let disk = match rustix::fs::statvfs(directory) {
        Ok(disk) => disk,
        Err(error) => return Finding::new("disk", Verdict::Skipped, format!("the free space is unknown: {error}")),
    };
    let (free, total) = (disk.f_bavail.saturating_mul(disk.f_frsize), disk.f_blocks.saturating_mul(disk.f_frsize));
    let journal = MemoryPlan::of(config).effective().journal;
    let needed = journal.file_bytes.0.saturating_mul(1 + journal.reserve_files as u64);
    let gigabytes = |bytes: u64| format!("{:.1} GB", bytes as f64 / 1e9);
    let (verdict, problem) = if free < needed {
        (Verdict::Failed, format!("; new journal files need {}", gigabytes(needed)))
    } else if free < total / 100 * FREE_PERCENT_MIN {
        (Verdict::Warning, format!(", which is less than {FREE_PERCENT_MIN} %"))
    } else {
        (Verdict::Ok, String::new())
    };
    Finding::new("disk", verdict, format!("{} of {} free{problem}", gigabytes(free), gigabytes(total)))
}

fn check_fsync(directory: &Path) -> Finding {
    if is_in_memory(directory) {
        let detail = format!("{} is on a file system in memory, so a reboot loses its data", directory.display());
        return Finding::new("fsync", Verdict::Warning, detail);
    }
    match measure_fsync_durations(directory) {
        Ok(times) => fsync_latency_finding(times),
        Err(error) => {
            Finding::new("fsync", Verdict::Failed, format!("cannot write in {}: {error}", directory.display()))
        }
    }
}

#[cfg(target_os = "linux")]
fn is_in_memory(directory: &Path) -> bool {
    const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;
    rustix::fs::statfs(directory).is_ok_and(|disk| disk.f_type == TMPFS_MAGIC)
}

#[cfg(not(target_os = "linux"))]
fn is_in_memory(_: &Path) -> bool {
    false
}

/// Measures fsync times by overwriting and syncing blocks of a preallocated file, as the journal does. The file has no
/// name, so nothing is left behind. Returns at least one measurement.
fn measure_fsync_durations(directory: &Path) -> io::Result<Vec<Duration>> {
    let file = tempfile::tempfile_in(directory)?;
    file.write_all_at(&vec![0; SYNCS_MAX * SYNC_BLOCK_BYTES], 0)?;
    file.sync_all()?;
    let (began, mut times) = (Instant::now(), Vec::new());
    while times.is_empty() || (times.len() < SYNCS_MAX && began.elapsed() < SYNC_TEST_TIME_MAX) {
        let write_began = Instant::now();
        file.write_all_at(&[1; SYNC_BLOCK_BYTES], (times.len() * SYNC_BLOCK_BYTES) as u64)?;
        file.sync_data()?;
        times.push(write_began.elapsed());
    }
    Ok(times)
}

fn fsync_latency_finding(mut times: Vec<Duration>) -> Finding {
    times.sort();
    let (count, median, slowest) = (times.len(), times[times.len() / 2], times[times.len() - 1]);
    let measured = format!("median {median:.1?}, slowest {slowest:.1?} in {count} writes");
    match median > SYNC_MEDIAN_MAX {
        true => Finding::new("fsync", Verdict::Warning, format!("{measured}; every message waits at least that long")),
        false => Finding::new("fsync", Verdict::Ok, measured),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_slow_if_most_of_its_syncs_are() {
        let verdict = |ms: [u64; 3]| fsync_latency_finding(ms.map(Duration::from_millis).into()).result;
        assert_eq!((verdict([500, 1, 2]), verdict([30, 1, 20])), (Verdict::Ok, Verdict::Warning));
    }
}
