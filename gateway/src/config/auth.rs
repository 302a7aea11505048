//! The `[auth]` section: keys, token lifetimes, registration and external issuers.

use std::collections::BTreeMap;
use std::path::PathBuf;

use fanout::issuers::IssuerOptions;
use serde::{Deserialize, Serialize};

use super::Span;

/// The `[auth]` configuration section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuthConfig {
    /// PEM file with the Ed25519 key that signs tokens. If empty, `keys/token.pem` in the data directory.
    pub token_key_file: PathBuf,
    /// A previous token key whose tokens are still accepted. Empty for none.
    pub retired_token_key_file: PathBuf,
    /// PEM file with the Ed25519 admin key. If empty, `keys/admin.pem` in the data directory.
    pub admin_key_file: PathBuf,
    /// Lifetime of an access token.
    pub access_token_lifetime: Span,
    /// How long a session lasts unless it is refreshed.
    pub refresh_token_lifetime: Span,
    /// Who may register an account.
    pub registration: Registration,
    /// The invite codes accepted when `registration` is "invite".
    pub invite_codes: Vec<String>,
    /// Policy for the messages of a deleted account.
    pub deletion: Deletion,
    /// `[auth.issuers.NAME]`: external issuers whose tokens can be used to sign in, by name.
    pub issuers: BTreeMap<String, IssuerOptions>,
}

/// Policy for the messages of a deleted account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Deletion {
    /// Each request to delete an account chooses whether the account's messages are kept or erased.
    Asked,
    /// The deleted account's messages are kept, without the sender's name.
    Keep,
    /// The deleted account's messages are erased.
    Erase,
}

impl Deletion {
    /// Whether a deleted account's messages are erased. `asked` is whether the deletion request asked for erasure.
    pub(crate) fn erases_messages(self, asked: bool) -> bool {
        self == Deletion::Erase || (asked && self == Deletion::Asked)
    }
}

/// The registration mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Registration {
    /// Anybody who can reach the client port may register.
    Open,
    /// Anybody with an invite code may register.
    Invite,
    /// Only administrators create accounts.
    Closed,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deletion_policy_or_the_request_decides_whether_messages_are_erased() {
        let cases = [(Deletion::Asked, [false, true]), (Deletion::Keep, [false; 2]), (Deletion::Erase, [true; 2])];
        for (deletion, erases) in cases {
            assert_eq!([false, true].map(|asked| deletion.erases_messages(asked)), erases, "{deletion:?}");
        }
    }
}
