//! Keeps transparent huge pages off until the node serves.
//!
//! The first access to a huge page can stall a thread for 5 ms. A starting node touches a few bytes in each of hundreds
//! of them, which delays its first election.

/// Whether huge pages, which are off, are to be turned on later.
#[must_use]
pub struct DeferredHugePages(bool);

impl DeferredHugePages {
    /// Turns huge pages off. They stay off unless they are wanted, and the parent process has left them on.
    pub fn new(are_wanted: bool) -> DeferredHugePages {
        let were_enabled = set_enabled(false);
        DeferredHugePages(are_wanted && were_enabled)
    }

    /// Turns huge pages on again, unless they are to stay off.
    pub fn resume(self) {
        if self.0 {
            set_enabled(true);
        }
    }
}

/// Turns huge pages on or off for this process. Returns whether they were on.
#[cfg(target_os = "linux")]
fn set_enabled(enabled: bool) -> bool {
    let were_enabled = rustix::thread::transparent_huge_pages_are_disabled() == Ok(false);
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(!enabled) {
        let state = if enabled { "on" } else { "off" };
        tracing::warn!(%error, "cannot turn transparent huge pages {state}; this process may be slower");
    }
    were_enabled
}

#[cfg(not(target_os = "linux"))]
fn set_enabled(_: bool) -> bool {
    false
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn huge_pages_are_off_until_resumed_and_then_on_only_if_wanted_and_inherited() {
        let are_enabled = || !rustix::thread::transparent_huge_pages_are_disabled().unwrap();
        let original = are_enabled();
        for (inherited, wanted) in [(true, true), (true, false), (false, true), (false, false)] {
            set_enabled(inherited);
            let deferred = DeferredHugePages::new(wanted);
            assert!(!are_enabled());
            deferred.resume();
            assert_eq!(are_enabled(), inherited && wanted);
        }
        set_enabled(original);
    }
}
