//! A user's sessions and connected devices: listing them and signing out.

use skein_ids::TimeMs;
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use crate::{Connection, Error};

/// One of the user's open sessions, with its device.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SessionInfo {
    /// The id, for [`SignOut::Session`].
    pub id: u64,
    /// The device's name. Empty if the device has not given one.
    pub device: String,
    /// The device's class: 0 other, 1 phone, 2 tablet, 3 desktop, 4 web.
    pub device_class: u32,
    /// The client's name and version.
    pub client: String,
    /// When the session was last used. It may be up to an hour behind, and is 0 if the server is too old to say.
    pub used: TimeMs,
    /// When the session ends unless it is renewed.
    pub expires: TimeMs,
    /// Whether this is the session of the connection that asked.
    pub is_current: bool,
    /// Whether the session has minted tokens, and did not begin with a sign-in.
    pub is_minted: bool,
}

/// One of the user's devices that is connected now.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConnectedDevice {
    /// The device's name.
    pub name: String,
    /// The device's class, numbered as in [`SessionInfo::device_class`].
    pub device_class: u32,
    /// The client's name and version.
    pub client: String,
    /// When the device connected.
    pub since: TimeMs,
    /// Whether the device is in the background.
    pub is_in_background: bool,
    /// Whether this is the connection that asked.
    pub is_current: bool,
    /// The device's IP address as the server sees it. Empty if unknown.
    pub address: String,
    /// When the device's session began. 0 if unknown.
    pub signed_in: TimeMs,
}

impl SessionInfo {
    /// Finds the session's device among the connected ones, by its name.
    pub fn find_connected<'a>(&self, connected: &'a [ConnectedDevice]) -> Option<&'a ConnectedDevice> {
        let named = connected.iter().filter(|device| !self.device.is_empty() && device.name == self.device);
        named.max_by_key(|device| device.is_current == self.is_current)
    }
}

/// The sessions that [`Connection::sign_out`] ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SignOut {
    /// The session of this connection.
    Current,
    /// The session with this [`SessionInfo::id`].
    Session(u64),
    /// All sessions except that of this connection.
    Others,
    /// All sessions.
    All,
}

impl Connection {
    /// Lists the user's open sessions.
    pub async fn sessions(&self) -> Result<Vec<SessionInfo>, Error> {
        let list: proto::SessionList = self.call(Operation::ListSessions, &proto::ListSessions {}).await?;
        // An older server lists no devices.
        let devices = list.devices.into_iter().chain(std::iter::repeat_with(proto::SessionDevice::default));
        let info = |(session, device): (proto::Session, proto::SessionDevice)| SessionInfo {
            id: session.session,
            device: device.name,
            device_class: device.class,
            client: device.client,
            used: TimeMs(session.used_ms),
            expires: TimeMs(session.expires_ms),
            is_current: session.this,
            is_minted: session.minted,
        };
        Ok(list.sessions.into_iter().zip(devices).map(info).collect())
    }

    /// Lists the user's devices that are subscribed to live delivery.
    pub async fn connected_devices(&self) -> Result<Vec<ConnectedDevice>, Error> {
        let list: proto::DeviceList = self.call(Operation::ListDevices, &proto::ListDevices { user: 0 }).await?;
        let device = |one: proto::Device| ConnectedDevice {
            name: one.name,
            device_class: one.class,
            client: one.client,
            since: TimeMs(one.since_ms),
            is_in_background: one.background,
            is_current: one.this_one,
            address: one.address,
            signed_in: TimeMs(one.signed_in_ms),
        };
        Ok(list.devices.into_iter().map(device).collect())
    }

    /// Ends sessions, with their tokens, connections and push notifications. If the current one is among them, the server
    /// closes this connection after its reply.
    pub async fn sign_out(&self, which: SignOut) -> Result<(), Error> {
        let session = if let SignOut::Session(id) = which { id } else { 0 };
        let body = proto::SignOut { session, others: which == SignOut::Others, all: which == SignOut::All };
        self.call::<proto::AccountReply>(Operation::SignOut, &body).await.map(drop)
    }
}
