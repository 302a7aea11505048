//! Encrypted messages that cannot be shown.

use skein_ids::RecordKind;

use crate::{MessageChange, Record};

/// The reason why an encrypted message cannot be shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unreadable {
    /// Its key has not arrived, or the device needs the recovery key. It opens by itself afterwards.
    Waiting,
    /// It was sent to an identity that the user has replaced since.
    EarlierIdentity,
    /// It was altered, forged or repeated, or is plaintext. The server or its sender is dishonest.
    Rejected,
}

impl Record {
    /// Returns why this message or edit cannot be shown, if it is encrypted and has not opened. A message that has opened has
    /// its real kind. Only a `store::Client` with the feature `encryption` opens messages.
    pub fn unreadable(&self) -> Option<Unreadable> {
        if self.content_kind() != RecordKind::ENCRYPTED || self.removed {
            return None;
        }
        Some(match self.extras.extra.as_str() {
            "earlier_identity" => Unreadable::EarlierIdentity,
            "rejected" => Unreadable::Rejected,
            _ => Unreadable::Waiting,
        })
    }

    /// Whether this is the record with which its sender turned encryption on.
    pub fn begins_encryption(&self) -> bool {
        self.kind == RecordKind::KEYS && self.content.first() == Some(&1)
    }

    /// The record's kind, or for an edit that of its message.
    pub(crate) fn content_kind(&self) -> RecordKind {
        if let Some(MessageChange::Edited { kind, .. }) = self.change { kind } else { self.kind }
    }
}
