//! Commands of end-to-end encryption.
//!
//! ```text
//!  a member's home                                 the conversation's shard
//!  Watch: lists the conversation                   Commit: makes a key valid
//!  Enroll, Remove, a sign-out ──DevicesChanged──▶  no key is valid
//! ```
//!
//! Invariant: a command that is applied twice changes nothing the second time.

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{BodyHash, ClientMsgId, ConversationId, UserId};
use skein_key_formats::{Authorization, DeviceId, Header, KeyId};

use crate::Send;
use crate::codec::{AlwaysSome, ImpliedValue, SizedBytes, layout, layouts};
use crate::row::{Credential, DeviceKeys};

/// A command about an account's devices, applied on the shard that stores the account.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
#[expect(clippy::large_enum_variant, reason = "a command holds it in a box")]
pub enum DeviceStep {
    /// Adds a device, and binds it to the session. A new identity needs its `recovery` device, and if the account has
    /// another one, `replaces`.
    Enroll { user: UserId, session: Credential, device: DeviceKeys, recovery: Option<DeviceKeys>, replaces: bool },
    /// Binds a device to the session. The proposer has verified the device's signature.
    Bind { user: UserId, session: Credential, device: DeviceId },
    /// Removes a device other than the recovery device.
    Remove { user: UserId, device: DeviceId },
    /// Makes each account notify a conversation of the next change of its devices.
    Watch { conversation: ConversationId, users: Vec<UserId> },
}

layouts! {
    DeviceStep;
    since ELEVENTH {
        100 => DeviceStep::Enroll { user, session, device, recovery, replaces };
        101 => DeviceStep::Bind { user, session, device };
        102 => DeviceStep::Remove { user, device };
        103 => DeviceStep::Watch { conversation, users };
    }
}

/// A user's command about a conversation's keys, applied on its shard.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct ChangeKeys {
    pub conversation: ConversationId,
    pub author: UserId,
    /// The id of the record that the change appends, if it appends one. The server generates it.
    pub request: ClientMsgId,
    pub change: KeysChange,
}

layout!(ChangeKeys { conversation, author, request, change });

/// The change that a [`ChangeKeys`] makes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum KeysChange {
    /// Turns encryption on, and appends a record. The proposer has verified that the authorization is the author's.
    Encrypt { authorization: Option<Authorization> },
    /// Keeps a full piece for the author's next item. Pieces are numbered from 1.
    Upload { upload: u64, piece: u8, bytes: Bytes },
    /// Adds an entry. The proposer has verified its roster, after reading the count of `changes`.
    Commit { header: Header, changes: u64, commit_bytes: u32, data: ItemData },
    /// Adds an ask, and appends a record.
    Ask { device: DeviceId, key: KeyId, excluded: Vec<UserId> },
    /// Answers the item `ask` unless it has an answer, and appends a record.
    Share { ask: u64, data: ItemData },
    /// Empties the items that follow the item `after`. `pieces` has the number of each one's pieces.
    Trim { after: u64, pieces: Vec<u8> },
}

layouts! {
    KeysChange, unknown "a known change of a conversation's keys";
    since ELEVENTH {
        1 => KeysChange::Encrypt { authorization: ImpliedValue(None) } if authorization.is_none();
        7 => KeysChange::Encrypt { authorization: AlwaysSome };
        2 => KeysChange::Upload { upload, piece, bytes: SizedBytes };
        3 => KeysChange::Commit { header, changes, commit_bytes, data };
        4 => KeysChange::Ask { device, key, excluded };
        5 => KeysChange::Share { ask, data };
        6 => KeysChange::Trim { after, pieces };
    }
}

/// The data of an item: the first `uploaded` pieces of an upload, and then `last`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct ItemData {
    pub upload: u64,
    pub uploaded: u8,
    pub last: Bytes,
}

layout!(ItemData { upload, uploaded, last: SizedBytes });

impl ChangeKeys {
    /// The first byte of the record that turns encryption on. The authorization follows, if there is one.
    pub const ENCRYPTED: u8 = 1;
    /// The only byte of a record that tells devices to read the key log.
    pub const READ_KEY_LOG: u8 = 2;

    /// The body of the record that the change appends.
    pub fn body(&self) -> Option<Vec<u8>> {
        match &self.change {
            KeysChange::Encrypt { authorization } => {
                Some([vec![ChangeKeys::ENCRYPTED], authorization.map(|one| one.encode()).unwrap_or_default()].concat())
            }
            KeysChange::Ask { .. } | KeysChange::Share { .. } => Some(vec![ChangeKeys::READ_KEY_LOG]),
            KeysChange::Upload { .. } | KeysChange::Commit { .. } | KeysChange::Trim { .. } => None,
        }
    }

    /// The hash of that record.
    pub fn hash(&self) -> Option<BodyHash> {
        self.body().map(|body| Send::hash_of(RecordKind::KEYS, &body))
    }
}
