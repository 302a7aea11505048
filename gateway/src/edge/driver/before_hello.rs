//! Frame size limits before the `hello` handshake, when an unauthenticated client could tie up gateway memory by never
//! finishing a frame.
//!
//! Invariant: a connection that has not completed `hello` buffers at most [`SMALL_FRAME_BYTES`], unless it holds a
//! permit from a fixed pool.

use fanout::Limits;
use skein_protocol::limits::TOKEN_BYTES_MAX;

use crate::wire::operation::Operation;

/// The largest frame that an unauthenticated connection may buffer without first reserving memory with a permit. It is
/// large enough for a `hello` frame with sync positions for 256 shards.
pub(crate) const SMALL_FRAME_BYTES: usize = 4 << 10;

/// How a connection's stream delivers a frame that is larger than [`SMALL_FRAME_BYTES`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LargeFrameBuffering {
    /// The client may send the rest of the frame arbitrarily slowly, so the connection's driver must get a memory
    /// permit before buffering it.
    NeedPermit,
    /// The stream has already buffered the whole frame under its own memory permit, so no further permit is needed.
    AlreadyBuffered,
}

/// The size limit for the frame at the start of `buffer`. Only a `hello` frame, whose sync cursor and conversation list
/// can be long, may be much larger than a token or a password.
pub(super) fn frame_bytes_max(buffer: &[u8], limits: &Limits) -> usize {
    let credentials = 2 * limits.password_bytes.min(limits.frame_bytes).max(TOKEN_BYTES_MAX as u64);
    match buffer.first_chunk::<8>() {
        Some(&[.., low, high]) if u16::from_le_bytes([low, high]) != Operation::Hello.number() => {
            credentials.min(limits.frame_bytes) as usize
        }
        _ => limits.frame_bytes as usize,
    }
}

/// The size that the first frame in `buffer` declares. Returns 0 until enough of the frame's header has arrived to
/// check that size against the limit.
pub(super) fn declared_frame_bytes(buffer: &[u8]) -> usize {
    buffer.first_chunk::<8>().map_or(0, |&[a, b, c, d, ..]| 4 + u32::from_le_bytes([a, b, c, d]) as usize)
}
