//! Replica catch-up: sends segments to a replica that lacks entries that have been purged.
//!
//! ```text
//!   leader                                          replica
//!     offer: its manifest            ──────────▶    what of that is not here?
//!                                    ◀──────────    a segment, from this byte on
//!     piece: those bytes             ──────────▶    written; the whole is synced and verified
//!                                    ◀──────────    the next one ...
//!     offer                          ──────────▶    all is here: Raft installs it
//!                                    ◀──────────    time, or nothing any more
//! ```
//!
//! Invariants:
//!
//! - The replica decides what the leader sends next, so an interrupted transfer resumes where it stopped and a complete
//!   segment is not sent again.
//! - The leader does not delete segment files while it is sending them.
//! - If a message from the leader starts slow work, the replica responds with `CatchUpResponse::Time`, which means
//!   "still busy". The leader asks again later.

mod progress;
mod receive;
mod send;

use bytes::Bytes;
use logstore::segment::Identity;

use crate::raft::types::RaftVote;

pub(crate) use progress::CatchUpProgress;
pub(crate) use receive::{SegmentReceiverHandle, spawn_segment_receiver};
pub(crate) use send::send_segments;

/// A catch-up message from the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CatchUpRequest {
    /// Lists the leader's segment files, which the replica needs in order to catch up.
    Offer {
        /// The leader's vote.
        vote: RaftVote,
        /// The leader's manifest (its list of the shard's segment files), encoded as it is on disk.
        manifest: Bytes,
    },
    /// A chunk of one segment file, sent to a replica that is catching up.
    Piece {
        /// The segment.
        segment: Identity,
        /// The byte offset of the chunk in the segment file.
        at: u64,
        /// A chunk of the segment file's bytes. It is never empty.
        bytes: Bytes,
    },
}

/// The replica's response to a catch-up message, which states what the leader should send next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CatchUpResponse {
    /// The replica is busy. The leader should offer its segment files again soon.
    Time,
    /// The lagging replica asks the leader for a chunk of a segment file.
    Piece {
        /// The segment.
        segment: Identity,
        /// The byte offset in the segment file at which the requested chunk starts.
        at: u64,
    },
    /// The leader should stop sending catch-up data. Either the replica already has all of it, or the replica has seen
    /// a Raft vote that supersedes this leader's.
    Nothing {
        /// The replica's vote.
        vote: RaftVote,
    },
}
