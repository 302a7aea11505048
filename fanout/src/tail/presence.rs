//! Presence: the devices connected through the gateways that this node serves, and the users who watch their status.
//!
//! Invariants:
//!
//! - Presence is kept only in memory. If it is lost, the gateways report it again.
//! - When a gateway goes away, its devices are removed with it.
//! - A subscription to a user's presence (a watch) expires unless it is renewed, so a watcher who disconnects leaves no
//!   state behind.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hashbrown::hash_map::Entry;
use hashbrown::{HashMap, HashSet};
use logstore::id::{ConnectionId, TimeMs, UserId};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
pub use skein_model::{DeviceClass, Presence, PresenceStatus};
use smallvec::SmallVec;

use super::{GatewayId, Watches, WatchingNodes};

/// The maximum number of offline users whose last-seen time is remembered, at 24 bytes each.
const OFFLINE_USERS_MAX: usize = 1 << 18;
/// A user who reconnects within this time is never reported as offline.
const RECONNECT_GRACE_MS: u64 = 2000;

/// A connected device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Device {
    /// The gateway that the device is connected to.
    pub gateway: GatewayId,
    /// The device's connection.
    pub connection: ConnectionId,
    /// The self-reported device name, stable per installation.
    pub name: String,
    /// The kind of device.
    pub class: DeviceClass,
    /// The client's name and version, for display.
    pub client: String,
    /// When the device connected.
    pub since: TimeMs,
    /// Whether the app is in the background.
    pub in_background: bool,
    /// The client's address, behind any trusted proxies. `None` if its gateway is of an earlier release.
    #[doc(hidden)]
    pub address: Option<IpAddr>,
    /// When the device's session began, or 0 if that is unknown.
    #[doc(hidden)]
    pub signed_in: TimeMs,
}

/// All presence information known to this node.
#[derive(Default)]
pub struct Presences(Mutex<PresenceState>);

#[derive(Default)]
struct PresenceState {
    devices: HashMap<UserId, SmallVec<[Arc<Device>; 1]>>,
    gone: HashMap<UserId, TimeMs>,
    watches: Watches,
    watching_nodes: WatchingNodes,
    changed: HashSet<UserId>,
    /// This table knows the last-seen time of every user who disconnected after this time. Earlier disconnects may be
    /// unknown.
    since: TimeMs,
    /// The users who connected or disconnected before this time have had their last-seen time stored.
    saved: TimeMs,
}

impl Presences {
    /// How long a subscription to a user's presence (a watch) lasts before it must be renewed.
    pub const WATCH: Duration = Duration::from_secs(300);

    /// Creates the presence table for a node that starts at `now`.
    pub fn begin(now: TimeMs) -> Presences {
        Presences(Mutex::new(PresenceState { since: now, ..PresenceState::default() }))
    }

    /// Returns an upper bound on the last-seen time of any offline user for whom no such time is recorded.
    pub fn since(&self) -> TimeMs {
        self.0.lock().since
    }

    /// Adds a newly connected device, or updates its details.
    pub fn come(&self, user: UserId, device: Arc<Device>) {
        let mut known = self.0.lock();
        let devices = known.devices.entry(user).or_default();
        devices.retain(|other| other.connection != device.connection);
        devices.push(device);
        known.gone.remove(&user);
        known.changed.insert(user);
    }

    /// Sets whether a device is in the background. Devices not connected here are ignored.
    pub fn set_background(&self, user: UserId, connection: ConnectionId, in_background: bool) {
        let mut known = self.0.lock();
        let mut devices = known.devices.get_mut(&user).into_iter().flatten();
        if let Some(device) = devices.find(|device| device.connection == connection) {
            Arc::make_mut(device).in_background = in_background;
            known.changed.insert(user);
        }
    }

    /// Removes a device that disconnected from a gateway, unless that gateway has since reported the device over a
    /// newer link to this node.
    pub fn go(&self, user: UserId, gateway: GatewayId, connection: ConnectionId, now: TimeMs) {
        self.0.lock().remove_devices(user, now, |device| (device.gateway, device.connection) == (gateway, connection));
    }

    /// Returns the users with a device at `gateway`.
    pub fn users_at(&self, gateway: GatewayId) -> Vec<UserId> {
        let known = self.0.lock();
        let there = known.devices.iter().filter(|(_, devices)| devices.iter().any(|device| device.gateway == gateway));
        there.map(|(user, _)| *user).collect()
    }

    /// Handles the loss of `gateway`: for each of `users`, removes the devices that were connected through it.
    pub fn forget(&self, gateway: GatewayId, users: &[UserId], now: TimeMs) {
        let mut known = self.0.lock();
        users.iter().for_each(|&user| known.remove_devices(user, now, |device| device.gateway == gateway));
    }

    /// Returns a user's devices on this node, oldest first.
    pub fn devices_of(&self, user: UserId) -> Vec<Device> {
        let known = self.0.lock();
        let mut devices: Vec<Device> = known.devices.get(&user).into_iter().flatten().map(|d| (**d).clone()).collect();
        devices.sort_by_key(|device| (device.since, device.connection));
        devices
    }

    /// Returns a user's presence on this node.
    pub fn of(&self, user: UserId) -> Presence {
        let known = self.0.lock();
        let standing = known.devices.get(&user).into_iter().flatten().map(|device| device.presence_status()).max();
        let last_seen = known.gone.get(&user).copied().unwrap_or_default();
        Presence { user, standing: standing.unwrap_or_default(), last_seen }
    }

