//! Converts identities and key logs between JSON lines and state rows.
//!
//! Invariant: no key is valid after an import, and no device is bound to a session. Devices bind again, and the next sender
//! makes a restart.

use logstore::id::{SeqId, TimeMs, UserId};
use sequencer::state::{DeviceKeys, Encryption, EnrolledDevice, IdentityRow, KeyLogItem, KeyLogItemKind, KeyLogRow};
use serde::{Deserialize, Serialize};
use skein_key_formats::{Credential, DeviceId, Header, Identity, KeyId};

use super::value::{Base64, HexId, Number};

/// An account's identity and devices.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccountKeys {
    /// The public keys of the account's identities, the present one last.
    pub identities: Vec<Base64>,
    /// The highest serial that a device has had.
    pub last_serial: u32,
    /// Each device's credential, key package and time of enrolment, the recovery device first.
    pub devices: Vec<(Base64, Base64, u64)>,
}

/// The state of the key log in an encrypted conversation's line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConversationKeys {
    /// The record that turned encryption on.
    pub from: u64,
    /// The items up to this number have been trimmed.
    pub trimmed: u64,
    /// The number of the newest item, or 0.
    pub last_item: u64,
    /// The id of the newest entry.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub newest: Option<HexId>,
}

/// An item of the preceding conversation's key log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyItemLine {
    /// Its number in the key log.
    pub number: u64,
    /// The user who stored it.
    pub author: Number,
    /// The conversation's newest record at that time.
    pub seq: u64,
    /// Its kind.
    pub item: KeyItem,
    /// Its data.
    pub data: Base64,
}

/// See [`KeyLogItemKind`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
pub enum KeyItem {
    Entry { header: Base64, commit_bytes: u32, follows_change: bool },
    Ask { device: HexId, key: HexId, excluded: Vec<Number>, answered: bool },
    Share { user: Number, device: HexId, key: HexId },
}

impl AccountKeys {
    /// Returns `None` if the account has never had a device.
    pub fn of(row: &IdentityRow) -> Option<AccountKeys> {
        let IdentityRow { identities, last_serial, devices, watchers: _ } = row;
        let device = |EnrolledDevice { keys, enrolled, session: _, bound: _ }: &EnrolledDevice| {
            (Base64(keys.credential.encode().into()), Base64(keys.package.clone()), enrolled.0)
        };
        (*last_serial > 0).then(|| AccountKeys {
            identities: identities.iter().map(|identity| Base64(identity.0.to_vec().into())).collect(),
            last_serial: *last_serial,
            devices: devices.iter().map(device).collect(),
        })
    }

    /// Verifies the credentials. Returns `None` unless they make a valid row of this user.
    pub fn row(&self, user: UserId) -> Option<IdentityRow> {
        let identities = self.identities.iter().map(|key| key.0[..].try_into().ok().map(Identity));
        let devices = self.devices.iter().map(|(credential, package, enrolled)| {
            let keys = DeviceKeys { credential: Credential::decode(&credential.0).ok()?, package: package.0.clone() };
            Some(EnrolledDevice { keys, enrolled: TimeMs(*enrolled), session: 0, bound: TimeMs(*enrolled) })
        });
        let (identities, devices) = (identities.collect::<Option<_>>()?, devices.collect::<Option<_>>()?);
        Some(IdentityRow { identities, last_serial: self.last_serial, devices, watchers: Vec::new() })
            .filter(|row| row.is_sound(user))
    }
}

impl ConversationKeys {
    pub fn of(keys: &Encryption) -> ConversationKeys {
        let Encryption { from, trimmed, last_item, newest, changes: _, history: _, valid: _, authors: _ } = keys;
        ConversationKeys {
            from: from.0,
            trimmed: *trimmed,
            last_item: *last_item,
            newest: newest.map(|key| hex(key.0)),
        }
    }

    pub fn row(&self) -> Encryption {
        let (from, newest) = (SeqId(self.from), self.newest.map(|id| KeyId(id.0.to_be_bytes())));
        Encryption { from, trimmed: self.trimmed, last_item: self.last_item, newest, ..Encryption::default() }
    }
}

impl KeyItemLine {
    pub fn of(number: u64, item: KeyLogItem, data: Vec<u8>) -> KeyItemLine {
        let KeyLogItem { author, seq, bytes: _, kind } = item;
        let item = match kind {
            KeyLogItemKind::Entry { header, commit_bytes, follows_change } => {
                KeyItem::Entry { header: Base64(header.encode().into()), commit_bytes, follows_change }
            }
            KeyLogItemKind::Ask { device, key, excluded, is_answered: answered } => {
                let excluded = excluded.iter().map(|user| Number(user.0)).collect();
                KeyItem::Ask { device: hex(device.0), key: hex(key.0), excluded, answered }
            }
            KeyLogItemKind::Share { user, device, key } => {
                KeyItem::Share { user: Number(user.0), device: hex(device.0), key: hex(key.0) }
            }
        };
        KeyItemLine { number, author: Number(author.0), seq: seq.0, item, data: Base64(data.into()) }
    }

    /// The item's row, and then those of its pieces. Returns `None` if the line is not valid.
    pub fn rows(&self) -> Option<Vec<KeyLogRow>> {
        let (data, length) = (&self.data.0, KeyLogRow::PIECE_BYTES);
        let bytes = u32::try_from(data.len()).ok().filter(|_| data.len() <= length * KeyLogRow::PIECES_MAX)?;
        let item = KeyLogItem { author: UserId(self.author.0), seq: SeqId(self.seq), bytes, kind: self.kind(bytes)? };
        let pieces = data.chunks(length).map(|piece| KeyLogRow::Piece { upload: 0, bytes: data.slice_ref(piece) });
        Some(std::iter::once(KeyLogRow::Item(Box::new(item))).chain(pieces).collect())
    }

    fn kind(&self, bytes: u32) -> Option<KeyLogItemKind> {
        let ids = |device: HexId, key: HexId| (DeviceId(device.0.to_be_bytes()), KeyId(key.0.to_be_bytes()));
        match self.item {
            KeyItem::Entry { ref header, commit_bytes, follows_change } => {
                let header = Header::decode(&header.0).ok().filter(|_| commit_bytes <= bytes)?;
                Some(KeyLogItemKind::Entry { header, commit_bytes, follows_change })
            }
            KeyItem::Ask { device, key, ref excluded, answered } => {
                let ((device, key), users) = (ids(device, key), excluded.iter().map(|user| UserId(user.0)));
                let ask = KeyLogItemKind::Ask { device, key, excluded: users.collect(), is_answered: answered };
                (excluded.len() <= Encryption::MEMBERS_MAX).then_some(ask)
            }
            KeyItem::Share { user, device, key } => {
                let (device, key) = ids(device, key);
                Some(KeyLogItemKind::Share { user: UserId(user.0), device, key })
            }
        }
    }
}

fn hex(id: [u8; 16]) -> HexId {
    HexId(u128::from_be_bytes(id))
}
