//! The frame format: a fixed header, parsed without protobuf, and a body that is opaque here.
//!
//! ```text
//!  0               4    5      6           8               12
//!  +---------------+----+------+-----------+---------------+-----------
//!  | length u32 LE | v  | flags| operation | request id    | body ...
//!  +---------------+----+------+-----------+---------------+-----------
//!    bytes after     u8   u8     u16 LE      u32 LE, 0 in
//!    this field                              pushes
//! ```
//!
//! Invariant: a frame's length is checked against the limit before any memory is allocated for the frame.

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The size of a frame header in bytes, including the length field.
pub const HEADER_BYTES: usize = 12;
/// The protocol version in every header.
pub const VERSION: u8 = 1;
/// Largest frame a server accepts, header included. Matches the maximum message size that messaging servers commonly
/// allow.
pub const CLIENT_FRAME_BYTES_MAX: usize = 64 << 10;
/// Largest frame a client accepts, header included: a page of history or a batch of deliveries.
pub const SERVER_FRAME_BYTES_MAX: usize = 1 << 20;

/// Flag: the frame is the response to the request with the same id.
pub const FLAG_RESPONSE: u8 = 1;
/// Flag: the body is an `Error`.
pub const FLAG_ERROR: u8 = 2;
/// Flag: this is a push, sent by the server without a request.
pub const FLAG_PUSH: u8 = 4;

/// A frame header, without the length field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// Protocol version.
    pub version: u8,
    /// A combination of the `FLAG_*` bits.
    pub flags: u8,
    /// The operation's number. See [`crate::operation::Operation`].
    pub operation: u16,
    /// Matches a response to its request. Chosen by the client; 0 in server pushes.
    pub request_id: u32,
}

/// A whole frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The frame's header.
    pub header: Header,
    /// The frame's encoded body.
    pub body: Bytes,
}

/// A framing error. The connection cannot continue after one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The length field is too small to cover the rest of the header.
    #[error("frame length {length} is shorter than a header")]
    TooShort {
        /// The value of the length field.
        length: u32,
    },
    /// The length field is above the limit.
    #[error("frame of {length} bytes exceeds the limit of {limit}")]
    TooLong {
        /// The value of the length field.
        length: u32,
        /// The maximum allowed length, excluding the length field itself.
        limit: u32,
    },
    /// The protocol version is not 1.
    #[error("unsupported protocol version {found}; the supported version is {known}")]
    Version {
        /// The version in the header.
        found: u8,
        /// The supported version.
        known: u8,
    },
}

/// Removes the next complete frame from `buffer` and returns it. Returns `Ok(None)` if more bytes are needed.
#[inline]
pub fn decode(buffer: &mut BytesMut, frame_bytes_max: usize) -> Result<Option<Frame>, FrameError> {
    let Some(length) = peek_length(buffer, frame_bytes_max)? else { return Ok(None) };
    if buffer.len() < 4 + length {
        return Ok(None);
    }
    let mut bytes = buffer.split_to(4 + length).freeze();
    bytes.advance(4);
    let header = Header {
        version: bytes.get_u8(),
        flags: bytes.get_u8(),
        operation: bytes.get_u16_le(),
        request_id: bytes.get_u32_le(),
    };
    Ok(Some(Frame { header, body: bytes }))
}

/// Returns the validated length of the first frame in `buffer`, or `None` until its version byte has arrived.
#[inline]
fn peek_length(buffer: &[u8], frame_bytes_max: usize) -> Result<Option<usize>, FrameError> {
    let Some(prefix) = buffer.first_chunk::<5>() else { return Ok(None) };
    let length = u32::from_le_bytes([prefix[0], prefix[1], prefix[2], prefix[3]]);
    let limit = (frame_bytes_max - 4) as u32;
    if length > limit {
        return Err(FrameError::TooLong { length, limit });
    }
    if (length as usize) < HEADER_BYTES - 4 {
        return Err(FrameError::TooShort { length });
    }
    if prefix[4] != VERSION {
        return Err(FrameError::Version { found: prefix[4], known: VERSION });
    }
    Ok(Some(length as usize))
}

/// Appends a header with a placeholder length. Returns the frame's start offset, to pass to [`finish`].
#[inline]
pub fn begin(out: &mut BytesMut, flags: u8, operation: u16, request_id: u32) -> usize {
    let start = out.len();
    let operation = operation.to_le_bytes();
    let id = request_id.to_le_bytes();
    out.put_slice(&[0, 0, 0, 0, VERSION, flags, operation[0], operation[1], id[0], id[1], id[2], id[3]]);
    start
}

/// Fills in the length of the frame that [`begin`] started at offset `start`. The frame ends at the end of `out`.
#[inline]
pub fn finish(out: &mut BytesMut, start: usize) {
    let length = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&length.to_le_bytes());
}

/// Appends a frame to `out`, calling `write` to append its body.
#[inline]
pub fn encode_with(out: &mut BytesMut, flags: u8, operation: u16, request_id: u32, write: impl FnOnce(&mut BytesMut)) {
    let start = begin(out, flags, operation, request_id);
    write(out);
    finish(out, start);
}

/// Appends a frame with a protobuf body.
#[inline]
pub fn encode(out: &mut BytesMut, flags: u8, operation: u16, request_id: u32, body: &impl prost::Message) {
    encode_with(out, flags, operation, request_id, |out| {
        // Encoding cannot run out of room, because a `BytesMut` grows as needed.
        body.encode_raw(out);
    });
}
