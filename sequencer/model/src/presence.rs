//! Presence: whether a user is online, and on which class of device.

use skein_ids::{TimeMs, UserId};

/// A user's presence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Presence {
    /// The user.
    pub user: UserId,
    /// The presence status.
    pub standing: PresenceStatus,
    /// When the last device disconnected. 0 if unknown or if a device is connected.
    pub last_seen: TimeMs,
}

impl Presence {
    /// The presence of an offline user who was last connected no later than `last_seen`.
    #[inline]
    pub fn gone(user: UserId, last_seen: TimeMs) -> Presence {
        Presence { user, standing: PresenceStatus::Offline, last_seen }
    }

    /// Merges two nodes' views of one user's presence (online status).
    #[inline]
    pub fn with(self, other: Presence) -> Presence {
        let standing = self.standing.max(other.standing);
        let last_seen =
            if standing == PresenceStatus::Offline { self.last_seen.max(other.last_seen) } else { TimeMs(0) };
        Presence { standing, last_seen, ..self }
    }
}

/// A presence status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PresenceStatus {
    /// No device is connected.
    #[default]
    Offline,
    /// The app is in the background on all of the user's connected devices.
    Background,
    /// At least one device is in the foreground.
    Online,
}

/// The type of a device. Limits on connected devices apply per class.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum DeviceClass {
    /// The device class is unspecified, or is not one of the other classes.
    #[default]
    Other,
    /// A phone.
    Phone,
    /// A tablet.
    Tablet,
    /// A desktop application.
    Desktop,
    /// A web page in a browser.
    Web,
}
