//! The state machine's handling of conversations. The `direct` module opens a 1:1 conversation, which involves several
//! shards. The `expiry` module handles disappearing messages.

pub(super) mod direct;
mod expiry;
