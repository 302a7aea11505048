//! Enrolls, binds and removes an account's devices.
//!
//! Invariants:
//!
//! - A conversation leaves an account's list of watchers only together with a notice to it.
//! - A device is bound only to a session that is open when the command is applied, so a sign-out misses no device.

use logstore::id::{ConversationId, TimeMs, UserId};
use skein_key_formats::DeviceId;

use crate::row::{Credential, DeviceKeys, EnrolledDevice, IdentityRow, UserRow};
use crate::state::ShardState;
use crate::{Applied, DeviceStep, Effect, Outcome, Refusal};

impl ShardState {
    pub(in crate::state) fn apply_device_command(
        &mut self,
        step: DeviceStep,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        match step {
            DeviceStep::Enroll { user, session, device, recovery, replaces } => {
                self.enroll((user, session), device, recovery, replaces, out)?;
            }
            DeviceStep::Bind { user, session, device } => self.bind(user, session, device)?,
            DeviceStep::Remove { user, device } => {
                self.account(user)?;
                self.remove_devices(user, |one| one.id() == device, out);
            }
            DeviceStep::Watch { conversation, users } => {
                users.iter().try_for_each(|user| self.check_shard_owns_conversation(ConversationId::system(*user)))?;
                users.into_iter().for_each(|user| self.watch_devices(user, conversation, out));
            }
        }
        Ok(Outcome::Done)
    }

    /// Removes the devices for which `goes` holds, except the recovery device.
    pub(in crate::state) fn remove_devices(
        &mut self,
        user: UserId,
        goes: impl Fn(&EnrolledDevice) -> bool,
        out: &mut Applied,
    ) {
        let goes = |device: &EnrolledDevice| !device.is_recovery() && goes(device);
        let Some(row) = self.tables.identities.get(&user).filter(|row| row.devices.iter().any(goes)) else { return };
        let mut row = row.clone();
        row.devices.retain(|device| !goes(device));
        self.store_changed_devices(user, row, out);
    }

    /// Removes the identities and all devices of an account that is being deleted.
    pub(in crate::state) fn remove_identity(&mut self, user: UserId, out: &mut Applied) {
        if let Some(row) = self.tables.identities.get(&user) {
            let row = IdentityRow { identities: Vec::new(), devices: Vec::new(), ..row.clone() };
            self.store_changed_devices(user, row, out);
        }
    }

    fn enroll(
        &mut self,
        (user, session): (UserId, Credential),
        keys: DeviceKeys,
        recovery: Option<DeviceKeys>,
        replaces: bool,
        out: &mut Applied,
    ) -> Result<(), Refusal> {
        let (session, now) = (self.open_session_id(user, session)?, self.own.time);
        let mut row = self.tables.identities.get(&user).cloned().unwrap_or_default();
        if row.device(keys.credential.id()).is_some() {
            return Ok(());
        }
        if keys.credential.serial != row.next_serial() {
            return Err(Refusal::StaleKey);
        }
        if row.identity() != Some(keys.credential.identity) {
            let recovery = recovery.filter(|_| replaces || row.identity().is_none()).ok_or(Refusal::NotAllowed)?;
            row.begin_identity(recovery, now);
        }
        row.make_room(self.account(user)?);
        row.unbind(session);
        row.last_serial = keys.credential.serial;
        row.devices.push(EnrolledDevice { keys, enrolled: now, session, bound: now });
        self.store_changed_devices(user, row, out);
        Ok(())
    }

    fn bind(&mut self, user: UserId, session: Credential, id: DeviceId) -> Result<(), Refusal> {
        let (session, now) = (self.open_session_id(user, session)?, self.own.time);
        let is_it = |device: &EnrolledDevice| device.id() == id && !device.is_recovery();
        let found = self.tables.identities.get(&user).and_then(|row| row.devices.iter().position(is_it));
        let at = found.ok_or(Refusal::StaleKey)?;
        let row = self.tables.identities.get_mut(&user).expect("the row was just read");
        row.unbind(session);
        (row.devices[at].session, row.devices[at].bound) = (session, now);
        Ok(())
    }

    fn open_session_id(&self, user: UserId, credential: Credential) -> Result<u64, Refusal> {
        let account = self.account(user)?;
        let is_open = credential.id() != 0 && account.accepts(credential, self.own.time);
        is_open.then(|| account.session_of(credential.id())).ok_or(Refusal::SessionOver)
    }

    fn watch_devices(&mut self, user: UserId, conversation: ConversationId, out: &mut Applied) {
        let known = self.tables.identities.get(&user);
        if self.account(user).is_err() || known.is_some_and(|row| row.watchers.contains(&conversation)) {
            return;
        }
        let mut row = known.cloned().unwrap_or_default();
        if row.watchers.len() >= IdentityRow::WATCHERS_MAX {
            let oldest = row.watchers.remove(0);
            self.emit(oldest, Effect::DevicesChanged { conversation: oldest, user }, out);
        }
        row.watchers.push(conversation);
        self.tables.identities.insert(user, row);
    }

    /// A full outbox refuses no notice: that would keep a stolen device signed in.
    fn store_changed_devices(&mut self, user: UserId, mut row: IdentityRow, out: &mut Applied) {
        for conversation in std::mem::take(&mut row.watchers) {
            self.emit(conversation, Effect::DevicesChanged { conversation, user }, out);
        }
        self.tables.identities.insert(user, row);
    }
}

impl IdentityRow {
    fn begin_identity(&mut self, recovery: DeviceKeys, now: TimeMs) {
        self.identities.retain(|earlier| *earlier != recovery.credential.identity);
        self.identities.drain(..(self.identities.len() + 1).saturating_sub(IdentityRow::IDENTITIES_MAX));
        self.identities.push(recovery.credential.identity);
        self.devices = vec![EnrolledDevice { keys: recovery, enrolled: now, session: 0, bound: now }];
    }

    /// Removes the least recently used device, if there is no room for another.
    fn make_room(&mut self, account: &UserRow) {
        let used = |device: &EnrolledDevice| account.last_use_of(device.session).unwrap_or_default().max(device.bound);
        let least_used = (1..self.devices.len()).min_by_key(|at| used(&self.devices[*at]));
        if let Some(at) = least_used.filter(|_| self.devices.len() > IdentityRow::DEVICES_MAX) {
            self.devices.remove(at);
        }
    }

    /// A session has one device. An earlier one stays enrolled until all other sessions are ended.
    fn unbind(&mut self, session: u64) {
        self.devices.iter_mut().filter(|device| device.session == session).for_each(|device| device.session = 0);
    }
}
