//! Enrolls the device, binds it to each session, and recovers the user's history.
//!
//! ```text
//!   stored as a candidate ──keys.enroll──▶ listed, with the recovery device ──every key log is read──▶ ready
//! ```
//!
//! Invariants:
//!
//! - A device's seed is stored before the server learns of it, and replaces the former one only once the server lists it.
//! - Recovery begins only after an answer to `keys.enroll`, from when every new key includes the device.

use skein_ids::{ConversationId, TimeMs};
use skein_model::Code;
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use super::rows::{self, AccountRow, id_of};
use super::{ATTEMPTS_MAX, Failure, Host, Keyring, Notice, busy, ignore_final, refusal};
use crate::{Credential, Device, DeviceId, RecoveryKey};

/// A device's progress towards reading and writing encrypted messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Status {
    /// The server has not been asked yet.
    #[default]
    Unknown,
    /// The account has no identity. Make a recovery key, have the user save it, and enroll with it.
    NotSetUp,
    /// The account has an identity, but not this device. Ask the user for their recovery key, and enroll with it.
    NeedsRecoveryKey,
    /// The device works, and is still reading the keys of the user's earlier messages.
    Recovering,
    /// The device has all keys.
    Ready,
}

/// The state of encryption that an app shows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct State {
    /// The device's status.
    pub status: Status,
    /// Whether the operator lets users turn encryption on.
    pub is_allowed: bool,
    /// The notices for the user, oldest first.
    pub notices: Vec<Notice>,
}

/// One of the user's devices that can read their encrypted messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EnrolledDevice {
    /// Its id.
    pub id: DeviceId,
    /// When it was enrolled.
    pub enrolled: TimeMs,
    /// The session that it last had, as in `account.sessions`, or 0.
    pub session: u64,
    /// Whether it is this device.
    pub is_this: bool,
}

impl<H: Host> Keyring<H> {
    /// Returns the stored state, without a request.
    pub async fn state(&self) -> Result<State, Failure> {
        let row = self.get(rows::account()).await?;
        let status = match () {
            () if row.is_allowed.is_none() => Status::Unknown,
            () if row.is_listed && row.recovery.is_empty() => Status::Ready,
            () if row.is_listed => Status::Recovering,
            () if row.identity_since_ms == 0 => Status::NotSetUp,
            () => Status::NeedsRecoveryKey,
        };
        Ok(State { status, is_allowed: row.is_allowed == Some(true), notices: self.notices().await? })
    }

    /// Call this on each new connection. It binds the device to the session, so that a sign-out removes it, and notices a
    /// restore, which [`Keyring::maintain`] then repairs. Without a device it makes no request.
    pub async fn connected(&self, history: &[u8]) -> Result<(), Failure> {
        self.plain.lock().clear();
        let row = self.get(rows::account()).await?;
        if row.device.is_empty() && row.candidate.is_empty() {
            return Ok(());
        }
        let history = self.local_history(history).await?;
        *self.new_history.lock() = (row.history != history).then_some(history);
        self.refresh().await
    }

    /// Asks the server about the account, and updates the state.
    pub async fn refresh(&self) -> Result<(), Failure> {
        without_conflict!(self.check_account(false))
    }

    /// Enrolls this device. If the account has no identity, the key's becomes it. If it has another, this fails with
    /// `bad_credentials`, unless `replace` has the user's password, or is empty for a user without one.
    pub async fn enroll(&self, key: &RecoveryKey, replace: Option<&str>) -> Result<(), Failure> {
        for _ in 0..ATTEMPTS_MAX {
            match self.try_to_enroll(key, replace).await {
                // Another device has taken the serial.
                Err(failure) if failure == Failure::Conflict || failure.code() == Some(Code::StaleKey) => {}
                enrolled => return enrolled,
            }
        }
        Err(busy("other devices keep enrolling"))
    }

    /// Lists the user's devices, oldest first.
    pub async fn devices(&self) -> Result<Vec<EnrolledDevice>, Failure> {
        let own = Device::decode(&self.get(rows::account()).await?.device).ok().map(|device| device.id());
        let convert = |listed: proto::EnrolledDevice| {
            let id = Credential::decode(&listed.credential).ok().filter(|one| !one.is_recovery())?.id();
            Some(EnrolledDevice {
                id,
                enrolled: TimeMs(listed.enrolled_ms),
                session: listed.session,
                is_this: own == Some(id),
            })
        };
        Ok(self.account().await?.devices.into_iter().filter_map(convert).collect())
    }

    /// Removes one of the user's devices. It can read no message that is stored after this has returned.
    pub async fn remove_device(&self, id: DeviceId) -> Result<(), Failure> {
        let request = proto::RemoveEnrolledDevice { enrolled: id.0.to_vec().into() };
        self.call::<proto::KeysReply>(Operation::RemoveEnrolledDevice, &request).await?;
        self.refresh().await
    }

    /// Reads the keys of all of the user's conversations as the recovery device, and then deletes that.
    pub(super) async fn recover(&self) -> Result<(), Failure> {
        let row = self.get(rows::account()).await?;
        if row.recovery.is_empty() || !row.is_listed {
            return Ok(());
        }
        let (conversations, is_whole) = self.conversations(|row| row.encrypted_from > 0).await?;
        let mut outcome = if is_whole { Ok(()) } else { Err(busy("some conversations cannot be listed now")) };
        for conversation in conversations {
            let _turn = self.take_turn(conversation).await;
            match self.sync(conversation).await {
                Err(failure) if failure.code() == Some(Code::NoSuchConversation) => {}
                synced => outcome = outcome.and(synced),
            }
        }
        outcome?;
        without_conflict!(self.end_recovery(&row.device))
    }

