//! Which devices are connected through the gateways that follow this node, and who wants to hear of it.
//!
//! What always holds: nothing of it is in the log, and what is lost of it is told anew; a gateway that is gone takes its devices with it;
//! whoever watches does so for a while and renews it, so that nothing of him stays.

use std::sync::Arc;
use std::time::Duration;

use hashbrown::hash_map::Entry;
use hashbrown::{HashMap, HashSet};
use logstore::id::{ConnectionId, TimeMs, UserId};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use smallvec::SmallVec;

use super::{GatewayId, Watches};

/// Those who have gone are remembered until there are so many: 24 bytes each.
const GONE_MAX: usize = 1 << 18;
/// Who loses his connection and has another one within this time was never gone.
const BACK_WITHIN_MS: u64 = 2000;

/// What a device is, in a word: rules for devices are by class.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum DeviceClass {
    /// It does not say, or is something else.
    #[default]
    Other,
    /// A telephone.
    Phone,
    /// A tablet.
    Tablet,
    /// A program on a desktop.
    Desktop,
    /// A page in a browser.
    Web,
}

/// A connected device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Device {
    /// The gateway that it is connected to.
    pub gateway: GatewayId,
    /// Its connection.
    pub connection: ConnectionId,
    /// Stable per installation, as it says itself.
    pub name: String,
    /// What it is.
    pub class: DeviceClass,
    /// The program and its version, for people.
    pub client: String,
    /// When it connected.
    pub since: TimeMs,
    /// Whether nobody looks at it.
    pub in_background: bool,
}

/// How present somebody is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Standing {
    /// No device is connected.
    #[default]
    Offline,
    /// Somebody looks at none of them.
    Background,
    /// At one at least.
    Online,
}

/// Somebody's presence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Presence {
    /// Whose.
    pub user: UserId,
    /// How present.
    pub standing: Standing,
    /// When the last device went; 0: unknown, or one is there.
    pub last_seen: TimeMs,
}

impl Presence {
    /// Of somebody who is not there, and was until then at the latest.
    pub fn gone(user: UserId, last_seen: TimeMs) -> Presence {
        Presence { user, standing: Standing::Offline, last_seen }
    }

    /// What two nodes know together.
    pub fn with(self, other: Presence) -> Presence {
        let standing = self.standing.max(other.standing);
        let last_seen = if standing == Standing::Offline { self.last_seen.max(other.last_seen) } else { TimeMs(0) };
        Presence { standing, last_seen, ..self }
    }
}

/// All of it that this node knows.
#[derive(Default)]
pub struct Presences(Mutex<Known>);

#[derive(Default)]
struct Known {
    devices: HashMap<UserId, SmallVec<[Arc<Device>; 1]>>,
    gone: HashMap<UserId, TimeMs>,
    watches: Watches,
    changed: HashSet<UserId>,
    /// Of who went before then nothing may be known.
    since: TimeMs,
}

impl Presences {
    /// How long somebody is told of whom he watches; then he asks again.
    pub const WATCH: Duration = Duration::from_secs(300);

    /// Of a node that begins now.
    pub fn begin(now: TimeMs) -> Presences {
        Presences(Mutex::new(Known { since: now, ..Known::default() }))
    }

    /// Who is not there and was never seen here may have gone before then, but not later.
    pub fn since(&self) -> TimeMs {
        self.0.lock().since
    }

    /// A device has connected, or says something new of itself.
    pub fn come(&self, user: UserId, device: Arc<Device>) {
        let mut known = self.0.lock();
        let devices = known.devices.entry(user).or_default();
        devices.retain(|other| other.connection != device.connection);
        devices.push(device);
        known.gone.remove(&user);
        known.changed.insert(user);
    }

    /// Whether somebody looks at a device; nothing is known of one that is not here.
    pub fn set_background(&self, user: UserId, connection: ConnectionId, in_background: bool) {
        let mut known = self.0.lock();
        let mut devices = known.devices.get_mut(&user).into_iter().flatten();
        if let Some(device) = devices.find(|device| device.connection == connection) {
            Arc::make_mut(device).in_background = in_background;
            known.changed.insert(user);
        }
    }

    /// A device has gone from a gateway, and has not come back through another link of it.
    pub fn go(&self, user: UserId, gateway: GatewayId, connection: ConnectionId, now: TimeMs) {
        self.0.lock().take_out(user, now, |device| (device.gateway, device.connection) == (gateway, connection));
    }

    /// Who has a device at a gateway.
    pub fn users_at(&self, gateway: GatewayId) -> Vec<UserId> {
        let known = self.0.lock();
        let there = known.devices.iter().filter(|(_, devices)| devices.iter().any(|device| device.gateway == gateway));
        there.map(|(user, _)| *user).collect()
    }

