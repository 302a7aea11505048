//! The services' checks that need no state, so that an import can validate its input before it contacts a server.

pub use super::account::password::check_imported_hash;
pub use super::account::skeleton::lookalike_keys_to_claim;
pub use super::media::metadata::validate as validate_media;
pub use super::name::{check_profile_nickname, check_title, normalize_account_name, normalize_reaction};
