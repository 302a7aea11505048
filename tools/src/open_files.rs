//! The files that this process may have open: a connection is one.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// What a node of a few shards has open beside its clients' connections.
const OTHERS: u64 = 300;

/// How many this process may have at most.
pub fn open_files_max() -> usize {
    getrlimit(Resource::Nofile).maximum.map_or(usize::MAX, |most| most as usize)
}

/// How many connections a node on this machine may have at most.
pub fn connections_max() -> usize {
    open_files_max().saturating_sub(OTHERS as usize)
}

/// As many as the system grants: the usual soft limit is 1,024.
pub fn raise_limit() {
    let most = getrlimit(Resource::Nofile).maximum;
    // Refused: the old limit holds, and connections beyond it are refused one by one.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: most, maximum: most });
}

/// Has the system's table of them grow now to what so many connections take, 8 bytes each. To be called before there is a second thread.
///
/// Linux doubles the table when it is full, and in a process with threads it then waits until every core has been seen to let go of the old
/// one: 10 to 30 ms in `accept`, on a worker, and most often just when a crowd comes. It never shrinks.
pub fn make_room(connections: u64) {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let last = connections.saturating_add(OTHERS).min(limit).saturating_sub(1);
    if let Err(error) = rustix::io::fcntl_dupfd_cloexec(std::io::stderr(), last.try_into().unwrap_or(i32::MAX)) {
        tracing::warn!(%error, "the table of open files grows when it is full: messages may be delayed then");
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    fn table_size() -> u64 {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        status.lines().find_map(|line| line.strip_prefix("FDSize:")).unwrap().trim().parse().unwrap()
    }

    #[test]
    fn there_is_room_for_all_connections_before_the_first_as_far_as_the_limit_goes() {
        raise_limit();
        make_room(10_000);
        assert!(table_size() >= getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX).min(10_000));
    }
}
