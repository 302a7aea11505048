//! Incremental decoding of the WebSocket frames that a client sends, without I/O.
//!
//! Invariants:
//!
//! - The input may be split anywhere. Only an incomplete header or control frame is buffered.
//! - A frame's header, including the size of its message so far, is checked before any of its payload is returned.

use std::io::Cursor;
use std::ops::Range;

use skein_protocol::limits::{HTTP_REQUEST_BYTES_MAX, WEBSOCKET_MESSAGE_BYTES_MAX};
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};

use super::{Encoding, JSON_SUBPROTOCOL};

/// The longest header: two fixed bytes, a 64-bit length and the mask.
const HEADER_BYTES_MAX: usize = 14;
/// The longest payload of a ping, pong or close frame.
pub(super) const CONTROL_BYTES_MAX: usize = 125;

/// A decoded item of the client's WebSocket input.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum DecodedInput {
    /// Part of a message. Its bytes are at this range of the input, unmasked.
    Data { range: Range<usize>, ends_message: bool },
    /// A ping, with its payload.
    Ping(Vec<u8>),
    /// A close frame, with the code to answer it with. Nothing after it may be decoded.
    Close(CloseCode),
}

/// A WebSocket protocol violation by the client, after which the connection must be closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProtocolViolation {
    pub(super) code: CloseCode,
    pub(super) reason: String,
}

impl ProtocolViolation {
    pub(super) fn new(code: CloseCode, reason: impl Into<String>) -> ProtocolViolation {
        ProtocolViolation { code, reason: reason.into() }
    }
}

/// The WebSocket decoding state of one connection.
pub(super) struct Decoder {
    encoding: Encoding,
    header: [u8; HEADER_BYTES_MAX],
    header_bytes: usize,
    /// The state of the WebSocket frame whose payload is currently being received.
    payload: Option<PartialControlFrame>,
    /// The number of bytes received so far of a fragmented WebSocket message. Tracked until the message's last fragment
    /// begins.
    fragmented_bytes: Option<u64>,
    /// The part of a WebSocket control frame's payload that has been received so far.
    control: Vec<u8>,
}

struct PartialControlFrame {
    opcode: OpCode,
    is_final: bool,
    bytes_left: usize,
    /// The mask, rotated so that its first byte applies to the next byte of the payload.
    mask: [u8; 4],
}

impl Decoder {
    pub(super) fn new(encoding: Encoding) -> Decoder {
        Decoder {
            encoding,
            header: [0; HEADER_BYTES_MAX],
            header_bytes: 0,
            payload: None,
            fragmented_bytes: None,
            control: Vec::new(),
        }
    }

    /// Decodes the next event in `input[*offset..]` and advances `offset`. Returns `None` once the input is used up.
    pub(super) fn decode(
        &mut self,
        input: &mut [u8],
        offset: &mut usize,
    ) -> Result<Option<DecodedInput>, ProtocolViolation> {
        loop {
            if self.payload.is_none() {
                self.payload = self.decode_header(input, offset)?;
            }
            let Some(payload) = &mut self.payload else { return Ok(None) };
            let range = *offset..input.len().min(*offset + payload.bytes_left);
            unmask(&mut input[range.clone()], &mut payload.mask);
            *offset = range.end;
            payload.bytes_left -= range.len();
            let (opcode, is_final, is_complete) = (payload.opcode, payload.is_final, payload.bytes_left == 0);
            if is_complete {
                self.payload = None;
            } else if range.is_empty() {
                return Ok(None);
            }
            let OpCode::Control(kind) = opcode else {
                return Ok(Some(DecodedInput::Data { range, ends_message: is_final && is_complete }));
            };
            self.control.extend_from_slice(&input[range]);
            if is_complete {
                match (kind, std::mem::take(&mut self.control)) {
                    (Control::Ping, bytes) => return Ok(Some(DecodedInput::Ping(bytes))),
                    (Control::Close, bytes) => return Ok(Some(DecodedInput::Close(parse_close(&bytes)?))),
                    _ => {}
                }
            }
        }
    }

    fn decode_header(
        &mut self,
        input: &[u8],
        offset: &mut usize,
    ) -> Result<Option<PartialControlFrame>, ProtocolViolation> {
        let known = self.header_bytes;
        let added = (HEADER_BYTES_MAX - known).min(input.len() - *offset);
        self.header[known..known + added].copy_from_slice(&input[*offset..*offset + added]);
        let mut cursor = Cursor::new(&self.header[..known + added]);
        let parsed = FrameHeader::parse(&mut cursor).map_err(|error| protocol_violation(&error.to_string()))?;
        let Some((header, length)) = parsed else {
            self.header_bytes += added;
            *offset += added;
            return Ok(None);
        };
        *offset += cursor.position() as usize - known;
        self.header_bytes = 0;
        self.check_header(&header, length).map(Some)
    }

