//! `[auth.issuers.NAME]`: the configuration of an external token issuer.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The rules for accepting an issuer's tokens and mapping them to users.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct IssuerOptions {
    /// The `iss` claim of this issuer's tokens. Accounts are bound to this value, so changing it locks users out of
    /// their accounts.
    pub issuer: String,
    /// The accepted `aud` values. A token must have one of them. If the list is empty, a token must have no `aud`, and an
    /// `azp` from `authorized_parties`.
    pub audience: Vec<String>,
    /// Additional client ids that a token's `azp` (authorized party) claim may name. The ids in `audience` are always
    /// allowed. If this list is empty, any other `azp` is allowed too, unless it also appears in the token's `aud`
    /// claim.
    pub authorized_parties: Vec<String>,
    /// The URL of the issuer's key set (JWKS). If empty, `jwks_file` is used.
    pub jwks_url: String,
    /// A file that contains the issuer's key set (JWKS).
    pub jwks_file: PathBuf,
    /// PEM file with the trusted CA certificates. If the path is empty, the system's root certificates are used.
    pub ca_file: PathBuf,
    /// The claim that holds the user's name. Dots lead into nested objects.
    pub name_claim: String,
    /// Whether to create an account when a user first signs in.
    pub create_users: bool,
    /// Whether to accept the issuer's anonymous users, who have proved nothing.
    pub allow_anonymous: bool,
}

impl Default for IssuerOptions {
    fn default() -> IssuerOptions {
        IssuerOptions {
            issuer: String::new(),
            audience: Vec::new(),
            authorized_parties: Vec::new(),
            jwks_url: String::new(),
            jwks_file: PathBuf::new(),
            ca_file: PathBuf::new(),
            name_claim: "preferred_username".into(),
            create_users: false,
            allow_anonymous: false,
        }
    }
}
