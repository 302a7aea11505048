//! The gauges that are measured when `/metrics` is requested, so that they are current and cost nothing in between.

use metrics::gauge;

use crate::edge::http::status::{ShardSummary, StatusPage};

/// Sets the gauges from the process's status. Blocks on the file system.
pub(crate) fn sample_gauges(status: &StatusPage) {
    let memory = match status {
        StatusPage::Gateway(gateway) => &gateway.memory,
        StatusPage::Node(node) => {
            update_shard_count_gauges(&node.shards);
            update_disk_space_gauges(&node.data_dir);
            &node.memory
        }
    };
    if let Some(bytes) = memory.resident_bytes {
        gauge!("skein_memory_resident_bytes").set(bytes as f64);
    }
}

fn update_shard_count_gauges(shards: &[ShardSummary]) {
    let count = |is_counted: fn(&ShardSummary) -> bool| shards.iter().filter(|shard| is_counted(shard)).count() as f64;
    gauge!("skein_shards").set(shards.len() as f64);
    gauge!("skein_shards_led").set(count(|shard| shard.leading));
    gauge!("skein_shards_with_problems").set(count(|shard| !shard.troubles.is_empty()));
    let unapplied: u64 = shards.iter().map(|shard| shard.last_index.saturating_sub(shard.applied)).sum();
    gauge!("skein_unapplied_entries").set(unapplied as f64);
    for shard in shards {
        gauge!("skein_shard_applied_index", "shard" => shard.shard.to_string()).set(shard.applied as f64);
    }
}

fn update_disk_space_gauges(data_dir: &str) {
    let Ok(disk) = rustix::fs::statvfs(data_dir) else { return };
    gauge!("skein_disk_size_bytes").set(disk.f_blocks.saturating_mul(disk.f_frsize) as f64);
    gauge!("skein_disk_available_bytes").set(disk.f_bavail.saturating_mul(disk.f_frsize) as f64);
}
