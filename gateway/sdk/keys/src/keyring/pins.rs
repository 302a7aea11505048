//! Pins each user's identity, and keeps what the user has to be told.
//!
//! Invariants:
//!
//! - The user is told of every identity of a peer but the first, before a message is sent to it or shown from it.
//! - A verified pin changes only by the user's decision.

use skein_ids::{ConversationId, UserId};
use skein_model::Code;

use super::rows::{self, NoticeRow, PinRow, id_of};
use super::transaction::Transaction;
use super::{Failure, Host, Keyring, refusal};
use crate::{Credential, Identity, Key, Pin, Trust, safety_number};

/// Beyond this many notices, the oldest is dropped, and one about an identity only if there is no other.
const NOTICES_MAX: usize = 256;
/// An identity that was forgotten is only announced again.
const IDENTITIES_MAX: usize = 16;

/// Something that the user has to be told. It stays until it is dismissed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Notice {
    /// The event.
    pub kind: NoticeKind,
    /// The user whom it is about.
    pub user: UserId,
    /// The conversation in which it was noticed.
    pub conversation: ConversationId,
}

/// The event that a [`Notice`] reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NoticeKind {
    /// The user has a new identity, and so a new safety number.
    IdentityChanged = 1,
    /// A device that the user had signed out is back. The server was restored, or is dishonest.
    DeviceReturned = 2,
    /// One of those two has happened to a verified user. Nothing is sent to them until [`Keyring::set_verified`].
    NeedsConsent = 3,
    /// The user can read new messages, although no record has said that they are a member.
    UnannouncedReader = 4,
    /// The server lists a device of the user that is not valid. It gets no key.
    InvalidDevice = 5,
}

/// The number that two users compare, in person or on another channel, to know that nobody is between them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SafetyNumber {
    /// 60 digits, in groups of five.
    pub digits: String,
    /// Whether the user has marked these digits as compared.
    pub is_verified: bool,
}

impl Notice {
    /// Names a notice, to dismiss it.
    pub fn new(kind: NoticeKind, user: UserId, conversation: ConversationId) -> Notice {
        Notice { kind, user, conversation }
    }

    fn to_row(self) -> NoticeRow {
        NoticeRow { kind: self.kind as u32, user: self.user.0, conversation: self.conversation.to_bytes().into() }
    }
}

impl NoticeKind {
    /// The kind that has this number.
    pub fn from_number(number: u32) -> Option<NoticeKind> {
        use NoticeKind::*;
        [IdentityChanged, DeviceReturned, NeedsConsent, UnannouncedReader, InvalidDevice]
            .into_iter()
            .find(|kind| *kind as u32 == number)
    }
}

impl<H: Host> Keyring<H> {
    /// Returns the safety number for the identity that a user has now.
    pub async fn safety_number(&self, user: UserId) -> Result<SafetyNumber, Failure> {
        let (digits, present) = self.present_pin(user).await?;
        let pin = self.get(rows::pin(user)).await?.pin();
        Ok(SafetyNumber {
            digits,
            is_verified: pin.is_some_and(|pin| pin.is_verified && pin.identity == present.identity),
        })
    }

    /// Pins the identity whose safety number has these `digits`, as verified or not. Either way the user consents to it, and
    /// to its present devices.
    pub async fn set_verified(&self, user: UserId, digits: &str, is_verified: bool) -> Result<(), Failure> {
        let (present_digits, present) = self.present_pin(user).await?;
        if !digits.chars().filter(|one| !one.is_whitespace()).eq(present_digits.chars().filter(|one| *one != ' ')) {
            return Err(refusal(Code::StaleKey, "this is not the user's present safety number"));
        }
        let pin = Pin { is_verified, ..present };
        without_conflict!(self.store_decision(user, &pin))
    }

    /// Removes a notice that the user has seen.
    pub async fn dismiss(&self, notice: Notice) -> Result<(), Failure> {
        without_conflict!(self.try_to_dismiss(notice))
    }

    pub(super) async fn notices(&self) -> Result<Vec<Notice>, Failure> {
        let convert = |row: &NoticeRow| {
            let conversation = ConversationId::from_bytes(id_of(&row.conversation));
            Some(Notice::new(NoticeKind::from_number(row.kind)?, UserId(row.user), conversation))
        };
        Ok(self.get(rows::notices()).await?.notices.iter().filter_map(convert).collect())
    }

    async fn present_pin(&self, user: UserId) -> Result<(String, Pin), Failure> {
        let (own, published) = (self.device().await?.credential().identity, self.published(&[user]).await?);
        let devices = published.iter().filter_map(|device| Credential::decode(&device.credential).ok());
        let devices = Vec::from_iter(devices.filter(|device| device.user == user));
        let missing = || refusal(Code::NotAllowed, format!("user {user} has not set up encryption"));
        let identity = devices.first().ok_or_else(missing)?.identity;
        let serials = devices.iter().filter(|device| device.identity == identity).map(|device| device.serial).collect();
        Ok((safety_number((self.user, own), (user, identity)), Pin::new(identity, serials)))
    }

    async fn store_decision(&self, user: UserId, pin: &Pin) -> Result<(), Failure> {
        let mut transaction = self.begin();
        let mut row = transaction.get(rows::pin(user)).await?;
        row.set(pin);
        transaction.put(rows::pin(user), &row);
        transaction.drop_notices(|notice| notice.user == user.0 && is_about_identity(notice)).await?;
        transaction.commit().await
    }