    /// A gateway has gone, and with it the devices that these users had there.
    pub fn forget(&self, gateway: GatewayId, users: &[UserId], now: TimeMs) {
        let mut known = self.0.lock();
        users.iter().for_each(|&user| known.take_out(user, now, |device| device.gateway == gateway));
    }

    /// Somebody's devices here, the oldest first.
    pub fn devices_of(&self, user: UserId) -> Vec<Device> {
        let known = self.0.lock();
        let mut devices: Vec<Device> = known.devices.get(&user).into_iter().flatten().map(|d| (**d).clone()).collect();
        devices.sort_by_key(|device| (device.since, device.connection));
        devices
    }

    /// How present somebody is here.
    pub fn of(&self, user: UserId) -> Presence {
        let known = self.0.lock();
        let standing = known.devices.get(&user).into_iter().flatten().map(|device| device.standing()).max();
        let last_seen = known.gone.get(&user).copied().unwrap_or_default();
        Presence { user, standing: standing.unwrap_or_default(), last_seen }
    }

    /// Who wants to hear of it. Nothing else is asked of this meanwhile.
    pub fn watches(&self) -> MappedMutexGuard<'_, Watches> {
        MutexGuard::map(self.0.lock(), |known| &mut known.watches)
    }

    /// Whose presence may have changed here since this was asked last. Who has only just gone is kept for a later time.
    pub fn take_changed(&self, now: TimeMs) -> Vec<UserId> {
        let Known { changed, gone, .. } = &mut *self.0.lock();
        let may_be_back = |user: &UserId| gone.get(user).is_some_and(|at| at.0.abs_diff(now.0) < BACK_WITHIN_MS);
        changed.extract_if(|user| !may_be_back(user)).collect()
    }
}

impl Known {
    fn take_out(&mut self, user: UserId, now: TimeMs, is_gone: impl Fn(&Device) -> bool) {
        let Entry::Occupied(mut devices) = self.devices.entry(user) else { return };
        devices.get_mut().retain(|device| !is_gone(device));
        self.changed.insert(user);
        if devices.get().is_empty() {
            devices.remove();
            if self.gone.len() >= GONE_MAX {
                self.gone.clear();
                self.since = now;
            }
            self.gone.insert(user, now);
        }
    }
}

impl Device {
    fn standing(&self) -> Standing {
        if self.in_background { Standing::Background } else { Standing::Online }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANN: UserId = UserId(1);

    fn device(gateway: u64, connection: u64) -> Arc<Device> {
        Arc::new(Device {
            gateway: GatewayId(gateway),
            connection: ConnectionId(connection),
            name: format!("device {connection}"),
            class: DeviceClass::Phone,
            client: String::new(),
            since: TimeMs(connection),
            in_background: false,
        })
    }

    #[test]
    fn somebody_is_as_present_as_his_most_present_device_and_was_last_seen_when_the_last_one_went() {
        let presences = Presences::default();
        assert_eq!(presences.of(ANN).standing, Standing::Offline);
        presences.come(ANN, device(1, 1));
        presences.come(ANN, device(2, 2));
        presences.set_background(ANN, ConnectionId(1), true);
        assert_eq!(presences.of(ANN).standing, Standing::Online);
        presences.forget(GatewayId(2), &presences.users_at(GatewayId(2)), TimeMs(7));
        assert_eq!(presences.of(ANN).standing, Standing::Background);
        presences.go(ANN, GatewayId(1), ConnectionId(1), TimeMs(9));
        assert_eq!(presences.of(ANN), Presence { user: ANN, standing: Standing::Offline, last_seen: TimeMs(9) });
        assert!(presences.devices_of(ANN).is_empty());
    }

    #[test]
    fn changes_are_told_once() {
        let presences = Presences::default();
        presences.come(ANN, device(1, 1));
        assert_eq!(presences.take_changed(TimeMs(1)), [ANN]);
        assert!(presences.take_changed(TimeMs(1)).is_empty());
    }

    #[test]
    fn that_somebody_has_gone_is_told_when_he_has_not_come_back() {
        let presences = Presences::default();
        presences.come(ANN, device(1, 1));
        presences.go(ANN, GatewayId(1), ConnectionId(1), TimeMs(10));
        assert!(presences.take_changed(TimeMs(9 + BACK_WITHIN_MS)).is_empty());
        assert_eq!(presences.take_changed(TimeMs(10 + BACK_WITHIN_MS)), [ANN]);
    }

    #[test]
    fn two_nodes_know_together_whether_anybody_is_there() {
        let here = Presence { user: ANN, standing: Standing::Offline, last_seen: TimeMs(5) };
        let there = Presence { standing: Standing::Background, last_seen: TimeMs(0), ..here };
        assert_eq!(here.with(there), there);
        assert_eq!(here.with(Presence { last_seen: TimeMs(3), ..here }).last_seen, TimeMs(5));
    }
}
