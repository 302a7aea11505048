//! Format levels: which commands, effects and rows a shard may write. The table of levels is in `docs/format.md`.
//!
//! Invariants:
//!
//! - A shard's level is part of its replicated state. It only rises, one step at a time, by a [`Command::Level`] that is
//!   alone in its entry.
//! - The proposer refuses a command above the shard's applied level before the append, because a replica of an older
//!   release cannot decode the entry that holds it.
//! - Apply and sealing depend on the logged level only, never on the release that runs. At level 1 they write exactly
//!   the bytes, and compute exactly the digests, of the first release.
//! - From level 2 on, an entry that does not decode stops the replica. At level 1 it is skipped.
//!
//! To add a format, name its level in [`Command::level`] or [`Effect::level`], and let apply and sealing check
//! [`ShardState::level`](crate::state::ShardState::level) before they write a new row or treat an old command in a new way.

use std::fmt;
use std::hash::{Hash, Hasher};

use crate::{Command, Effect};

/// A format level. Each release that writes something that earlier releases cannot read takes the next number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Level(pub u16);

impl Level {
    /// The level of the first release, and of every shard that has not applied a [`Command::Level`].
    pub const FIRST: Level = Level(1);
    /// The level that introduces the gate itself.
    pub const SECOND: Level = Level(2);
    /// The highest level that this build reads and writes.
    pub const NEWEST: Level = Level::SECOND;

    /// Whether this build can run at this level.
    pub fn is_known(self) -> bool {
        (Level::FIRST..=Level::NEWEST).contains(&self)
    }

    /// The levels above this one up to and including `last`, ascending.
    pub fn steps_to(self, last: Level) -> impl Iterator<Item = Level> {
        (self.0..last.0).map(|below| Level(below + 1))
    }

    /// What this level adds to the one below, for operators.
    pub fn adds(self) -> &'static [&'static str] {
        match self {
            Level::SECOND => &[
                "a replica stops at a log entry that it cannot read instead of skipping it",
                "an erasure also removes copies of the user's words, such as quotes, forwards, nicknames and reactions",
            ],
            _ => &[],
        }
    }
}

impl Default for Level {
    fn default() -> Level {
        Level::FIRST
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Level 1 adds nothing to a hash, so replicas of the first release and of this one have the same state digest.
impl Hash for Level {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        if *self != Level::FIRST {
            self.0.hash(hasher);
        }
    }
}

impl Command {
    /// The lowest level at which a shard accepts this command.
    ///
    /// The match has no wildcard, so that every new command has to name its level.
    pub fn level(&self) -> Level {
        match self {
            Command::Level(level) => Level(level.0.saturating_sub(1)).max(Level::FIRST),
            Command::Effects { effects, .. } => effects.iter().map(Effect::level).max().unwrap_or_default(),
            Command::Redact(_) => Level::SECOND,
            Command::Init { .. }
            | Command::BeginHistory { .. }
            | Command::Send(_)
            | Command::ClaimName { .. }
            | Command::OpenSession { .. }
            | Command::RotateSession { .. }
            | Command::OpenDirect { .. }
            | Command::GroupCreate { .. }
            | Command::GroupChange(_)
            | Command::GroupEdit(_)
            | Command::MoveCursors(_)
            | Command::AckEffects { .. }
            | Command::Seal
            | Command::Merge { .. }
            | Command::Probe
            | Command::Tell { .. }
            | Command::Trim { .. }
            | Command::Recall(_)
            | Command::Edit(_)
            | Command::React(_)
            | Command::CountReactions(_)
            | Command::Erase { .. }
            | Command::Erased { .. }
            | Command::Retain { .. }
            | Command::Import(_)
            | Command::People(_)
            | Command::Personal(_)
            | Command::Confirm { .. }
            | Command::Token(_)
            | Command::Follow(_)
            | Command::Media(_)
            | Command::Bot(_) => Level::FIRST,
        }
    }
}

impl Effect {
    /// The lowest level at which a shard accepts this effect. It waits in the sender's outbox until the target is there.
    pub fn level(&self) -> Level {
        match self {
            Effect::CreateAccount { .. }
            | Effect::ConfirmName { .. }
            | Effect::HoldName { .. }
            | Effect::OpenPeer { .. }
            | Effect::GrantDirect { .. }
            | Effect::PeerAnswered { .. }
            | Effect::OfGroup { .. }
            | Effect::Befriended(_)
            | Effect::BefriendedInVain(_)
            | Effect::TokenClaimed(_)
            | Effect::TokenFreed(_)
            | Effect::TokenTaken(_)
            | Effect::BotOwned { .. }
            | Effect::BotGone { .. } => Level::FIRST,
        }
    }
}
