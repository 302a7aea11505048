//! End-to-end encryption for Skein's clients: the formats and a device's rules of `docs/protocol/encryption.md`.
//!
//! The crate uses no file, network or clock. An SDK gives its [`keyring`] a connection and a store, and the keyring does the
//! rest with the other types.
//!
//! A [`RecoveryKey`] enrolls a [`Device`]. The device follows each conversation's [`KeyLog`], whose entries yield the
//! [`Key`]s that seal and open messages.
//!
//! ```
//! use skein_ids::{ClientMsgId, ConversationId, UserId};
//! use skein_keys::{KeyLog, Origin, RecoveryKey, Roster};
//!
//! let (ann, ben) = (RecoveryKey::generate().enroll(UserId(1), 1)?, RecoveryKey::generate().enroll(UserId(2), 1)?);
//! let conversation = ConversationId::direct(UserId(1), UserId(2));
//!
//! // The server lists the devices and their packages, and stores the entry.
//! let mut roster = Roster::new(vec![ann.id(), ben.id()], None, false);
//! roster.add_package(ben.id(), &ben.package()?);
//! roster.add_package(ann.id(), &ann.package()?);
//! let mut anns_log = KeyLog::new(conversation);
//! let entry = anns_log.propose(&ann, &roster)?;
//!
//! let origin = Origin::new(conversation, UserId(1), ClientMsgId(7));
//! let envelope = anns_log.apply(&ann, &entry)?.seal(&ann, origin, 0, b"hello")?;
//! assert_eq!(KeyLog::new(conversation).apply(&ben, &entry)?.open(origin, &envelope)?.payload, b"hello");
//! # Ok::<(), skein_keys::Error>(())
//! ```

mod device;
mod entry;
mod envelope;
mod file;
#[doc(hidden)]
pub mod forge;
mod group;
mod key;
mod key_log;
pub mod keyring;
mod package;
mod recovery_key;
mod roster;
mod secret;
mod share;
mod trust;

pub use device::Device;
pub use entry::Entry;
pub use file::FileKey;
pub use key::Key;
pub use key_log::KeyLog;
pub use recovery_key::RecoveryKey;
pub use roster::Roster;
pub use skein_key_formats::{
    Authorization, Credential, DeviceId, Error, Header, Identity, KeyId, Origin, SignedMessage,
};
pub use trust::{Pin, Trust, safety_number};
