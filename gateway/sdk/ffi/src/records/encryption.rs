//! The state of end-to-end encryption.

use skein_client::Unreadable;
use skein_client::store::{EnrolledDevice, KeysState, KeysStatus, Notice, NoticeKind, Provenance, SafetyNumber};

use super::signed;

/// The state of encryption that an app shows.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct EncryptionState {
    pub status: EncryptionStatus,
    /// Whether the operator lets users turn encryption on.
    pub is_allowed: bool,
    /// The notices for the user, oldest first. Each stays until it is dismissed.
    pub notices: Vec<EncryptionNotice>,
}

/// A device's progress towards reading and writing encrypted messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, uniffi::Enum)]
pub enum EncryptionStatus {
    /// The server has not been asked yet. `refreshEncryption` asks it.
    Unknown,
    /// The account has no identity. Create a recovery key, have the user save it, and enroll with it.
    NotSetUp,
    /// The account has an identity, but not this device. Ask the user for their recovery key, and enroll with it.
    NeedsRecoveryKey,
    /// The device works, and is still reading the keys of the user's earlier messages.
    Recovering,
    Ready,
}

/// Something that the user has to be told about another user.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct EncryptionNotice {
    pub kind: EncryptionNoticeKind,
    pub user: String,
    /// The conversation in which it was noticed.
    pub conversation: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, uniffi::Enum)]
pub enum EncryptionNoticeKind {
    /// The user has a new identity, and so a new safety number.
    IdentityChanged,
    /// A device that the user had signed out is back. The server was restored, or is dishonest.
    DeviceReturned,
    /// One of those two has happened to a verified user. Nothing is sent to them until `setVerified`.
    NeedsConsent,
    /// The user can read new messages, although no record has said that they are a member.
    UnannouncedReader,
    /// The server lists a device of the user that is not valid. It gets no key.
    InvalidDevice,
}

/// The reason why an encrypted message cannot be shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, uniffi::Enum)]
pub enum UnreadableReason {
    /// Its key has not arrived, or the device needs the recovery key. It opens by itself afterwards, like an edit.
    Waiting,
    /// It was sent to an identity that the user has replaced since.
    EarlierIdentity,
    /// It was altered, forged or repeated, or is plaintext. The server or its sender is dishonest.
    Rejected,
}

/// The evidence for a message's author.
#[derive(Clone, Copy, Debug, PartialEq, Eq, uniffi::Enum)]
pub enum MessageProvenance {
    /// It was not encrypted, or has not opened. Only the server vouches for it.
    Unsigned,
    /// It is from the identity that this device knows for the sender.
    Pinned,
    /// It is from an identity whose safety number the user has compared.
    Verified,
    /// It is from an earlier identity of the sender, or from an impostor.
    OtherIdentity,
}

/// The number that two users compare, in person or on another channel, to know that nobody is between them.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct PeerSafetyNumber {
    /// 60 digits, in groups of five.
    pub digits: String,
    /// Whether the user has marked these digits as compared.
    pub is_verified: bool,
}

/// One of the user's devices that can read their encrypted messages.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct EncryptionDevice {
    pub id: String,
    pub enrolled_at_ms: i64,
    /// The id of its `SignedInDevice`, if it has had a session.
    pub session: Option<String>,
    pub is_this: bool,
}

const NOTICE_KINDS: [(EncryptionNoticeKind, NoticeKind); 5] = [
    (EncryptionNoticeKind::IdentityChanged, NoticeKind::IdentityChanged),
    (EncryptionNoticeKind::DeviceReturned, NoticeKind::DeviceReturned),
    (EncryptionNoticeKind::NeedsConsent, NoticeKind::NeedsConsent),
    (EncryptionNoticeKind::UnannouncedReader, NoticeKind::UnannouncedReader),
    (EncryptionNoticeKind::InvalidDevice, NoticeKind::InvalidDevice),
];

impl EncryptionNotice {
    fn new(Notice { kind, user, conversation, .. }: Notice) -> Option<EncryptionNotice> {
        let (kind, _) = NOTICE_KINDS.into_iter().find(|(_, theirs)| *theirs == kind)?;
        Some(EncryptionNotice { kind, user: user.to_string(), conversation: conversation.to_string() })
    }

    pub(crate) fn notice_kind(&self) -> NoticeKind {
        NOTICE_KINDS[self.kind as usize].1
    }
}

impl From<KeysState> for EncryptionState {
    fn from(state: KeysState) -> EncryptionState {
        let status = match state.status {
            KeysStatus::NotSetUp => EncryptionStatus::NotSetUp,
            KeysStatus::NeedsRecoveryKey => EncryptionStatus::NeedsRecoveryKey,
            KeysStatus::Recovering => EncryptionStatus::Recovering,
            KeysStatus::Ready => EncryptionStatus::Ready,
            _ => EncryptionStatus::Unknown,
        };
        let notices = state.notices.into_iter().filter_map(EncryptionNotice::new).collect();
        EncryptionState { status, is_allowed: state.is_allowed, notices }
    }
}

impl From<Unreadable> for UnreadableReason {
    fn from(reason: Unreadable) -> UnreadableReason {
        match reason {
            Unreadable::Waiting => UnreadableReason::Waiting,
            Unreadable::EarlierIdentity => UnreadableReason::EarlierIdentity,
            _ => UnreadableReason::Rejected,
        }
    }
}

impl From<Provenance> for MessageProvenance {
    fn from(provenance: Provenance) -> MessageProvenance {
        match provenance {
            Provenance::Pinned => MessageProvenance::Pinned,
            Provenance::Verified => MessageProvenance::Verified,
            Provenance::OtherIdentity => MessageProvenance::OtherIdentity,
            _ => MessageProvenance::Unsigned,
        }
    }
}

impl From<SafetyNumber> for PeerSafetyNumber {
    fn from(SafetyNumber { digits, is_verified, .. }: SafetyNumber) -> PeerSafetyNumber {
        PeerSafetyNumber { digits, is_verified }
    }
}

impl From<EnrolledDevice> for EncryptionDevice {
    fn from(device: EnrolledDevice) -> EncryptionDevice {
        EncryptionDevice {
            id: format!("{:032x}", u128::from_be_bytes(device.id.0)),
            enrolled_at_ms: signed(device.enrolled.0),
            session: (device.session != 0).then(|| device.session.to_string()),
            is_this: device.is_this,
        }
    }
}
