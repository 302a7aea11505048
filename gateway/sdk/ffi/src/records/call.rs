//! Audio and video calls.

use std::time::Duration;

use skein_client::{CallAccess, CallEvent, CallState, CallStatus, CallSummary, IceServer};

use super::{optional_time, signed};

/// The state of a call. It never returns to an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, uniffi::Enum)]
pub enum ChatCallState {
    Ringing,
    Answered,
    /// The caller cancelled the call, or nobody answered in time.
    Missed,
    Declined,
    /// The call was answered, and has ended.
    Ended,
    /// The call is over, because its message was recalled or the user can no longer see it.
    Removed,
}

/// A call as this device knows it. `conversation` and `seq` name it, and its message.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct ChatCall {
    pub conversation: String,
    pub seq: i64,
    /// The id of the user who started the call.
    pub caller: String,
    /// Whether the caller is this user, on any device.
    pub is_outgoing: bool,
    pub state: ChatCallState,
    /// Whether the caller asked for video.
    pub video: bool,
    /// The time from the answer to the end, once the call has ended.
    pub length_ms: i64,
    /// Whether this device has started or answered the call. An answered call without it is on another device.
    pub is_here: bool,
    /// Whether to ring: another user's call is ringing, and its time has not passed. If the conversation is muted,
    /// show the call without sound.
    pub should_ring: bool,
}

/// An event of a call.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Enum)]
pub enum ChatCallEvent {
    /// A call has begun or changed.
    Changed { call: ChatCall },
    /// A signal from the other device. Signals come once and in order, after the call is reported as answered.
    SignalReceived { conversation: String, seq: i64, data: String },
}

/// The state and length of a call, as stored in its message.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct MessageCall {
    pub state: ChatCallState,
    /// Whether the caller asked for video.
    pub video: bool,
    /// The time from the answer to the end, once the call has ended.
    pub length_ms: i64,
}

/// The servers and credentials for a call's audio and video.
#[derive(Clone, Debug, uniffi::Record)]
pub struct CallCredentials {
    /// The STUN and TURN servers for a 1:1 conversation. Empty if the operator has named none.
    pub ice_servers: Vec<CallIceServer>,
    /// Whether to connect only through TURN, so that the other device learns no address.
    pub relay_only: bool,
    /// Set for a group.
    pub livekit: Option<LiveKitCredentials>,
    /// Null if there is no credential or token.
    pub expires_at_ms: Option<i64>,
}

/// A STUN or TURN server, for WebRTC's configuration.
#[derive(Clone, Debug, uniffi::Record)]
pub struct CallIceServer {
    pub urls: Vec<String>,
    pub username: String,
    pub credential: String,
}

/// Admits a member to a group's LiveKit room.
#[derive(Clone, Debug, uniffi::Record)]
pub struct LiveKitCredentials {
    pub url: String,
    pub room: String,
    pub token: String,
}

impl ChatCallEvent {
    pub(crate) fn of(event: CallEvent) -> Option<ChatCallEvent> {
        match event {
            CallEvent::Changed(status) => Some(ChatCallEvent::Changed { call: status.into() }),
            CallEvent::Signal { call: (conversation, seq), data } => {
                Some(ChatCallEvent::SignalReceived { conversation: conversation.to_string(), seq: signed(seq.0), data })
            }
            _ => None,
        }
    }
}

impl From<CallState> for ChatCallState {
    fn from(state: CallState) -> ChatCallState {
        match state {
            CallState::Ringing => ChatCallState::Ringing,
            CallState::Answered => ChatCallState::Answered,
            CallState::Missed => ChatCallState::Missed,
            CallState::Declined => ChatCallState::Declined,
            CallState::Removed => ChatCallState::Removed,
            _ => ChatCallState::Ended,
        }
    }
}

impl From<CallStatus> for ChatCall {
    fn from(status: CallStatus) -> ChatCall {
        ChatCall {
            conversation: status.id.0.to_string(),
            seq: signed(status.id.1.0),
            caller: status.caller.to_string(),
            is_outgoing: status.is_outgoing,
            state: status.state.into(),
            video: status.video,
            length_ms: milliseconds(status.length),
            is_here: status.is_here,
            should_ring: status.should_ring,
        }
    }
}

impl From<CallSummary> for MessageCall {
    fn from(call: CallSummary) -> MessageCall {
        MessageCall { state: call.state.into(), video: call.video, length_ms: milliseconds(call.length) }
    }
}

impl From<CallAccess> for CallCredentials {
    fn from(access: CallAccess) -> CallCredentials {
        let ice_server = |IceServer { urls, username, credential, .. }| CallIceServer { urls, username, credential };
        CallCredentials {
            ice_servers: access.ice_servers.into_iter().map(ice_server).collect(),
            relay_only: access.relay_only,
            livekit: access.livekit.map(|it| LiveKitCredentials { url: it.url, room: it.room, token: it.token }),
            expires_at_ms: optional_time(access.expires_at),
        }
    }
}

fn milliseconds(length: Duration) -> i64 {
    i64::try_from(length.as_millis()).unwrap_or(i64::MAX)
}
