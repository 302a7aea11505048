//! Authentication: signing keys and tokens.
//!
//! Tokens are JWTs with one pinned algorithm (EdDSA). There are two signing keys. The node's token key signs user
//! tokens. The holder of the admin key signs admin tokens locally, so administration needs no password and no
//! server-side secret. A gateway sends a token to a core node once, and from then on sends a short proof that the token
//! was verified.
//!
//! Invariants:
//!
//! - A token's header never selects the algorithm or the source of the key.
//! - A token's key id (`kid`) is looked up only among this node's keys for that type of token.
//! - Every rejection looks the same to the client.

mod access;
mod admin;
mod claims;
mod cluster_keys;
mod key;
mod registration;
mod ring;
mod throttle;
mod token_proof;
mod tokens;
mod verifying;

pub use access::{Claims, Issued, Role, Tokens, Verifier};
pub use admin::AdminKey;
pub use claims::Purpose;
pub use cluster_keys::ClusterKeys;
/// The former name of [`ClusterKeys`].
#[doc(hidden)]
pub use cluster_keys::ClusterKeys as ToldKeys;
pub use key::{KeyError, KeyFile};
pub(crate) use key::{create_private_file, derived_key};
pub(crate) use registration::RegistrationPolicy;
pub use ring::KeyRing;
pub(crate) use throttle::Throttle;
pub(crate) use token_proof::TOKEN_PROOF_BYTES;
pub use tokens::NodeTokens;
pub use verifying::{PublicKeys, RefreshBearer, TokenError, VerifyingRing};
