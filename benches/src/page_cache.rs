//! Control of the kernel's page cache, for measuring cold reads.

use std::fs::File;

/// Evicts a file from the page cache.
#[cfg(target_os = "linux")]
pub fn drop_cached(file: &File) {
    rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)
        .expect("cannot evict the file from the page cache (posix_fadvise)");
}

/// Always panics, because this platform's version cannot evict the file from the page cache. A measurement of cold
/// reads would be wrong without that eviction.
#[cfg(not(target_os = "linux"))]
pub fn drop_cached(_file: &File) {
    panic!("this benchmark needs Linux (posix_fadvise and /proc)");
}
