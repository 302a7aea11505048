//! The handshake, token renewal and pings.

use std::time::SystemTime;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use skein_ids::{ConnectionId, TimeMs, UserId};
use skein_model::DeviceClass;
use skein_protocol::operation::Operation;
use skein_protocol::{capability, frame, proto};

use crate::{Connection, Error, Interest, MessageClock, User};

/// The client name sent in `hello`.
const CLIENT_NAME: &str = concat!("skein ", env!("CARGO_PKG_VERSION"));

/// The parameters of a `hello` request.
#[derive(Clone, Debug, Default)]
pub struct Greeting {
    /// Access token.
    pub token: String,
    /// The device's name. It should stay the same for the lifetime of an installation.
    pub device: String,
    /// The device's session cursor, or `None` if it has none yet.
    pub cursor: Option<proto::Cursor>,
    /// Whether to subscribe the connection to live delivery of new records.
    pub attach: bool,
    /// Whether catch-up sends the missed records, or only the current state of each changed conversation.
    pub bodies: bool,
    /// The type of the device. The server limits the connected devices of each class.
    pub device_class: DeviceClass,
    /// The conversations whose messages the connection receives live.
    pub interest: Interest,
}

/// The server's response to `hello`.
#[derive(Clone, Debug)]
pub struct Welcome {
    /// The authenticated user.
    pub user: User,
    /// The id that the server assigned to this connection.
    pub connection: ConnectionId,
    /// The cluster's history id, which changes when the cluster is restored from a backup.
    pub history: Bytes,
    /// Number of shards, which the client protocol calls slots. The server sends one `caught_up` push for each,
    /// unless the client asked for the capability `sparse_cursor`.
    pub slots: u32,
    /// Maximum number of messages in one send.
    pub batch_messages_max: usize,
    /// Maximum frame size, including the header.
    pub frame_bytes_max: usize,
    /// Maximum size of a text message.
    pub text_bytes_max: usize,
    /// How many of a conversation's newest records a catch-up brings at most.
    pub attach_records: u32,
    /// Generates message ids using the server's time.
    pub clock: MessageClock,
}

/// The server's Web Push provider, with which a UnifiedPush app subscribes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WebPush {
    /// The name for [`Connection::register_device`], whose token is then the subscription's JSON.
    pub provider: String,
    /// The application server key (VAPID), in base64url without padding. Subscribe again whenever it changes.
    pub public_key: String,
}

impl From<proto::WebPush> for WebPush {
    fn from(wire: proto::WebPush) -> WebPush {
        WebPush { provider: wire.provider, public_key: URL_SAFE_NO_PAD.encode(wire.public_key) }
    }
}

impl Connection {
    /// Authenticates the connection. Must be the first request of a connection that acts for a user.
    pub async fn hello(&self, greeting: Greeting) -> Result<Welcome, Error> {
        self.hello_with_capabilities(greeting, &[]).await
    }

    /// Like [`Connection::hello`], and asks for optional protocol features, which [`skein_protocol::capability`] lists.
    /// A server ignores those that it does not know.
    pub async fn hello_with_capabilities(&self, greeting: Greeting, capabilities: &[&str]) -> Result<Welcome, Error> {
        let capabilities = capabilities.iter().chain(&[capability::THREADS, capability::ROOMS, capability::CALLS]);
        let body = proto::Hello {
            version: u32::from(frame::VERSION),
            capabilities: capabilities.map(|name| name.to_string()).collect(),
            token: greeting.token,
            device: greeting.device,
            cursor: greeting.cursor,
            client: CLIENT_NAME.into(),
            attach: greeting.attach,
            bodies: greeting.bodies,
            device_class: greeting.device_class as u32,
            interest: (greeting.interest != Interest::All).then(|| greeting.interest.to_wire()),
        };
        let reply: proto::HelloReply = self.call(Operation::Hello, &body).await?;
        self.apply_limits(&reply);
        *self.handle.shared.web_push.lock() = reply.web_push.map(WebPush::from);
        Ok(Welcome {
            user: User { id: UserId(reply.user), name: reply.name },
            connection: ConnectionId(reply.connection),
            history: reply.history,
            slots: reply.slots,
            batch_messages_max: reply.batch_messages_max.max(1) as usize,
            frame_bytes_max: reply.frame_bytes_max as usize,
            text_bytes_max: reply.text_bytes_max as usize,
            attach_records: reply.attach_records,
            clock: MessageClock::new(TimeMs(reply.server_time_ms), SystemTime::now()),
        })
    }

    /// The Web Push provider that the server has named in its reply to `hello`, if it has one.
    pub fn web_push(&self) -> Option<WebPush> {
        self.handle.shared.web_push.lock().clone()
    }

    /// Replaces the connection's access token with a newer one from the same sign-in. Returns the connection's new
    /// expiry time. An older server answers `unknown_operation`.
    pub async fn renew_token(&self, token: &str) -> Result<TimeMs, Error> {
        let body = proto::RenewToken { token: token.into() };
        let reply: proto::RenewTokenReply = self.call(Operation::RenewToken, &body).await?;
        Ok(TimeMs(reply.expires_at_ms))
    }

    /// Makes a round trip and returns the server's time.
    pub async fn ping(&self) -> Result<TimeMs, Error> {
        let pong: proto::Pong = self.call(Operation::Ping, &proto::Ping { echo: 1 }).await?;
        Ok(TimeMs(pong.server_time_ms))
    }
}
