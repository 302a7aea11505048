//! The message of a call: a text for clients that do not know calls, and the field `call` of its extras for the others.
//!
//! Invariant: the state machine writes these texts, so changing one needs a format level.

use bytes::Bytes;
use prost::Message;
use skein_ids::RecordKind;

use super::extras::{join, split};

/// The state and length of a call, as stored in its message. It matches `CallInfo` in the client protocol.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Message)]
#[non_exhaustive]
pub struct CallInfo {
    /// One of this type's constants, such as [`CallInfo::RINGING`]. It only rises.
    #[prost(uint32, tag = "1")]
    pub state: u32,
    /// Whether the caller asked for video.
    #[prost(bool, tag = "2")]
    pub video: bool,
    /// The time from the answer to the end, in the state [`CallInfo::ENDED`].
    #[prost(uint64, tag = "3")]
    pub length_ms: u64,
}

/// A view of the extras that has only the call.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct CallField {
    #[prost(message, optional, tag = "12")]
    pub call: Option<CallInfo>,
}

impl CallInfo {
    /// Nobody has answered yet.
    pub const RINGING: u32 = 1;
    /// The call is in progress.
    pub const ANSWERED: u32 = 2;
    /// The caller cancelled the call, or nobody answered in time.
    pub const MISSED: u32 = 3;
    /// The callee declined the call.
    pub const DECLINED: u32 = 4;
    /// The call was answered, and has ended.
    pub const ENDED: u32 = 5;

    /// The record kind of a call's message.
    #[doc(hidden)]
    pub const KIND: RecordKind = RecordKind(RecordKind::TEXT.0 | RecordKind::EXTRAS);

    /// Describes a call.
    pub fn new(state: u32, video: bool, length_ms: u64) -> CallInfo {
        CallInfo { state, video, length_ms }
    }

    /// Returns the call of a stored message body, without allocating.
    pub fn of(kind: RecordKind, body: &[u8]) -> Option<CallInfo> {
        (kind == CallInfo::KIND).then(|| CallField::decode(split(kind, body).0).ok()?.call)?
    }

    /// Whether the call is ringing or in progress.
    pub fn is_open(&self) -> bool {
        matches!(self.state, CallInfo::RINGING | CallInfo::ANSWERED)
    }

    /// The stored body of the call's message.
    #[doc(hidden)]
    pub fn to_body(&self) -> Bytes {
        join(&CallField { call: Some(*self) }.encode_to_vec(), self.to_text().as_bytes())
    }

    /// The text of the call's message.
    pub fn to_text(self) -> String {
        let (subject, noun) = if self.video { ("Video call", "video call") } else { ("Call", "call") };
        let seconds = self.length_ms / 1000;
        let (hours, minutes, seconds) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
        match self.state {
            CallInfo::ANSWERED => format!("{subject} in progress"),
            CallInfo::MISSED => format!("Missed {noun}"),
            CallInfo::DECLINED => format!("Declined {noun}"),
            CallInfo::ENDED if hours > 0 => format!("{subject}, {hours}:{minutes:02}:{seconds:02}"),
            CallInfo::ENDED if self.length_ms > 0 => format!("{subject}, {minutes}:{seconds:02}"),
            _ => subject.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_calls_message_has_its_state_and_a_text() {
        for (call, text) in [
            (CallInfo::new(CallInfo::RINGING, false, 0), "Call"),
            (CallInfo::new(CallInfo::ANSWERED, true, 0), "Video call in progress"),
            (CallInfo::new(CallInfo::MISSED, true, 0), "Missed video call"),
            (CallInfo::new(CallInfo::DECLINED, false, 0), "Declined call"),
            (CallInfo::new(CallInfo::ENDED, false, 0), "Call"),
            (CallInfo::new(CallInfo::ENDED, false, 200_999), "Call, 3:20"),
            (CallInfo::new(CallInfo::ENDED, true, 3_605_000), "Video call, 1:00:05"),
        ] {
            let body = call.to_body();
            assert_eq!(CallInfo::of(CallInfo::KIND, &body), Some(call));
            assert_eq!(split(CallInfo::KIND, &body).1, text.as_bytes());
        }
    }
}
