//! The user's devices, and the server's Web Push provider.

use skein_client::{ConnectedDevice, SessionInfo, WebPush};

use super::optional_time;

/// The kind of a device.
#[derive(Clone, Copy, Debug, uniffi::Enum)]
pub enum DeviceKind {
    Phone,
    Tablet,
    Desktop,
    Other,
}

/// A device on which the user is signed in.
#[derive(Clone, Debug, uniffi::Record)]
pub struct SignedInDevice {
    /// The id for `signOutDevice`.
    pub id: String,
    /// The device's `deviceName`. Empty if it has never connected.
    pub name: String,
    /// A browser has the kind other.
    pub kind: DeviceKind,
    /// The name and version of its program.
    pub client: String,
    /// When it was last used. The time can be an hour behind.
    pub last_used_ms: Option<i64>,
    /// Whether a device of this name is connected now.
    pub is_connected: bool,
    /// Whether it is this device.
    pub is_current: bool,
    /// Its IP address as the server sees it. Known only while it is connected.
    #[uniffi(default = None)]
    pub address: Option<String>,
    /// When it signed in. Known only while it is connected.
    #[uniffi(default = None)]
    pub signed_in_ms: Option<i64>,
}

/// The server's Web Push provider, with which a UnifiedPush app subscribes.
#[derive(Clone, Debug, uniffi::Record)]
pub struct WebPushProvider {
    /// The provider's name for `setPushToken`.
    pub provider: String,
    /// The server's VAPID key, in base64url without padding. Subscribe again whenever it changes.
    pub public_key: String,
}

impl SignedInDevice {
    pub(crate) fn new(session: SessionInfo, connected: &[ConnectedDevice]) -> SignedInDevice {
        let kind = match session.device_class {
            1 => DeviceKind::Phone,
            2 => DeviceKind::Tablet,
            3 => DeviceKind::Desktop,
            _ => DeviceKind::Other,
        };
        let connected = session.find_connected(connected);
        SignedInDevice {
            id: session.id.to_string(),
            is_connected: connected.is_some(),
            address: connected.map(|device| device.address.clone()).filter(|address| !address.is_empty()),
            signed_in_ms: connected.and_then(|device| optional_time(device.signed_in)),
            name: session.device,
            kind,
            client: session.client,
            last_used_ms: optional_time(session.used),
            is_current: session.is_current,
        }
    }
}

impl From<WebPush> for WebPushProvider {
    fn from(WebPush { provider, public_key, .. }: WebPush) -> WebPushProvider {
        WebPushProvider { provider, public_key }
    }
}
