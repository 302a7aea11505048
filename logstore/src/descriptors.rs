//! Tracks whether storage is held up for lack of file descriptors, so that an error can name that cause.
//!
//! The state is global because the resource is: all files of a process count against one limit.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::Error;

/// These two errors have no `ErrorKind`.
const ENFILE: i32 = 23;
const EMFILE: i32 = 24;

const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Enough for a minute.
const RETRIES_MAX: usize = 1200;

static SHORTAGES: AtomicUsize = AtomicUsize::new(0);

/// A write that has failed for lack of file descriptors. Its owner keeps this until a retry has another outcome.
#[derive(Debug)]
#[non_exhaustive]
pub struct DescriptorShortage;

impl DescriptorShortage {
    /// Records a shortage if that is the cause of `error`.
    pub fn behind(error: &Error) -> Option<DescriptorShortage> {
        matches!(error, Error::Io { source, .. } if is_shortage(source)).then(|| {
            SHORTAGES.fetch_add(1, Ordering::Relaxed);
            DescriptorShortage
        })
    }

    /// Whether any write of this process waits for a file descriptor.
    pub fn exists() -> bool {
        SHORTAGES.load(Ordering::Relaxed) > 0
    }
}

impl Drop for DescriptorShortage {
    fn drop(&mut self) {
        SHORTAGES.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Repeats `attempt` for a while if it lacks a file descriptor. Blocks the thread.
pub(crate) fn wait_for_descriptor(mut attempt: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    for _ in 0..RETRIES_MAX {
        match attempt() {
            Err(error) if is_shortage(&error) => std::thread::sleep(RETRY_DELAY),
            outcome => return outcome,
        }
    }
    attempt()
}

fn is_shortage(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(ENFILE | EMFILE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_lasts_until_the_last_failed_write_is_over() {
        let failed = |source| DescriptorShortage::behind(&Error::Io { operation: "create", path: "a".into(), source });
        assert!(failed(io::ErrorKind::StorageFull.into()).is_none());
        for shortage in [ENFILE, EMFILE].map(|code| failed(io::Error::from_raw_os_error(code))) {
            assert!(shortage.is_some() && DescriptorShortage::exists());
        }
        assert!(!DescriptorShortage::exists());
    }

    #[test]
    fn only_a_lack_of_descriptors_is_waited_out() {
        let mut errors = vec![io::Error::from_raw_os_error(EMFILE), io::Error::other("the fsync failed")];
        let mut attempt = || errors.pop().map_or(Ok(()), Err);
        assert!(wait_for_descriptor(&mut attempt).is_err());
        wait_for_descriptor(&mut attempt).unwrap();
    }
}