    async fn try_to_dismiss(&self, notice: Notice) -> Result<(), Failure> {
        let mut transaction = self.begin();
        transaction.drop_notices(|other| *other == notice.to_row()).await?;
        transaction.commit().await
    }
}

impl<H: Host> Transaction<'_, H> {
    pub(super) async fn notify(&mut self, notice: Notice) -> Result<(), Failure> {
        let (mut row, notice) = (self.get(rows::notices()).await?, notice.to_row());
        if row.notices.contains(&notice) {
            return Ok(());
        }
        if row.notices.len() >= NOTICES_MAX {
            row.notices.remove(row.notices.iter().position(|old| !is_about_identity(old)).unwrap_or(0));
        }
        row.notices.push(notice);
        self.put(rows::notices(), &row);
        Ok(())
    }

    pub(super) async fn drop_notices(&mut self, goes: impl Fn(&NoticeRow) -> bool) -> Result<(), Failure> {
        let mut row = self.get(rows::notices()).await?;
        row.notices.retain(|notice| !goes(notice));
        self.put(rows::notices(), &row);
        Ok(())
    }

    /// Pins the identity with which the user has just enrolled this device.
    pub(super) async fn pin_own(&mut self, device: &Credential) -> Result<(), Failure> {
        let mut row = self.get(rows::pin(device.user)).await?;
        if row.pin().is_none_or(|pin| pin.identity != device.identity) {
            row.set(&Pin::new(device.identity, Vec::new()));
            row.serials = vec![Credential::RECOVERY_SERIAL];
        }
        self.put(rows::pin(device.user), &row);
        Ok(())
    }

    /// Pins the users of a key whom the device sees for the first time, so that it notices a change even of one who never writes.
    pub(super) async fn pin_strangers(&mut self, key: &Key) -> Result<(), Failure> {
        let seen = key.pins();
        self.load(seen.keys().map(|user| rows::pin(*user).0).collect()).await?;
        for (user, seen) in seen {
            let mut row = self.get(rows::pin(user)).await?;
            if row.pin().is_none() {
                row.set(&seen);
                self.put(rows::pin(user), &row);
            }
        }
        Ok(())
    }

    /// Compares a key under which the device is about to send with its pins. Returns a user whose change needs consent.
    pub(super) async fn check_recipients(&mut self, key: &Key) -> Result<Option<UserId>, Failure> {
        let (seen, mut blocking) = (key.pins(), None);
        self.load(seen.keys().map(|user| rows::pin(*user).0).collect()).await?;
        for (user, seen) in seen {
            let mut row = self.get(rows::pin(user)).await?;
            let mut pin = row.pin().unwrap_or_else(|| seen.clone());
            let kind = match pin.compare(&seen) {
                Trust::Same => None,
                Trust::IdentityChanged => Some(NoticeKind::IdentityChanged),
                Trust::DeviceReturned => Some(NoticeKind::DeviceReturned),
                Trust::NeedsConsent => Some(NoticeKind::NeedsConsent),
            };
            if let Some(kind) = kind {
                self.notify(Notice::new(kind, user, key.header.conversation)).await?;
            }
            if kind == Some(NoticeKind::NeedsConsent) {
                blocking = Some(user);
            } else {
                pin.accept(seen);
                row.set(&pin);
                self.put(rows::pin(user), &row);
            }
        }
        Ok(blocking)
    }

    /// Takes note of the identity that has signed a message. History arrives in any order, so the pin moves only to an
    /// identity with later devices.
    pub(super) async fn check_author(&mut self, key: &Key, author: &Credential) -> Result<(), Failure> {
        let (user, identity) = (author.user, author.identity);
        let mut row = self.get(rows::pin(user)).await?;
        if row.identities.iter().any(|known| *known == identity.0) {
            return Ok(());
        }
        let Some(seen) = key.pins().remove(&user) else { return Ok(()) };
        if let Some(pin) = row.pin() {
            self.notify(Notice::new(NoticeKind::IdentityChanged, user, key.header.conversation)).await?;
            let moves = !pin.is_verified && seen.serial_max > pin.serial_max;
            row.set(&seen);
            row.set(if moves { &seen } else { &pin });
        } else {
            row.set(&seen);
        }
        self.put(rows::pin(user), &row);
        Ok(())
    }
}

impl PinRow {
    pub(super) fn pin(&self) -> Option<Pin> {
        let identity = Identity(self.identities.last()?[..].try_into().ok()?);
        Some(Pin {
            identity,
            is_verified: self.is_verified,
            serials: self.serials.clone(),
            serial_max: self.serial_max,
        })
    }

    fn set(&mut self, pin: &Pin) {
        self.identities.retain(|known| *known != pin.identity.0);
        self.identities.drain(..(self.identities.len() + 1).saturating_sub(IDENTITIES_MAX));
        self.identities.push(pin.identity.0.into());
        (self.is_verified, self.serials, self.serial_max) = (pin.is_verified, pin.serials.clone(), pin.serial_max);
    }
}

fn is_about_identity(notice: &NoticeRow) -> bool {
    notice.kind <= NoticeKind::NeedsConsent as u32
}
