//! The rows of end-to-end encryption, which exist from format level 11 on. `docs/protocol/encryption.md` has the rules.

pub(super) mod identity;
pub(super) mod key_log;
pub(super) mod keys;
