//! Disk corruption: changes one durable byte while the power is off.
//!
//! The newest part of a journal is never corrupted, because the node would mistake the corruption for a torn write and
//! truncate it. The node would then restart without entries that it had acknowledged, which is a different kind of
//! fault.

use logstore::io::faulty::FaultyDisk;

use crate::runtime::Simulation;

/// Flips a bit in a segment or journal file. Returns whether there was any data to corrupt.
pub(crate) fn flip_random_bit(disk: &FaultyDisk) -> bool {
    let files = data_file_paths(disk);
    let Some(path) = files.get((Simulation::draw() % files.len().max(1) as u64) as usize) else { return false };
    let bytes = disk.bytes(path);
    let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let end = if path.starts_with("journal") { used / 4 } else { used };
    if end == 0 {
        return false;
    }
    disk.flip(path, (Simulation::draw() % end as u64) as usize, 1 << (Simulation::draw() % 8));
    true
}

/// All segment and journal files, in a fixed order.
pub(super) fn data_file_paths(disk: &FaultyDisk) -> Vec<String> {
    let handle = disk.handle();
    let within = |dir: &str| {
        let names = handle.list(dir).unwrap_or_default();
        names.into_iter().map(|name| format!("{dir}/{name}")).collect::<Vec<_>>()
    };
    let shards = handle.list_dirs("segments").unwrap_or_default();
    let mut files = within("journal");
    files.extend(shards.iter().flat_map(|shard| within(&format!("segments/{shard}"))));
    files.sort_unstable();
    files
}
