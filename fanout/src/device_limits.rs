//! The limits on a user's connected devices, per device class and in total. The newest devices are kept.
//!
//! This module only computes which connections to close. The caller collects the user's devices from all nodes and
//! closes those connections.

use logstore::id::ConnectionId;

use crate::Limits;
use crate::tail::{Device, DeviceClass};

/// Whether the device limits can ever disconnect a device. They can only if one of them is lower than a gateway's limit
/// on connections per user. Otherwise there is no need to query the other nodes on every connect.
pub fn device_limits_apply(limits: &Limits) -> bool {
    let classes = [DeviceClass::Other, DeviceClass::Phone, DeviceClass::Tablet, DeviceClass::Desktop, DeviceClass::Web];
    let least = classes.iter().map(|class| class_limit(*class, limits)).fold(limits.user_devices, u64::min);
    least < limits.user_connections
}

/// Returns the connections to close, each with the limit it exceeds. Several connections with the same device name
/// count as one device. A connection may be listed twice, while its gateway moves it from one node to another.
pub fn connections_over_limit(newest_first: &[Device], limits: &Limits) -> Vec<(ConnectionId, u64)> {
    let (mut kept, mut closing) = (Vec::<&Device>::new(), Vec::new());
    for device in newest_first {
        let alike: Vec<&Device> = kept.iter().copied().filter(|other| other.class == device.class).collect();
        let (of_class, of_all) = (class_limit(device.class, limits), limits.user_devices);
        match () {
            () if kept.iter().any(|other| other.connection == device.connection) => {}
            () if !device.name.is_empty() && alike.iter().any(|other| other.name == device.name) => {}
            () if alike.len() as u64 >= of_class => closing.push((device.connection, of_class)),
            () if kept.len() as u64 >= of_all => closing.push((device.connection, of_all)),
            () => kept.push(device),
        }
    }
    closing
}

fn class_limit(class: DeviceClass, limits: &Limits) -> u64 {
    let of_class = match class {
        DeviceClass::Other => limits.other_devices,
        DeviceClass::Phone => limits.phone_devices,
        DeviceClass::Tablet => limits.tablet_devices,
        DeviceClass::Desktop => limits.desktop_devices,
        DeviceClass::Web => limits.web_devices,
    };
    of_class.min(limits.class_devices)
}

#[cfg(test)]
mod tests {
    use logstore::id::TimeMs;

    use super::*;
    use crate::tail::GatewayId;

    fn device(connection: u64, name: &str) -> Device {
        Device {
            gateway: GatewayId(1),
            connection: ConnectionId(connection),
            name: name.into(),
            class: DeviceClass::Web,
            client: "a browser".into(),
            since: TimeMs(5),
            in_background: true,
            address: None,
            signed_in: TimeMs(0),
        }
    }

    /// Returns the connections to close under the changed limits, for a user with three phones and a desktop that has
    /// connected twice.
    fn connections_to_close(change: impl FnOnce(&mut Limits)) -> Vec<(ConnectionId, u64)> {
        use DeviceClass::{Desktop, Phone};
        let devices = [(5, Phone, "c"), (4, Desktop, "desk"), (3, Phone, "b"), (2, Desktop, "desk"), (1, Phone, "a")];
        let devices = devices.map(|(connection, class, name)| Device { class, ..device(connection, name) });
        let mut limits = Limits::default();
        change(&mut limits);
        assert_eq!(device_limits_apply(&limits), limits != Limits::default());
        connections_over_limit(&devices, &limits)
    }

    #[test]
    fn all_devices_are_kept_by_default() {
        assert_eq!(connections_to_close(|_| {}), []);
    }

    #[test]
    fn a_class_limit_of_one_keeps_one_device_per_class() {
        assert_eq!(
            connections_to_close(|limits| limits.class_devices = 1),
            [(ConnectionId(3), 1), (ConnectionId(1), 1)]
        );
    }

    #[test]
    fn a_user_limit_of_one_keeps_only_the_newest_device() {
        let others = [4, 3, 2, 1].map(|connection| (ConnectionId(connection), 1));
        assert_eq!(connections_to_close(|limits| limits.user_devices = 1), others);
    }

    #[test]
    fn unnamed_devices_count_separately() {
        let limits = Limits { class_devices: 1, ..Limits::default() };
        assert_eq!(connections_over_limit(&[device(2, ""), device(1, "")], &limits), [(ConnectionId(1), 1)]);
    }

    #[test]
    fn a_connection_that_two_nodes_list_counts_once() {
        let limits = Limits { class_devices: 1, ..Limits::default() };
        assert_eq!(connections_over_limit(&[device(1, ""), device(1, "")], &limits), []);
    }

    #[test]
    fn each_class_can_have_its_own_limit() {
        use DeviceClass::{Desktop, Other, Phone, Tablet, Web};
        assert_eq!(connections_to_close(|limits| limits.phone_devices = 2), [(ConnectionId(1), 2)]);
        let mut limits = Limits { class_devices: 9, ..Limits::default() };
        (limits.phone_devices, limits.tablet_devices, limits.desktop_devices) = (1, 2, 3);
        (limits.web_devices, limits.other_devices) = (4, 5);
        assert_eq!([Phone, Tablet, Desktop, Web, Other].map(|class| class_limit(class, &limits)), [1, 2, 3, 4, 5]);
        limits.class_devices = 2;
        assert_eq!([Phone, Tablet, Desktop, Web, Other].map(|class| class_limit(class, &limits)), [1, 2, 2, 2, 2]);
    }
}