    /// Returns the last-seen times of the users who have connected or disconnected since [`Presences::mark_saved`].
    /// `with_all_connected` adds those who have been connected for longer.
    pub fn unsaved(&self, with_all_connected: bool, now: TimeMs) -> Vec<(UserId, TimeMs)> {
        let PresenceState { devices, gone, saved, .. } = &*self.0.lock();
        let is_due = |devices: &[Arc<Device>]| with_all_connected || devices.iter().any(|one| one.since >= *saved);
        let connected = devices.iter().filter(|(_, devices)| is_due(devices)).map(|(user, _)| (*user, now));
        connected.chain(gone.iter().filter(|(_, at)| **at >= *saved).map(|(user, at)| (*user, *at))).collect()
    }

    /// Notes that the times which [`Presences::unsaved`] returned at `now` are stored.
    pub fn mark_saved(&self, now: TimeMs) {
        self.0.lock().saved = now;
    }

    /// Locks and returns the presence subscriptions (watches). No other method may be called while the guard is held.
    pub fn watches(&self) -> MappedMutexGuard<'_, Watches> {
        MutexGuard::map(self.0.lock(), |known| &mut known.watches)
    }

    /// Locks and returns the other nodes that have watchers. No other method may be called while the guard is held.
    pub fn watching_nodes(&self) -> MappedMutexGuard<'_, WatchingNodes> {
        MutexGuard::map(self.0.lock(), |known| &mut known.watching_nodes)
    }

    /// Takes the users whose presence on this node may have changed since the last call. Users who have only just
    /// disconnected are kept for a later call.
    pub fn take_changed(&self, now: TimeMs) -> Vec<UserId> {
        let PresenceState { changed, gone, .. } = &mut *self.0.lock();
        let may_be_back = |user: &UserId| gone.get(user).is_some_and(|at| at.0.abs_diff(now.0) < RECONNECT_GRACE_MS);
        changed.extract_if(|user| !may_be_back(user)).collect()
    }
}

impl PresenceState {
    fn remove_devices(&mut self, user: UserId, now: TimeMs, is_gone: impl Fn(&Device) -> bool) {
        let Entry::Occupied(mut devices) = self.devices.entry(user) else { return };
        devices.get_mut().retain(|device| !is_gone(device));
        self.changed.insert(user);
        if devices.get().is_empty() {
            devices.remove();
            if self.gone.len() >= OFFLINE_USERS_MAX {
                self.gone.clear();
                self.since = now;
            }
            self.gone.insert(user, now);
        }
    }
}

impl Device {
    fn presence_status(&self) -> PresenceStatus {
        if self.in_background { PresenceStatus::Background } else { PresenceStatus::Online }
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
            address: None,
            signed_in: TimeMs(0),
        })
    }

    #[test]
    fn status_comes_from_the_most_active_device_and_last_seen_from_the_last_disconnect() {
        let presences = Presences::default();
        assert_eq!(presences.of(ANN).standing, PresenceStatus::Offline);
        presences.come(ANN, device(1, 1));
        presences.come(ANN, device(2, 2));
        presences.set_background(ANN, ConnectionId(1), true);
        assert_eq!(presences.of(ANN).standing, PresenceStatus::Online);
        presences.forget(GatewayId(2), &presences.users_at(GatewayId(2)), TimeMs(7));
        assert_eq!(presences.of(ANN).standing, PresenceStatus::Background);
        presences.go(ANN, GatewayId(1), ConnectionId(1), TimeMs(9));
        assert_eq!(presences.of(ANN), Presence { user: ANN, standing: PresenceStatus::Offline, last_seen: TimeMs(9) });
        assert!(presences.devices_of(ANN).is_empty());
    }

    #[test]
    fn a_last_seen_time_is_unsaved_after_each_connect_and_disconnect() {
        let presences = Presences::default();
        presences.come(ANN, device(1, 1));
        assert_eq!(presences.unsaved(false, TimeMs(5)), [(ANN, TimeMs(5))]);
        presences.mark_saved(TimeMs(5));
        assert_eq!(presences.unsaved(false, TimeMs(6)), []);
        assert_eq!(presences.unsaved(true, TimeMs(6)), [(ANN, TimeMs(6))]);
        presences.go(ANN, GatewayId(1), ConnectionId(1), TimeMs(7));
        assert_eq!(presences.unsaved(false, TimeMs(8)), [(ANN, TimeMs(7))]);
        presences.mark_saved(TimeMs(8));
        assert_eq!(presences.unsaved(true, TimeMs(9)), []);
    }

    #[test]
    fn each_presence_change_is_reported_once() {
        let presences = Presences::default();
        presences.come(ANN, device(1, 1));
        assert_eq!(presences.take_changed(TimeMs(1)), [ANN]);
        assert!(presences.take_changed(TimeMs(1)).is_empty());
    }

    #[test]
    fn a_disconnect_is_reported_only_if_the_user_does_not_reconnect() {
        let presences = Presences::default();
        presences.come(ANN, device(1, 1));
        presences.go(ANN, GatewayId(1), ConnectionId(1), TimeMs(10));
        assert!(presences.take_changed(TimeMs(9 + RECONNECT_GRACE_MS)).is_empty());
        assert_eq!(presences.take_changed(TimeMs(10 + RECONNECT_GRACE_MS)), [ANN]);
    }

    #[test]
    fn presence_from_two_nodes_is_combined() {
        let here = Presence { user: ANN, standing: PresenceStatus::Offline, last_seen: TimeMs(5) };
        let there = Presence { standing: PresenceStatus::Background, last_seen: TimeMs(0), ..here };
        assert_eq!(here.with(there), there);
        assert_eq!(here.with(Presence { last_seen: TimeMs(3), ..here }).last_seen, TimeMs(5));
    }
}
