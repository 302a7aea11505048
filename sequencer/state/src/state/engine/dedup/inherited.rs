//! Lets the children of a split use their parent's dedup window where it is. Refilling a window from segments would make
//! the pause grow with the message rate, and would hold every id twice.
//!
//! Invariant: a child finds the same ids of its own conversations as it would after a restart. The parent's window is
//! freed once all its generations have left the windows of both children.

use std::sync::Arc;

use logstore::id::{BodyHash, TimeMs};

use super::{Dedup, WINDOW_MS};
use crate::Stored;
use crate::row::MessageKey;

/// The final dedup window of a retired shard.
#[derive(Clone, Debug)]
pub struct SharedWindow(Arc<Dedup>);

impl Dedup {
    /// Moves all ids into a window that can be shared. The current generation must be empty.
    pub fn share(&mut self) -> SharedWindow {
        let (floor, ended) = self.window();
        let emptied = Dedup::with_bounds(floor, &ended, self.current.after);
        let shared = SharedWindow(Arc::new(std::mem::replace(self, emptied)));
        self.inherit(shared.clone());
        shared
    }

    /// Takes the ids of all ended generations from `shared`. This window must have the same bounds, and no ids.
    pub fn inherit(&mut self, shared: SharedWindow) {
        assert_eq!((self.next, self.window()), (0, shared.0.window()), "a child starts where its parent ended");
        self.hasher = shared.0.hasher.clone();
        self.inherited = Some(shared);
    }

    /// Looks for an id among the inherited ones that are still in this window.
    #[cold]
    pub(super) fn find_inherited(&self, hash: u64, key: &MessageKey) -> Option<(Stored, BodyHash)> {
        let (oldest, _) = self.bounds();
        let mut ancestors = std::iter::successors(self.inherited.as_ref(), |shared| shared.0.inherited.as_ref());
        ancestors.find_map(|SharedWindow(ancestor)| {
            let start = ancestor.window.iter().find(|generation| generation.number >= oldest)?.first;
            ancestor.find_accepted_id_from_position(start, hash, key)
        })
    }

    /// Whether every inherited id has left the window.
    pub(super) fn has_outlived_inherited(&self) -> bool {
        self.inherited.as_ref().is_some_and(|shared| shared.0.generation() <= self.bounds().0)
    }

    /// The log time after which the inherited ids are freed, and this child's half of their bytes.
    pub(super) fn inherited_expiry(&self) -> Option<(TimeMs, u64)> {
        let SharedWindow(parent) = self.inherited.as_ref()?;
        let last = self.window.iter().find(|generation| generation.number + 1 == parent.generation())?;
        Some((TimeMs(last.ended.0.saturating_add(WINDOW_MS)), parent.memory_bytes() / 2))
    }
}