    /// Returns the enrolled device.
    pub(super) async fn device(&self) -> Result<Device, Failure> {
        let row = self.get(rows::account()).await?;
        let missing =
            || refusal(Code::UnboundDevice, "this device is not set up for encryption: enter the recovery key");
        Device::decode(&row.device).ok().filter(|_| row.is_listed).ok_or_else(missing)
    }

    async fn account(&self) -> Result<proto::AccountKeys, Failure> {
        self.call(Operation::GetAccountKeys, &proto::GetAccountKeys {}).await
    }

    async fn try_to_enroll(&self, key: &RecoveryKey, replace: Option<&str>) -> Result<(), Failure> {
        let account = self.account().await?;
        let is_same = account.identity[..] == key.identity(self.user).0;
        if !is_same && !account.identity.is_empty() && replace.is_none() {
            // Another device may just have set encryption up.
            self.refresh().await?;
            return Err(refusal(Code::BadCredentials, "this is not the account's recovery key"));
        }
        let mut transaction = self.begin();
        let mut row = transaction.get(rows::account()).await?;
        if is_same && Device::decode(&row.device).is_ok_and(|device| find(&account, &device).is_some()) {
            return self.refresh().await;
        }
        let pair = [key.enroll(self.user, account.next_serial.max(1))?, key.recovery_device(self.user)];
        row.candidate = pair.iter().map(Device::encode).collect();
        transaction.put(rows::account(), &row);
        transaction.commit().await?;
        match self.send_enrolment(&pair, replace.filter(|_| !is_same)).await {
            Ok(()) => without_conflict!(self.check_account(true)),
            Err(failure) if failure.is_final() => without_conflict!(self.drop_candidate()).and(Err(failure)),
            unanswered => unanswered,
        }
    }

    async fn send_enrolment(&self, [device, recovery]: &[Device; 2], replace: Option<&str>) -> Result<(), Failure> {
        let keys = |device: &Device| {
            let credential = device.credential().encode().into();
            device.package().map(|package| Some(proto::DeviceKeys { credential, key_package: package.into() }))
        };
        let (password, replace) = (replace.unwrap_or_default().to_owned(), replace.is_some());
        let request = proto::EnrollDevice { device: keys(device)?, recovery: keys(recovery)?, replace, password };
        self.call::<proto::KeysReply>(Operation::EnrollDevice, &request).await.map(drop)
    }

    async fn drop_candidate(&self) -> Result<(), Failure> {
        let mut transaction = self.begin();
        let row = AccountRow { candidate: Vec::new(), ..transaction.get(rows::account()).await? };
        transaction.put(rows::account(), &row);
        transaction.commit().await
    }

    /// `is_answered` says that the server has just answered the candidate's enrolment.
    async fn check_account(&self, is_answered: bool) -> Result<(), Failure> {
        let mut transaction = self.begin();
        let mut row = transaction.get(rows::account()).await?;
        let account = self.account().await?;
        if let Some(pair) = candidate_of(&row).filter(|[device, _]| find(&account, device).is_some()) {
            if !is_answered {
                self.send_enrolment(&pair, None).await?;
            }
            (row.device, row.recovery, row.candidate) = (pair[0].encode(), pair[1].encode(), Vec::new());
            transaction.pin_own(pair[0].credential()).await?;
        }
        row.is_listed = match Device::decode(&row.device) {
            Ok(device) => self.bind(&account, &device).await?,
            Err(_) => false,
        };
        row.identity_since_ms = account.devices.first().map_or(0, |recovery| recovery.enrolled_ms.max(1));
        row.is_allowed = Some(account.allowed);
        transaction.put(rows::account(), &row);
        transaction.commit().await
    }

    /// Returns whether the account has the device.
    async fn bind(&self, account: &proto::AccountKeys, device: &Device) -> Result<bool, Failure> {
        match find(account, device) {
            Some(listed) if !listed.this => {
                let signature = device.sign_session(account.session).to_vec().into();
                let request = proto::BindDevice { enrolled: device.id().0.to_vec().into(), signature };
                Ok(ignore_final(self.call::<proto::KeysReply>(Operation::BindDevice, &request).await)?.is_some())
            }
            listed => Ok(listed.is_some()),
        }
    }

    /// Also returns whether every slot could be read.
    pub(super) async fn conversations(
        &self,
        is_wanted: fn(&&proto::Conversation) -> bool,
    ) -> Result<(Vec<ConversationId>, bool), Failure> {
        let (mut found, mut is_whole) = (Vec::new(), true);
        let mut request = proto::ListConversations { with_left: true, ..Default::default() };
        loop {
            let page: proto::ConversationList = self.call(Operation::ListConversations, &request).await?;
            let wanted = page.conversations.iter().filter(is_wanted);
            found.extend(wanted.map(|row| ConversationId::from_bytes(id_of(&row.conversation))));
            is_whole &= page.missing_slots.is_empty();
            request.after = page.next_after;
            if request.after.is_empty() {
                return Ok((found, is_whole));
            }
        }
    }

    async fn end_recovery(&self, device: &[u8]) -> Result<(), Failure> {
        let mut transaction = self.begin();
        let row = transaction.get(rows::account()).await?;
        if row.device == device {
            transaction.put(rows::account(), &AccountRow { recovery: Vec::new(), ..row });
        }
        transaction.commit().await
    }
}

fn find<'a>(account: &'a proto::AccountKeys, device: &Device) -> Option<&'a proto::EnrolledDevice> {
    account.devices.iter().find(|listed| DeviceId::of(&listed.credential) == device.id())
}

fn candidate_of(row: &AccountRow) -> Option<[Device; 2]> {
    let [device, recovery] = &row.candidate[..] else { return None };
    Some([Device::decode(device).ok()?, Device::decode(recovery).ok()?])
}
