//! The devices that the server lists for a conversation, and their packages.

use skein_key_formats::require;
use std::collections::{HashMap, HashSet};

use crate::package::Package;
use crate::{DeviceId, Error, KeyId};

/// The server's reply to `keys.roster`. Packages are added only when an operation asks for them.
#[derive(Clone, Debug)]
pub struct Roster {
    pub(crate) devices: Vec<DeviceId>,
    pub(crate) newest: Option<KeyId>,
    pub(crate) accepts_commit: bool,
    packages: HashMap<DeviceId, Result<Package, Error>>,
}

impl Roster {
    /// `devices` are in the order of their enrolment, and `newest` is the key log's newest entry. Unless the server
    /// `accepts_commit`, the next entry is a restart.
    pub fn new(devices: Vec<DeviceId>, newest: Option<KeyId>, accepts_commit: bool) -> Roster {
        Roster { devices, newest, accepts_commit, packages: HashMap::new() }
    }

    /// Checks a listed device's package. One that fails is [unusable](Roster::unusable), and stops nothing.
    pub fn add_package(&mut self, device: DeviceId, package: &[u8]) {
        let is_listed = |package: Package| {
            require(package.credential.id() == device, "a key package is that of the listed device").map(|()| package)
        };
        self.packages.insert(device, Package::decode(package).and_then(is_listed));
    }

    /// The devices that no key includes, and why. Their user or the server is dishonest, so tell the user.
    pub fn unusable(&self) -> Result<Vec<(DeviceId, Error)>, Error> {
        let checked = self.check_packages(&self.devices)?;
        Ok(self.devices.iter().zip(checked).filter_map(|(id, package)| Some((*id, package.err()?))).collect())
    }

    pub(crate) fn digest(&self) -> [u8; 32] {
        DeviceId::digest(self.devices.iter().copied())
    }

    /// Returns each of these devices' package, or why it cannot be used after those before it.
    pub(crate) fn check_packages(&self, devices: &[DeviceId]) -> Result<Vec<Result<&Package, Error>>, Error> {
        let missing = Vec::from_iter(devices.iter().copied().filter(|id| !self.packages.contains_key(id)));
        if !missing.is_empty() {
            return Err(Error::MissingPackages(missing));
        }
        let mut taken = HashSet::new();
        let check = |id| {
            let package = self.packages[id].as_ref().map_err(Error::clone)?;
            require(package.keys.iter().all(|key| !taken.contains(key)), "a key package repeats no earlier key")?;
            taken.extend(package.keys);
            Ok(package)
        };
        Ok(devices.iter().map(check).collect())
    }
}