    fn check_header(&mut self, header: &FrameHeader, length: u64) -> Result<PartialControlFrame, ProtocolViolation> {
        if header.rsv1 || header.rsv2 || header.rsv3 {
            return Err(protocol_violation("a WebSocket frame has a reserved bit set, but no extension is in use"));
        }
        let mask = header.mask.ok_or_else(|| protocol_violation("a client's WebSocket frames must be masked"))?;
        match header.opcode {
            OpCode::Data(kind) => self.check_fragment(kind, length, header.is_final)?,
            OpCode::Control(_) if header.is_final && length <= CONTROL_BYTES_MAX as u64 => {}
            OpCode::Control(_) => {
                return Err(protocol_violation("a WebSocket control frame is fragmented or too long"));
            }
        }
        Ok(PartialControlFrame { opcode: header.opcode, is_final: header.is_final, bytes_left: length as usize, mask })
    }

    fn check_fragment(&mut self, kind: Data, length: u64, is_final: bool) -> Result<(), ProtocolViolation> {
        let earlier_bytes = match (kind, self.fragmented_bytes) {
            (Data::Continue, Some(bytes)) => bytes,
            (Data::Continue, None) => {
                return Err(protocol_violation("a WebSocket continuation frame arrived without a first fragment"));
            }
            (_, Some(_)) => return Err(protocol_violation("a WebSocket message begins inside another message")),
            (_, None) => self.check_message_type(kind).map(|()| 0)?,
        };
        let limit = match self.encoding {
            Encoding::Binary => WEBSOCKET_MESSAGE_BYTES_MAX,
            Encoding::Json => HTTP_REQUEST_BYTES_MAX,
        };
        let bytes = earlier_bytes.saturating_add(length);
        if bytes > limit as u64 {
            let reason = format!("a WebSocket message of {bytes} bytes exceeds the limit of {limit}");
            return Err(ProtocolViolation::new(CloseCode::Size, reason));
        }
        self.fragmented_bytes = (!is_final).then_some(bytes);
        Ok(())
    }

    fn check_message_type(&self, kind: Data) -> Result<(), ProtocolViolation> {
        let reason = match (self.encoding, kind) {
            (Encoding::Binary, Data::Binary) | (Encoding::Json, Data::Text) => return Ok(()),
            (Encoding::Binary, _) => format!("text messages need the WebSocket subprotocol {JSON_SUBPROTOCOL}"),
            (Encoding::Json, _) => format!("the WebSocket subprotocol {JSON_SUBPROTOCOL} allows only text messages"),
        };
        Err(ProtocolViolation::new(CloseCode::Unsupported, reason))
    }
}

fn parse_close(payload: &[u8]) -> Result<CloseCode, ProtocolViolation> {
    if payload.is_empty() {
        return Ok(CloseCode::Normal);
    }
    let code = payload.first_chunk().map(|code| CloseCode::from(u16::from_be_bytes(*code)));
    let code =
        code.filter(|code| code.is_allowed()).ok_or_else(|| protocol_violation("invalid WebSocket close code"))?;
    let not_utf8 = |_| ProtocolViolation::new(CloseCode::Invalid, "the reason in a WebSocket close frame is not UTF-8");
    std::str::from_utf8(&payload[2..]).map(|_| code).map_err(not_utf8)
}

fn protocol_violation(reason: &str) -> ProtocolViolation {
    ProtocolViolation::new(CloseCode::Protocol, reason)
}

