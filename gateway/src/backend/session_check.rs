//! The body with which a gateway asks whether a client is still signed in.
//!
//! The question is sent as `account.sessions`. Every connection repeats it, so a core node answers it from its local
//! replica. Its fields are not in the schema, so older core nodes skip them.
//!
//! Invariant: a gateway never forwards a client's own body for this operation, so only gateways write these fields.

use bytes::Bytes;
use fanout::service::SessionCheck;
use prost::Message;
use sequencer::state::SessionDevice;
use skein_protocol::limits::CLIENT_CHARS_MAX;

use super::Caller;

/// The start of every such body: field 15, set to 1.
const MARKER: &[u8] = &[0x78, 0x01];

/// A gateway's description of the client that it asks about.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SessionCheckBody {
    #[prost(string, tag = "16")]
    device: String,
    #[prost(uint32, tag = "17")]
    class: u32,
    #[prost(string, tag = "18")]
    client: String,
    #[prost(bool, tag = "19")]
    is_attached: bool,
    #[prost(fixed64, tag = "20")]
    follows: u64,
}

impl SessionCheckBody {
    /// Describes a device by the fields of its `hello`.
    pub(crate) fn of_device(device: &str, class: u32, client: &str, is_attached: bool) -> SessionCheckBody {
        let client = client.chars().take(CLIENT_CHARS_MAX).collect();
        SessionCheckBody { device: device.to_owned(), class, client, is_attached, follows: 0 }
    }

    /// Names the minted token that the client is replacing.
    pub(crate) fn following(self, token: u64) -> SessionCheckBody {
        SessionCheckBody { follows: token, ..self }
    }

    pub(crate) fn to_bytes(&self) -> Bytes {
        [MARKER, &self.encode_to_vec()].concat().into()
    }

    /// Whether the body of an `account.sessions` request is a gateway's question.
    pub(crate) fn is_in(body: &[u8]) -> bool {
        body.starts_with(MARKER)
    }

    pub(super) fn about(self, caller: Caller) -> SessionCheck {
        let SessionCheckBody { device: name, class, client, is_attached, follows } = self;
        let device = SessionDevice { name, class: u8::try_from(class).unwrap_or(0), client };
        SessionCheck { user: caller.user, credential: caller.credential(), device, is_attached, follows }
    }
}
