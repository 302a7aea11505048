//! Calls as the server describes them. [`Calls`](crate::Calls) turns these into events.

use std::time::Duration;

use skein_ids::{ConversationId, SeqId, TimeMs, UserId};
use skein_model::CallInfo;
use skein_protocol::proto;

use crate::Error;
use crate::convert::decode_conversation_id;

/// The position of a call's message, which names the call.
pub type CallId = (ConversationId, SeqId);

/// The state of a call. It only rises, in the order of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum CallState {
    /// Nobody has answered yet.
    Ringing,
    /// The call is in progress.
    Answered,
    /// The caller cancelled the call, or nobody answered in time.
    Missed,
    /// The callee declined the call.
    Declined,
    /// The call was answered, and has ended.
    Ended,
    /// The call is over, because its message was recalled or the user can no longer see it.
    Removed,
}

/// The state and length of a call, as stored in its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CallSummary {
    /// The call's state.
    pub state: CallState,
    /// Whether the caller asked for video.
    pub video: bool,
    /// The time from the answer to the end, in the state [`CallState::Ended`].
    pub length: Duration,
}

/// A call in a reply or a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Call {
    /// The position of the call's message.
    pub id: CallId,
    /// The user who started the call.
    pub caller: UserId,
    /// The call's state.
    pub state: CallState,
    /// Whether the caller asked for video.
    pub video: bool,
    /// The time from the answer to the end, in the state [`CallState::Ended`].
    pub length: Duration,
    /// How much longer the call rings.
    pub ring: Duration,
    /// Each of the call's two devices sends a signal at least this often.
    pub keep_alive: Duration,
    /// In a reply about an open call: whether the request's endpoint is one of the call's two devices.
    pub is_here: bool,
}

/// Data for the other device of a call, or a keep-alive.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CallSignal {
    /// The position of the call's message.
    pub id: CallId,
    /// Counts the sender's signals with data, from 1. It is 0 in a keep-alive.
    pub number: u32,
    /// The highest number that the sender has taken from the other device.
    pub received: u32,
    /// At most 32 KiB. It is empty in a keep-alive.
    pub data: String,
}

/// A push about a call. Pushes can be lost, repeated or reordered.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallPush {
    /// A call has changed, or is still ringing.
    Call(Call),
    /// A signal from the other device of a call.
    Signal(CallSignal),
}

/// The servers and credentials for a call's audio and video.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CallAccess {
    /// The STUN and TURN servers for a 1:1 conversation. Empty if the operator has named none.
    pub ice_servers: Vec<IceServer>,
    /// Whether to connect only through TURN, so that the other device learns no address.
    pub relay_only: bool,
    /// Set for a group.
    pub livekit: Option<LiveKitAccess>,
    /// When the credential or token expires. 0 if there is none.
    pub expires_at: TimeMs,
}

/// A STUN or TURN server, as WebRTC's `RTCIceServer` has it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct IceServer {
    /// The server's addresses.
    pub urls: Vec<String>,
    /// Empty for STUN.
    pub username: String,
    /// Empty for STUN.
    pub credential: String,
}

/// Admits a member to a group's LiveKit room.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LiveKitAccess {
    /// The LiveKit server's address.
    pub url: String,
    /// The room's name.
    pub room: String,
    /// The token with which to join.
    pub token: String,
}

impl CallState {
    /// Whether the call is ringing or in progress.
    pub fn is_open(self) -> bool {
        self <= CallState::Answered
    }

    /// A state that this release does not know counts as ended.
    fn from_wire(state: u32) -> CallState {
        match state {
            CallInfo::RINGING => CallState::Ringing,
            CallInfo::ANSWERED => CallState::Answered,
            CallInfo::MISSED => CallState::Missed,
            CallInfo::DECLINED => CallState::Declined,
            _ => CallState::Ended,
        }
    }
}

impl CallSignal {
    /// Creates a signal. With the number 0 and no data, it is a keep-alive.
    pub fn new(id: CallId, number: u32, received: u32, data: String) -> CallSignal {
        CallSignal { id, number, received, data }
    }
}

impl From<CallInfo> for CallSummary {
    fn from(info: CallInfo) -> CallSummary {
        let length = Duration::from_millis(info.length_ms);
        CallSummary { state: CallState::from_wire(info.state), video: info.video, length }
    }
}

impl TryFrom<proto::Call> for Call {
    type Error = Error;

    fn try_from(call: proto::Call) -> Result<Call, Error> {
        Ok(Call {
            id: (decode_conversation_id(&call.conversation)?, SeqId(call.seq_id)),
            caller: UserId(call.caller),
            state: CallState::from_wire(call.state),
            video: call.video,
            length: Duration::from_millis(call.length_ms),
            ring: Duration::from_millis(call.ring_ms),
            keep_alive: Duration::from_millis(call.keep_alive_ms),
            is_here: call.is_here,
        })
    }
}

impl TryFrom<proto::CallSignal> for CallSignal {
    type Error = Error;

    fn try_from(signal: proto::CallSignal) -> Result<CallSignal, Error> {
        let id = (decode_conversation_id(&signal.conversation)?, SeqId(signal.seq_id));
        Ok(CallSignal::new(id, signal.number, signal.received, signal.data))
    }
}

impl From<proto::CallAccess> for CallAccess {
    fn from(access: proto::CallAccess) -> CallAccess {
        let ice_server = |proto::IceServer { urls, username, credential }| IceServer { urls, username, credential };
        CallAccess {
            ice_servers: access.ice_servers.into_iter().map(ice_server).collect(),
            relay_only: access.relay_only,
            livekit: access.livekit.map(|proto::LiveKitAccess { url, room, token }| LiveKitAccess { url, room, token }),
            expires_at: TimeMs(access.expires_ms),
        }
    }
}
