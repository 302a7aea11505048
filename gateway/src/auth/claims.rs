//! JWT claims and token types.

use serde::{Deserialize, Serialize};

/// The `iss` claim of every token.
pub const ISSUER: &str = "skein";
/// The `aud` claim of every token.
pub const AUDIENCE: &str = "skein-client";
/// The `sub` claim of a token that was issued for a service key.
pub const SERVICE_SUBJECT: &str = "service";

/// A token's type. It is stated in the `typ` header, so that one type can never be used as another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Authenticates a user.
    Access,
    /// A refresh token, which can be exchanged for a new access token and a new refresh token.
    Refresh,
    /// Authenticates an administrator. Signed with the admin key.
    Admin,
}

impl Purpose {
    /// The `typ` header.
    pub fn typ(self) -> &'static str {
        match self {
            Purpose::Access => "skein-access+jwt",
            Purpose::Refresh => "skein-refresh+jwt",
            Purpose::Admin => "skein-admin+jwt",
        }
    }
}

/// A token's claims. All are required except `nbf` and those specific to one type of token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenClaims {
    /// The issuer. Always [`ISSUER`].
    pub iss: String,
    /// The audience. Always [`AUDIENCE`].
    pub aud: String,
    /// The user's id in decimal; "admin" for administrators.
    pub sub: String,
    /// Expiry time, in Unix seconds.
    pub exp: u64,
    /// Issue time, in Unix seconds.
    pub iat: u64,
    /// Start of validity, in Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nbf: Option<u64>,
    /// Unique token id.
    pub jti: String,
    /// The account's name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The session id, or the number of the bot's API key, in decimal. Absent from tokens minted by an administrator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// How many times the account had been signed out of all devices when this token was issued. Absent means 0. Set
    /// only in tokens minted by an administrator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sign_outs: Option<u64>,
    /// Bot tokens only: the key's scopes, separated by spaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
    /// The number of the service key that acts as the user, in decimal. Absent from the user's own tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acting_key: Option<String>,
    /// Minted tokens only: a number that identifies the administrator or the service key that minted the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub minter: Option<u32>,
    /// The cluster's [token epoch](sequencer::restore::access). Absent if no restore has ever ended its tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u32>,
    /// Refresh tokens only: the secret, in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// Only in a refresh token that answered a late retry: a random number, on which the next secret depends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub branch: Option<u64>,
    /// Tokens of a sign-in session only: when it began, in Unix seconds. Each refresh passes it on.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth_time: Option<u64>,
}