/// Unmasks part of a payload, and rotates `mask` for the part that follows.
fn unmask(bytes: &mut [u8], mask: &mut [u8; 4]) {
    let key = u32::from_ne_bytes(*mask);
    let (words, tail) = bytes.as_chunks_mut::<4>();
    for word in words {
        *word = (u32::from_ne_bytes(*word) ^ key).to_ne_bytes();
    }
    for (byte, key) in tail.iter_mut().zip(*mask) {
        *byte ^= key;
    }
    mask.rotate_left(tail.len());
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tungstenite::protocol::frame::Frame;

    use super::*;

    /// Encodes frames as a client would.
    fn encode_masked(frames: impl IntoIterator<Item = Frame>) -> Vec<u8> {
        let mut bytes = Vec::new();
        for mut frame in frames {
            frame.header_mut().mask = Some([1, 2, 3, 4]);
            frame.format(&mut bytes).unwrap();
        }
        bytes
    }

    fn fragment(kind: Data, payload: &[u8], is_final: bool) -> Frame {
        Frame::message(payload.to_vec(), OpCode::Data(kind), is_final)
    }

    /// Decodes input that arrives in chunks. Returns the messages, and the payloads of the pings.
    fn decode_chunks(mut input: Vec<u8>, chunk_bytes: usize) -> Result<[Vec<Vec<u8>>; 2], ProtocolViolation> {
        let mut decoder = Decoder::new(Encoding::Binary);
        let (mut messages, mut pings, mut message) = (Vec::new(), Vec::new(), Vec::new());
        for chunk in input.chunks_mut(chunk_bytes) {
            let mut offset = 0;
            while let Some(event) = decoder.decode(chunk, &mut offset)? {
                match event {
                    DecodedInput::Data { range, ends_message } => {
                        message.extend_from_slice(&chunk[range]);
                        messages.extend(ends_message.then(|| std::mem::take(&mut message)));
                    }
                    DecodedInput::Ping(payload) => pings.push(payload),
                    DecodedInput::Close(_) => return Ok([messages, pings]),
                }
            }
            assert_eq!(offset, chunk.len());
        }
        Ok([messages, pings])
    }

    proptest! {
        #[test]
        fn messages_arrive_intact_however_the_input_is_split(
            first in prop::collection::vec(any::<u8>(), 0..300),
            second in prop::collection::vec(any::<u8>(), 0..300),
            chunk_bytes in 1usize..40,
        ) {
            let input = encode_masked([
                fragment(Data::Binary, &first, false),
                Frame::ping(b"still there?".to_vec()),
                Frame::pong(b"unsolicited".to_vec()),
                fragment(Data::Continue, &second, true),
                fragment(Data::Binary, &second, true),
            ]);
            let [messages, pings] = decode_chunks(input, chunk_bytes).unwrap();
            prop_assert_eq!(messages, vec![[first, second.clone()].concat(), second]);
            prop_assert_eq!(pings, vec![b"still there?".to_vec()]);
        }

        #[test]
        fn the_result_for_arbitrary_input_does_not_depend_on_its_splitting(
            input in prop::collection::vec(any::<u8>(), 0..100),
        ) {
            prop_assert_eq!(decode_chunks(input.clone(), 1), decode_chunks(input, 100));
        }
    }

    #[test]
    fn invalid_frames_get_the_matching_close_code() {
        let half = vec![0; WEBSOCKET_MESSAGE_BYTES_MAX / 2 + 1];
        let unfinished = || fragment(Data::Binary, b"x", false);
        let endless = [&[0x82, 0xff][..], &[0xff; 12][..]].concat();
        for (input, code, reason) in [
            (vec![0x82, 0], CloseCode::Protocol, "masked"),
            (vec![0xc2, 0x80, 0, 0, 0, 0], CloseCode::Protocol, "reserved bit"),
            (vec![0x83, 0x80, 0, 0, 0, 0], CloseCode::Protocol, "opcode"),
            (vec![0x09, 0x80, 0, 0, 0, 0], CloseCode::Protocol, "control frame"),
            (encode_masked([Frame::ping(vec![0u8; 126])]), CloseCode::Protocol, "control frame"),
            (encode_masked([fragment(Data::Continue, b"x", true)]), CloseCode::Protocol, "without a first fragment"),
            (encode_masked([unfinished(), unfinished()]), CloseCode::Protocol, "inside another"),
            (encode_masked([fragment(Data::Text, b"x", true)]), CloseCode::Unsupported, JSON_SUBPROTOCOL),
            (vec![0x88, 0x81, 0, 0, 0, 0, 3], CloseCode::Protocol, "close code"),
            (vec![0x88, 0x82, 0, 0, 0, 0, 3, 0xed], CloseCode::Protocol, "close code"),
            (vec![0x88, 0x83, 0, 0, 0, 0, 3, 0xe8, 0xff], CloseCode::Invalid, "UTF-8"),
            (endless, CloseCode::Size, "exceeds"),
            (
                encode_masked([fragment(Data::Binary, &half, false), fragment(Data::Continue, &half, true)]),
                CloseCode::Size,
                "exceeds",
            ),
        ] {
            let violation = decode_chunks(input, 4096).unwrap_err();
            assert!(violation.code == code && violation.reason.contains(reason), "{reason}: {violation:?}");
        }
    }
}
