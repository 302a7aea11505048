//! The row that holds an account's external id: the exact text by which an application's backend knows the user.

use skein_model::FIXED_LIMITS;

/// An account's external id, on the shard that stores the account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct ExternalIdRow {
    /// The id. Empty once the account is deleted.
    pub id: String,
}

impl ExternalIdRow {
    /// Maximum length of an external id. It is OpenID Connect's limit on a subject, and fits any email address.
    pub const BYTES_MAX: usize = FIXED_LIMITS.external_id_bytes;
    /// The start of every [`ExternalIdRow::name_key`]. No name or confusable skeleton begins with `/0/`, and the keys of
    /// token issuers' identities continue with a hexadecimal digit.
    pub const NAME_KEY_PREFIX: &str = "/0/x/";

    /// The key under which the table of names finds the account with this external id.
    pub fn name_key(id: &str) -> String {
        let hash = blake3::Hash::from(blake3::derive_key("skein external id 1", id.as_bytes()));
        format!("{}{}", ExternalIdRow::NAME_KEY_PREFIX, hash.to_hex())
    }

    /// Whether a text may be an external id. It must fit in an HTTP header, which loses spaces at its ends.
    pub fn is_valid(id: &str) -> bool {
        let is_printable = !id.bytes().any(|byte| byte.is_ascii_control());
        (1..=ExternalIdRow::BYTES_MAX).contains(&id.len()) && is_printable && id.trim_ascii() == id
    }
}
