//! Enrolls, binds, removes and lists a user's own devices.
//!
//! Invariant: every stored credential is the account's own, and its signature has been verified.

use bytes::Bytes;
use logstore::id::{ConversationId, UserId};
use sequencer::state::{Credential, DeviceKeys, IdentityRow, StateView};
use sequencer::{Command, DeviceStep, Level, Refusal};
use skein_key_formats::{Credential as DeviceCredential, DeviceId};

use super::Keys;
use crate::service::{ServiceContext, is_user_id, no_such_user};
use crate::{Code, RequestError};

/// The session that makes a request.
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct KeysCaller {
    pub user: UserId,
    pub session: Credential,
}

/// A new device. Each pair is a credential and a key package.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct Enrolment {
    pub device: (Bytes, Bytes),
    pub recovery: Option<(Bytes, Bytes)>,
    /// Whether it may bring another identity than the account's. The caller must have checked the user's password.
    pub replaces: bool,
}

impl Keys {
    /// Returns the caller's identity and devices, and the one that is bound to their session.
    pub async fn account(&self, by: KeysCaller) -> Result<(IdentityRow, Option<DeviceId>), RequestError> {
        self.require_level()?;
        let read =
            |state: &StateView<'_>| (state.identity(by.user).cloned().unwrap_or_default(), bound_device(state, by));
        Ok(self.core.home_shard_of(require_user(by)?).read_linearizable(read).await?)
    }

    /// Adds a device, and binds it to the session.
    pub async fn enroll(&self, by: KeysCaller, enrolment: Enrolment) -> Result<(), RequestError> {
        let (user, session) = (require_user(by)?, by.session);
        let device = verify("device", user, enrolment.device)?;
        let recovery = enrolment.recovery.map(|keys| verify("recovery", user, keys)).transpose()?;
        check_serials(&device, recovery.as_ref())?;
        self.require_level()?;
        self.core.check_user_rate(&self.enrolments, user, "too many devices enrolled in this hour").await?;
        let step = DeviceStep::Enroll { user, session, device, recovery, replaces: enrolment.replaces };
        match self.change_devices(user, step).await {
            Err(fault) if fault == Refusal::NotAllowed.into() => Err(RequestError::new(
                fault.code,
                "the credential is not of the account's identity: a new one needs `recovery`, and another one `replace`",
            )),
            enrolled => enrolled,
        }
    }

    /// Binds a device to the session, whose id it has signed.
    pub async fn bind(&self, by: KeysCaller, device: DeviceId, signature: &[u8]) -> Result<(), RequestError> {
        let (row, bound) = self.account(by).await?;
        if bound == Some(device) {
            return Ok(());
        }
        let gone = || RequestError::new(Code::StaleKey, "the device is not enrolled");
        let credential = row.device(device).ok_or_else(gone)?.keys.credential;
        let verified = credential.verify_session(by.session.id(), signature);
        verified.map_err(|error| RequestError::new(Code::NotAllowed, error.to_string()))?;
        let step = DeviceStep::Bind { user: by.user, session: by.session, device };
        self.core.execute(self.core.home_shard_of(by.user), Command::Device(Box::new(step))).await.map(drop)
    }

    /// Removes a device, if the account has it.
    pub async fn remove(&self, by: KeysCaller, device: DeviceId) -> Result<(), RequestError> {
        self.require_level()?;
        self.change_devices(require_user(by)?, DeviceStep::Remove { user: by.user, device }).await
    }

    /// Reads each user's row with every acknowledged change. A user without one counts as having an empty one.
    pub(super) async fn read_identities<T>(
        &self,
        users: &[UserId],
        read: impl Fn(&IdentityRow) -> T,
    ) -> Result<Vec<T>, RequestError> {
        let empty = IdentityRow::default();
        let of_user = |state: &StateView<'_>, user: &UserId| read(state.identity(*user).unwrap_or(&empty));
        self.core.map_linearizably(users, |user| ConversationId::system(*user), of_user).await
    }

    /// Returns the device that is bound to the caller's session.
    pub(super) async fn require_device(&self, by: KeysCaller) -> Result<DeviceId, RequestError> {
        self.require_level()?;
        let unbound =
            || RequestError::new(Code::UnboundDevice, "this session has no device: call keys.bind or keys.enroll");
        let home = self.core.home_shard_of(require_user(by).map_err(|_| unbound())?);
        self.core.find_with_retry_after_catch_up(home, |state| bound_device(state, by)).await?.ok_or_else(unbound)
    }

    async fn change_devices(&self, user: UserId, step: DeviceStep) -> Result<(), RequestError> {
        self.core.execute(self.core.home_shard_of(user), Command::Device(Box::new(step))).await?;
        self.core.wait_for_device_notices(user).await
    }
}

impl ServiceContext {
    /// Waits until every conversation knows of the changes of a user's devices so far.
    pub(in crate::service) async fn wait_for_device_notices(&self, user: UserId) -> Result<(), RequestError> {
        let has_had_devices = |state: &StateView<'_>| state.identity(user).is_some_and(|row| row.last_serial > 0);
        if self.sequencer.level() < Level::ELEVENTH || !self.home_shard_of(user).look(has_had_devices).await? {
            return Ok(());
        }
        self.wait_for_all_effects_of(ConversationId::system(user)).await
    }
}

fn bound_device(state: &StateView<'_>, by: KeysCaller) -> Option<DeviceId> {
    state.bound_device(by.user, by.session.id()).map(|device| device.id())
}

fn require_user(by: KeysCaller) -> Result<UserId, RequestError> {
    is_user_id(by.user).then_some(by.user).ok_or_else(no_such_user)
}

fn verify(field: &str, user: UserId, (credential, package): (Bytes, Bytes)) -> Result<DeviceKeys, RequestError> {
    let most = IdentityRow::PACKAGE_BYTES_MAX;
    if package.len() > most {
        return Err(RequestError::new(Code::TooLong, format!("{field}.key_package is too long: at most {most} bytes")));
    }
    let bad = |why: &dyn std::fmt::Display| RequestError::new(Code::BadField, format!("{field}: {why}"));
    match DeviceCredential::decode(&credential).map_err(|error| bad(&error))? {
        credential if credential.user != user => Err(bad(&"the credential is of another user")),
        _ if package.is_empty() => Err(bad(&"key_package is required")),
        credential => Ok(DeviceKeys { credential, package }),
    }
}

fn check_serials(device: &DeviceKeys, recovery: Option<&DeviceKeys>) -> Result<(), RequestError> {
    let why = match recovery.map(|keys| keys.credential) {
        _ if device.credential.is_recovery() => "device: the serial must not be 0",
        Some(recovery) if !recovery.is_recovery() => "recovery: the serial must be 0",
        Some(recovery) if recovery.identity != device.credential.identity => {
            "recovery: must have the device's identity"
        }
        _ => return Ok(()),
    };
    Err(RequestError::new(Code::BadField, why))
}
