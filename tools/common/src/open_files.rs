//! File descriptor limits. Each connection uses one descriptor.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Descriptors that a node with a few shards needs besides client connections.
const RESERVED_DESCRIPTORS: u64 = 300;

/// Returns the hard limit on open files.
pub fn open_files_max() -> usize {
    getrlimit(Resource::Nofile).maximum.map_or(usize::MAX, |most| most as usize)
}

/// Returns the most connections that a node on this machine can hold.
pub fn connections_max() -> usize {
    let limit = open_files_max() as u64;
    limit.saturating_sub(RESERVED_DESCRIPTORS + gateway::reserved_descriptors(limit)) as usize
}

/// Raises the soft limit on open files, usually 1,024, to the hard limit.
pub fn raise_limit() {
    let most = getrlimit(Resource::Nofile).maximum;
    // If raising the limit fails, the old limit stays, and each connection beyond it is refused.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: most, maximum: most });
}

/// Grows the kernel's descriptor table in advance to fit `connections`, at 8 bytes each. Call this before starting a
/// second thread.
///
/// Without this, Linux doubles the file descriptor table whenever it is full. In a multithreaded process it then waits
/// until every CPU core has released the old table. That stalls a worker in `accept` for 10 to 30 ms, usually during a
/// burst of connections. The table never shrinks, so growing it once is enough.
pub fn grow_descriptor_table(connections: u64) {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let last = connections.saturating_add(RESERVED_DESCRIPTORS).min(limit).saturating_sub(1);
    if let Err(error) = rustix::io::fcntl_dupfd_cloexec(std::io::stderr(), last.try_into().unwrap_or(i32::MAX)) {
        tracing::warn!(%error, "cannot preallocate the file descriptor table; growing it later may delay messages");
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    fn descriptor_table_size() -> u64 {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        status.lines().find_map(|line| line.strip_prefix("FDSize:")).unwrap().trim().parse().unwrap()
    }

    #[test]
    fn the_descriptor_table_is_grown_in_advance_up_to_the_limit() {
        raise_limit();
        grow_descriptor_table(10_000);
        assert!(descriptor_table_size() >= getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX).min(10_000));
    }
}
