//! Injected bugs ("plants"), compiled only with the `plants` feature. Each breaks one guarantee, and the checker of
//! `skein torture` must detect it.
//!
//! Until [`plant`] is called to inject a bug, a build with the `plants` feature behaves normally. A build without the
//! feature contains none of this code.

use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicU8, Ordering};

/// A deliberate bug that can be switched on, to check that tests detect it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Plant {
    /// Simulates power loss, rather than injecting a bug: writes stay in the process's memory until they are synced, so
    /// that kill -9 acts like a power cut.
    PowerCut = 1,
    /// A fault injected for testing. Like [`Plant::PowerCut`], but in addition seven out of eight journal syncs do
    /// nothing.
    DropSync = 2,
    /// An injected bug that is like [`Plant::PowerCut`], but also acknowledges appends before the journal is written
    /// and synced.
    AckBeforeQuorum = 3,
    /// Deduplication is skipped, so a resent message is stored again as a new message.
    SkipDedup = 4,
    /// An injected bug: visibility checks ignore that a member has left a group, so a former member can still see the
    /// group.
    IgnoreLeave = 5,
    /// An injected bug: history reads return data that is up to a second old.
    StaleRead = 6,
    /// The first two messages of a protocol frame are swapped.
    ReorderPipeline = 7,
}

static INJECTED_BUG: AtomicU8 = AtomicU8::new(0);

/// Enables a deliberate bug, for testing, until this process exits.
pub fn plant(plant: Plant) {
    INJECTED_BUG.store(plant as u8, Ordering::SeqCst);
}

/// Whether the deliberate test bug `plant` is enabled.
pub fn is_planted(plant: Plant) -> bool {
    INJECTED_BUG.load(Ordering::Relaxed) == plant as u8
}

impl Plant {
    /// All bugs that can be injected.
    pub const ALL: [Plant; 7] = [
        Plant::PowerCut,
        Plant::DropSync,
        Plant::AckBeforeQuorum,
        Plant::SkipDedup,
        Plant::IgnoreLeave,
        Plant::StaleRead,
        Plant::ReorderPipeline,
    ];

    /// The name that selects this injected test fault on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Plant::PowerCut => "power-cut",
            Plant::DropSync => "drop-sync",
            Plant::AckBeforeQuorum => "ack-before-quorum",
            Plant::SkipDedup => "skip-dedup",
            Plant::IgnoreLeave => "ignore-leave",
            Plant::StaleRead => "stale-read",
            Plant::ReorderPipeline => "reorder-pipeline",
        }
    }
}

impl fmt::Display for Plant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The error for an unknown name of an injected bug.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown plant (injected bug) {name:?}; expected one of {}", Plant::ALL.map(Plant::name).join(", "))]
pub struct UnknownPlant {
    name: String,
}

impl FromStr for Plant {
    type Err = UnknownPlant;

    fn from_str(name: &str) -> Result<Plant, UnknownPlant> {
        Plant::ALL.into_iter().find(|plant| plant.name() == name).ok_or_else(|| UnknownPlant { name: name.to_owned() })
    }
}
